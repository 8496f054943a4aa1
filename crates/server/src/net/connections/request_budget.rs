//! The memory of requests, from their first byte until their response, and the backpressure that
//! bounds it.
//!
//! A client interleaves the bytes of its requests, and may send one stream window of each without
//! asking. So there are three measures:
//!
//! - A message that exceeds the stream window needs a *turn*. Until it has one, its window is not
//!   reopened. The connection's window grows by the bytes withheld, or they would block the messages
//!   that have a turn. A message that arrives slowly leaves its place to other connections.
//! - The connection's window closes while many complete requests are in progress. That cannot
//!   deadlock, because those requests need no more input.
//! - A request is refused only if memory is exhausted in spite of both.

use crate::base::limits::{
    CALL_BYTES, CONNECTION_IN_PROGRESS_BYTES_MAX, CONNECTION_IN_PROGRESS_BYTES_MIN,
    CONNECTION_REQUEST_BYTES_MIN, CONNECTION_WINDOW_BYTES, SLOW_TURN, SMALL_REQUEST_BYTES,
};
use crate::net::connections::budget::ConnectionBudget;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::task::{Context, Poll, ready};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Sleep, sleep};

/// A bound on the bytes of requests, for one connection or for all.
pub(super) struct RequestBudget {
    pub(super) bytes: AtomicUsize,
    bytes_max: usize,
    /// A permit for each byte of the messages that have their turn.
    turns: Arc<Semaphore>,
    turns_max: usize,
}

/// The requests of one connection.
pub(super) struct ConnectionRequests {
    budget: RequestBudget,
    /// Bytes of complete messages whose calls wait for the member.
    in_progress: AtomicUsize,
    /// Bytes that were read, and still count against the flow control windows.
    withheld: AtomicUsize,
}

impl RequestBudget {
    /// Creates the budget of all connections.
    pub(super) fn shared(bytes_max: usize) -> RequestBudget {
        RequestBudget::new(bytes_max, bytes_max / 4)
    }

    fn new(bytes_max: usize, turns_max: usize) -> RequestBudget {
        let turns = Arc::new(Semaphore::new(turns_max));
        RequestBudget { bytes: AtomicUsize::new(0), bytes_max, turns, turns_max }
    }

    /// Waits for the turn of a message. One that exceeds all permits has its turn alone.
    fn turn(&self, len: usize) -> impl Future<Output = OwnedSemaphorePermit> + use<> {
        let permits = Arc::clone(&self.turns).acquire_many_owned(len.min(self.turns_max) as u32);
        async { permits.await.expect("a budget is never closed") }
    }
}

impl ConnectionRequests {
    /// Creates the budget of a connection, which cannot take all of the shared one.
    pub(super) fn new(shared: &RequestBudget) -> ConnectionRequests {
        let turns_max = CONNECTION_IN_PROGRESS_BYTES_MAX.min(shared.turns_max / 4);
        let budget = RequestBudget::new(shared.bytes_max / 4 * 3, turns_max);
        let (in_progress, withheld) = Default::default();
        ConnectionRequests { budget, in_progress, withheld }
    }

    /// Returns the size that the connection's receive window should have now.
    pub(super) fn window(&self, shared: &RequestBudget) -> u32 {
        let in_progress = self.in_progress.load(Relaxed);
        let is_short = in_progress > 0 && shared.bytes.load(Relaxed) > shared.bytes_max / 2;
        let room = match is_short {
            true => CONNECTION_IN_PROGRESS_BYTES_MIN,
            false => CONNECTION_IN_PROGRESS_BYTES_MAX.min(shared.turns_max),
        };
        let open = room.saturating_sub(in_progress).min(CONNECTION_WINDOW_BYTES as usize);
        (open + self.withheld.load(Relaxed)).min(i32::MAX as usize) as u32
    }
}

/// The memory of one request, charged until this is dropped.
pub struct RequestCharge {
    connection: Arc<ConnectionBudget>,
    bytes: usize,
    /// The part of `bytes` that is charged in advance, so that a small message costs no second charge.
    unused: usize,
    in_progress: usize,
    withheld: usize,
    turn: Option<Box<Turn>>,
}

/// The permits of the connection and of all connections.
type Permits = [OwnedSemaphorePermit; 2];

enum Turn {
    Awaited(Pin<Box<dyn Future<Output = Permits> + Send + Sync>>),
    /// The turn of a message of `len` bytes. The timer starts when the message first keeps it waiting.
    Held {
        permits: Permits,
        len: usize,
        slow: Option<Pin<Box<Sleep>>>,
    },
    /// A slow message that is charged in advance, and keeps only its connection's permits.
    Prepaid {
        _permit: OwnedSemaphorePermit,
    },
}

impl RequestCharge {
    /// Creates a charge of no bytes.
    pub fn new(connection: &Arc<ConnectionBudget>) -> RequestCharge {
        let connection = Arc::clone(connection);
        RequestCharge { connection, bytes: 0, unused: 0, in_progress: 0, withheld: 0, turn: None }
    }

    /// Charges the state of a call and a small message. Returns false if memory is exhausted.
    pub fn add_call(&mut self) -> bool {
        let fits = self.add(CALL_BYTES + SMALL_REQUEST_BYTES);
        self.unused = SMALL_REQUEST_BYTES;
        fits
    }

    /// Charges more bytes. Returns false if memory is exhausted, unless the request has its turn.
    pub fn add(&mut self, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.unused);
        self.unused -= bytes - more;
        if more == 0 {
            return true;
        }
        self.bytes += more;
        let (own, all) = (&self.connection.requests.budget, &self.connection.shared.requests);
        let own_bytes = own.bytes.fetch_add(more, Relaxed) + more;
        let all_bytes = all.bytes.fetch_add(more, Relaxed) + more;
        own_bytes <= CONNECTION_REQUEST_BYTES_MIN
            || own_bytes <= own.bytes_max && all_bytes <= all.bytes_max
            || matches!(self.turn.as_deref(), Some(Turn::Held { .. }))
    }

    /// Ready when a large message of `len` bytes may be received.
    pub fn poll_turn(&mut self, len: usize, context: &mut Context<'_>) -> Poll<()> {
        let turn = self.turn.get_or_insert_with(|| {
            let own = self.connection.requests.budget.turn(len);
            let all = self.connection.shared.requests.turn(len);
            Box::new(Turn::Awaited(Box::pin(async { [own.await, all.await] })))
        });
        if let Turn::Awaited(permits) = &mut **turn {
            **turn =
                Turn::Held { permits: ready!(permits.as_mut().poll(context)), len, slow: None };
        }
        Poll::Ready(())
    }

    /// Notes that the request waits for its client. After [`SLOW_TURN`] it lets other connections
    /// have its turn, if the rest of its message fits into three quarters of the budget.
    pub fn wait_for_client(&mut self, context: &mut Context<'_>) {
        let Some(Turn::Held { len, slow, .. }) = self.turn.as_deref_mut() else { return };
        let slow = slow.get_or_insert_with(|| Box::pin(sleep(SLOW_TURN)));
        let all = &self.connection.shared.requests;
        let rest = len.saturating_sub(self.bytes);
        while slow.as_mut().poll(context).is_ready() {
            if all.bytes.load(Relaxed) + rest <= all.bytes_max / 4 * 3 {
                return self.prepay(rest + SMALL_REQUEST_BYTES + CALL_BYTES);
            }
            *slow = Box::pin(sleep(SLOW_TURN));
        }
    }

    fn prepay(&mut self, bytes: usize) {
        self.add(bytes);
        self.unused += bytes;
        if let Some(Turn::Held { permits: [own, _], .. }) = self.turn.take().map(|turn| *turn) {
            self.turn = Some(Box::new(Turn::Prepaid { _permit: own }));
        }
    }

    /// Sets the bytes of this request that were read without reopening the windows.
    pub fn set_withheld(&mut self, bytes: usize) {
        let before = std::mem::replace(&mut self.withheld, bytes);
        if before != bytes {
            self.connection.requests.withheld.fetch_add(bytes.wrapping_sub(before), Relaxed);
            self.connection.wake_task();
        }
    }

    /// Notes that a complete message of `len` bytes now waits for the member.
    pub fn start_progress(&mut self, len: usize) {
        if len > SMALL_REQUEST_BYTES {
            self.in_progress = len;
            self.connection.requests.in_progress.fetch_add(len, Relaxed);
        }
    }

    /// Lets other requests proceed, because this one now waits for a client, or may wait for ever.
    pub fn end_progress(&mut self) {
        self.turn = None;
        if self.in_progress > 0 {
            let len = std::mem::take(&mut self.in_progress);
            self.connection.requests.in_progress.fetch_sub(len, Relaxed);
            self.connection.wake_task();
        }
    }

    /// Releases everything, so that the next message of a stream can be charged.
    pub fn release(&mut self) {
        self.end_progress();
        self.set_withheld(0);
        if self.bytes > 0 {
            self.connection.requests.budget.bytes.fetch_sub(self.bytes, Relaxed);
            self.connection.shared.requests.bytes.fetch_sub(self.bytes, Relaxed);
            (self.bytes, self.unused) = (0, 0);
        }
    }
}

impl Drop for RequestCharge {
    fn drop(&mut self) {
        self.release();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::connections::budget::SharedResources;
    use crate::settings::memory::MemoryBudgets;
    use std::task::Waker;

    const MIB: usize = 1 << 20;

    fn connections<const N: usize>() -> [Arc<ConnectionBudget>; N] {
        let memory = MemoryBudgets { requests: 64 * MIB, ..MemoryBudgets::largest() };
        let shared = SharedResources::start(&memory).unwrap();
        [(); N].map(|()| ConnectionBudget::new(Arc::clone(&shared)))
    }

    fn has_turn(charge: &mut RequestCharge) -> bool {
        charge.poll_turn(3 * MIB, &mut Context::from_waker(Waker::noop())).is_ready()
    }

    #[test]
    fn large_messages_take_turns_without_delaying_other_connections() {
        let [busy, other] = connections();
        let [mut first, mut second, mut third] = [&busy, &busy, &other].map(RequestCharge::new);
        assert_eq!([&mut first, &mut second, &mut third].map(has_turn), [true, false, true]);
        first.end_progress();
        assert!(has_turn(&mut second));
    }

    #[test]
    fn slow_messages_leave_their_turns_to_other_connections_while_memory_lasts() {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let [other, slow @ ..] = connections::<6>();
        let mut slow = slow.each_ref().map(RequestCharge::new);
        let [mut next, mut greedy] = [&other; 2].map(RequestCharge::new);
        assert!(slow.iter_mut().all(has_turn) && !has_turn(&mut next) && greedy.add(44 * MIB));
        runtime.block_on(std::future::poll_fn(|context| {
            slow.iter_mut().for_each(|charge| charge.wait_for_client(context));
            next.poll_turn(3 * MIB, context)
        }));
        let is_prepaid = |charge: &&mut RequestCharge| charge.unused > 0;
        let mut prepaid: Vec<_> = slow.iter_mut().filter(is_prepaid).collect();
        assert_eq!(prepaid.len(), 1);
        assert!(!greedy.add(30 * MIB) && prepaid[0].add(3 * MIB));
    }

    #[test]
    fn window_closes_for_requests_in_progress_and_grows_by_withheld_bytes() {
        let [connection] = connections();
        let [mut complete, mut waiting] = [&connection; 2].map(RequestCharge::new);
        complete.start_progress(CONNECTION_IN_PROGRESS_BYTES_MAX);
        assert_eq!(connection.window(), 0);
        waiting.set_withheld(1000);
        assert_eq!(connection.window(), 1000);
        drop((complete, waiting));
        assert_eq!(connection.window(), CONNECTION_WINDOW_BYTES);
    }

    #[test]
    fn exhausted_memory_spares_small_connections_and_messages_with_a_turn() {
        let [first, second, third] = connections();
        let [mut greedy, mut large, mut small] = [&first, &second, &third].map(RequestCharge::new);
        assert_eq!([greedy.add(48 * MIB), greedy.add(1)], [true, false]);
        assert_eq!([large.add(15 * MIB), large.add(MIB)], [true, false]);
        assert!(small.add_call());
        assert!(has_turn(&mut large) && large.add(MIB));
        drop((greedy, large, small));
        assert_eq!(first.shared.requests.bytes.load(Relaxed), 0);
    }
}

//! The budget of a client's connection for answers that its socket has not taken.
//!
//! A client that does not read keeps its answers in the member's memory. So answers count from their
//! encoding until the socket has taken them, for each connection and for all. Beyond its budget a
//! connection's calls wait; they go on as the client takes its answers. A client that takes nothing at all
//! for a while loses its connection.
//!
//! Watch events and lease renewals are counted apart, as *streamed* bytes. They never wait for other
//! answers, and a stream that is not read keeps no call waiting.

use crate::base::limits::{
    ANSWER_OVERHEAD_BYTES, CONNECTION_UNSENT_BYTES_MAX, CONNECTION_UNSENT_BYTES_MIN,
    COSTLY_WRITE_KEYS_MAX, SNAPSHOTS_MAX, UNANSWERED_RENEWALS_MAX,
};
use crate::base::readers::Readers;
use crate::net::connections::request_budget::{ConnectionRequests, RequestBudget};
use crate::settings::memory::MemoryBudgets;
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::Waker;
use tokio::sync::Semaphore;

/// Threads and budgets that the connections of all clients share.
pub struct SharedResources {
    /// Threads for long reads and long answers.
    pub readers: Readers,
    /// Permits for streamed ranges that cannot be read page by page.
    pub unpaged_streams: Semaphore,
    /// A permit for each snapshot that is being sent.
    pub snapshots: Semaphore,
    /// Permits for the keys that costly writes visit: [`COSTLY_WRITE_KEYS_MAX`].
    pub costly_write_keys: Arc<Semaphore>,
    /// Permits for calls that last until their clients end them.
    pub lasting_calls: Semaphore,
    pub(super) requests: RequestBudget,
    unsent: AtomicUsize,
    unsent_max: usize,
}

impl SharedResources {
    /// Creates the budgets of a member without connections.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn start(memory: &MemoryBudgets) -> io::Result<Arc<SharedResources>> {
        Ok(Arc::new(SharedResources {
            readers: Readers::start()?,
            unpaged_streams: Semaphore::new(memory.unpaged_streams),
            snapshots: Semaphore::new(SNAPSHOTS_MAX),
            costly_write_keys: Arc::new(Semaphore::new(COSTLY_WRITE_KEYS_MAX as usize)),
            unsent: AtomicUsize::new(0),
            unsent_max: memory.unsent,
            lasting_calls: Semaphore::new(memory.lasting_calls),
            requests: RequestBudget::shared(memory.requests),
        }))
    }

    /// Returns the bytes of all responses that sockets have not taken.
    pub fn unsent_bytes(&self) -> usize {
        self.unsent.load(Ordering::Relaxed)
    }

    /// Returns the bytes of all requests that have no response yet.
    pub fn request_bytes(&self) -> usize {
        self.requests.bytes.load(Ordering::Relaxed)
    }

    /// Returns whether an answer of so many bytes leaves half of the bound of all connections free.
    pub fn has_ample_room_for(&self, bytes: usize) -> bool {
        self.has_room_for(bytes.saturating_add(self.unsent_max / 2))
    }

    /// Returns whether an answer of so many bytes is within the bound of all connections.
    pub fn has_room_for(&self, bytes: usize) -> bool {
        self.unsent.load(Ordering::Relaxed).saturating_add(bytes) <= self.unsent_max
    }
}

/// A call that continues once there is room.
type Act = Box<dyn FnOnce() + Send>;

/// The budget of one connection. It is used on the connection's thread; reader threads only charge it.
pub struct ConnectionBudget {
    /// The budgets of all connections.
    pub shared: Arc<SharedResources>,
    unsent: AtomicUsize,
    /// Unsent bytes of the streams that the client need not read.
    streamed: AtomicUsize,
    pub(super) requests: ConnectionRequests,
    /// Permits for lease renewals whose responses wait.
    pub renewals: Arc<Semaphore>,
    /// Bytes of the longest header block so far, compressed; only long ones are noted.
    longest_header_bytes: AtomicUsize,
    /// Calls that wait for room, in order. Taken for a move only; nothing runs under it.
    waiting: Mutex<Waiting>,
    /// Whether `waiting` has calls.
    has_waiting: AtomicBool,
    /// Whether the connection's task wants to be woken when there is room.
    wants_room: AtomicBool,
    task: AtomicWaker,
}

#[derive(Default)]
struct Waiting {
    acts: VecDeque<Act>,
    is_closed: bool,
}

impl ConnectionBudget {
    /// Creates the budget of a new connection.
    pub fn new(shared: Arc<SharedResources>) -> Arc<ConnectionBudget> {
        Arc::new(ConnectionBudget {
            requests: ConnectionRequests::new(&shared.requests),
            shared,
            unsent: AtomicUsize::new(0),
            streamed: AtomicUsize::new(0),
            renewals: Arc::new(Semaphore::new(UNANSWERED_RENEWALS_MAX)),
            longest_header_bytes: AtomicUsize::new(0),
            waiting: Mutex::default(),
            has_waiting: AtomicBool::new(false),
            wants_room: AtomicBool::new(false),
            task: AtomicWaker::new(),
        })
    }

    /// Returns whether the connection may have one more answer.
    pub fn has_room(&self) -> bool {
        let unsent = self.unsent.load(Ordering::SeqCst);
        unsent < CONNECTION_UNSENT_BYTES_MIN
            || unsent < CONNECTION_UNSENT_BYTES_MAX
                && self.shared.unsent.load(Ordering::Relaxed) < self.shared.unsent_max
    }

    /// Returns whether a stream may produce more events. Flow control bounds each stream, so they wait
    /// only while the memory of all connections is exhausted, and this one has its share.
    pub fn has_room_for_streams(&self) -> bool {
        self.streamed.load(Ordering::Relaxed) < CONNECTION_UNSENT_BYTES_MIN
            || self.shared.has_room_for(0)
    }

    /// Returns the bytes of answers that the socket has not taken, without the streamed ones.
    pub fn unsent(&self) -> usize {
        self.unsent.load(Ordering::Relaxed)
    }

    /// Returns the size that the connection's receive window should have now.
    pub fn window(&self) -> u32 {
        self.requests.window(&self.shared.requests)
    }

    /// Wakes the task that serves the connection.
    pub(super) fn wake_task(&self) {
        self.task.wake();
    }

    /// Notes the length of a long header block.
    pub fn note_header_bytes(&self, bytes: usize) {
        self.longest_header_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Returns the bytes of the longest header block so far, compressed; 0 while all were short.
    pub fn longest_header_bytes(&self) -> usize {
        self.longest_header_bytes.load(Ordering::Relaxed)
    }

    /// Calls `act` now if there is room for an answer, otherwise after the calls that wait already.
    pub fn when_room(&self, act: impl FnOnce() + Send + 'static) {
        if self.has_room() && !self.has_waiting.load(Ordering::Relaxed) {
            return act();
        }
        let mut waiting = self.lock();
        if !waiting.is_closed {
            self.has_waiting.store(true, Ordering::Relaxed);
            waiting.acts.push_back(Box::new(act));
            drop(waiting);
            // The connection's task continues the call: it is not woken when there is room, unless it has
            // asked for that.
            self.task.wake();
        }
    }

    /// Continues the calls that wait, as long as there is room.
    pub fn resume_waiting(&self) {
        while self.has_waiting.load(Ordering::Relaxed) && self.has_room() {
            let act = self.lock().acts.pop_front();
            match act {
                Some(act) => act(),
                None => self.has_waiting.store(false, Ordering::Relaxed),
            }
        }
    }

    /// Returns whether calls wait for room.
    pub fn has_waiting(&self) -> bool {
        self.has_waiting.load(Ordering::Relaxed)
    }

    /// Registers the task that serves the connection. To be called each time that the task runs.
    pub fn register_task(&self, task: &Waker) {
        self.task.register(task);
    }

    /// Asks to wake the connection's task when there is room. The caller looks once more after this call.
    pub fn wake_task_when_room(&self) {
        self.wants_room.store(true, Ordering::SeqCst);
    }

    fn wake_if_room(&self) {
        if self.wants_room.load(Ordering::SeqCst) && self.has_room() {
            self.wants_room.store(false, Ordering::Relaxed);
            self.task.wake();
        }
    }

    /// Drops all calls that wait: the connection has ended.
    pub fn close(&self) {
        let acts = {
            let mut waiting = self.lock();
            waiting.is_closed = true;
            std::mem::take(&mut waiting.acts)
        };
        drop(acts);
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Charges an answer of so many bytes, whether there is room for it or not.
    pub fn charge(self: &Arc<Self>, bytes: usize) -> Charge {
        self.charge_as(bytes, false)
    }

    /// Charges an answer, as streamed bytes if `is_streamed`.
    pub fn charge_as(self: &Arc<Self>, bytes: usize, is_streamed: bool) -> Charge {
        let mut charge = Charge { connection: Arc::clone(self), bytes: 0, is_streamed };
        charge.resize(bytes);
        charge
    }
}

/// Bytes of an answer, charged until this is dropped.
pub struct Charge {
    connection: Arc<ConnectionBudget>,
    bytes: usize,
    is_streamed: bool,
}

impl Charge {
    /// Changes the charge to so many bytes.
    pub fn resize(&mut self, bytes: usize) {
        self.set(bytes + ANSWER_OVERHEAD_BYTES);
    }

    fn set(&mut self, bytes: usize) {
        let (connection, before) = (&self.connection, std::mem::replace(&mut self.bytes, bytes));
        let own = if self.is_streamed { &connection.streamed } else { &connection.unsent };
        own.fetch_add(bytes.wrapping_sub(before), Ordering::SeqCst);
        connection.shared.unsent.fetch_add(bytes.wrapping_sub(before), Ordering::Relaxed);
        if bytes < before {
            connection.wake_if_room();
        }
    }

    /// Ties the charge to the bytes of the answer: it ends when the last of them is dropped.
    pub fn hold(self, bytes: impl AsRef<[u8]> + Send + 'static) -> Bytes {
        Bytes::from_owner(Held { bytes, _charge: self })
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.set(0);
    }
}

struct Held<B> {
    bytes: B,
    _charge: Charge,
}

impl<B: AsRef<[u8]>> AsRef<[u8]> for Held<B> {
    fn as_ref(&self) -> &[u8] {
        self.bytes.as_ref()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::limits::ALL_UNSENT_BYTES_MAX;

    fn shared() -> Arc<SharedResources> {
        SharedResources::start(&crate::settings::memory::MemoryBudgets::largest()).unwrap()
    }

    #[test]
    fn calls_wait_in_order_until_answers_are_taken() {
        let connection = ConnectionBudget::new(shared());
        let done: Arc<Mutex<Vec<u32>>> = Arc::default();
        let note = |n: u32| {
            let done = Arc::clone(&done);
            move || done.lock().unwrap().push(n)
        };
        connection.when_room(note(1));
        let large = connection.charge(CONNECTION_UNSENT_BYTES_MAX).hold(vec![7; 3]);
        connection.when_room(note(2));
        connection.when_room(note(3));
        connection.resume_waiting();
        assert_eq!(*done.lock().unwrap(), [1]);
        let part = large.slice(1..2);
        drop(large);
        assert!(!connection.has_room(), "a part of the answer is still there");
        drop(part);
        connection.when_room(note(4));
        connection.resume_waiting();
        assert_eq!(*done.lock().unwrap(), [1, 2, 3, 4]);
        assert!(!connection.has_waiting());
        assert_eq!((connection.unsent(), connection.shared.unsent.load(Ordering::Relaxed)), (0, 0));
    }

    #[test]
    fn all_connections_together_have_a_bound_and_small_answers_go_on() {
        let shared = shared();
        let greedy = ConnectionBudget::new(Arc::clone(&shared));
        let other = ConnectionBudget::new(Arc::clone(&shared));
        let mut charge = greedy.charge(0);
        charge.resize(ALL_UNSENT_BYTES_MAX - ANSWER_OVERHEAD_BYTES);
        assert!(!greedy.has_room());
        assert!(other.has_room());
        let mut small = other.charge(CONNECTION_UNSENT_BYTES_MIN);
        assert!(!other.has_room());
        small.resize(1);
        assert!(other.has_room());
        drop((charge, small));
        assert_eq!(shared.unsent.load(Ordering::Relaxed), 0);
    }

    #[test]
    fn streamed_bytes_and_other_answers_do_not_wait_for_each_other() {
        let connection = ConnectionBudget::new(shared());
        let list = connection.charge(ALL_UNSENT_BYTES_MAX);
        assert!(!connection.has_room() && connection.has_room_for_streams());
        drop(list);
        let _events = connection.charge_as(ALL_UNSENT_BYTES_MAX, true);
        assert!(connection.has_room() && !connection.has_room_for_streams());
    }

    #[test]
    fn who_waits_on_a_closed_connection_is_dropped() {
        let connection = ConnectionBudget::new(shared());
        let _held = connection.charge(CONNECTION_UNSENT_BYTES_MAX);
        let held = Arc::clone(&connection);
        connection.when_room(move || drop(held));
        connection.close();
        let held = Arc::clone(&connection);
        connection.when_room(move || drop(held));
        assert_eq!(Arc::strong_count(&connection), 2, "this one, and the charge's");
    }
}

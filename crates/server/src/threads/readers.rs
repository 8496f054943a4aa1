//! Reader threads: they do long reads and encode long answers, so that network threads go on with other
//! clients.

use crate::limits::READER_QUEUE_MAX;
use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot;

/// The expected duration of work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Length {
    /// At most 20 ms or so.
    Medium,
    /// Any time.
    Long,
}

type Work = Box<dyn FnOnce() + Send>;

/// The reader threads of a member. They end when this is dropped.
///
/// There are two. One takes no long work, so that work of milliseconds never waits for work of seconds.
/// There are no more, because they compete with the node for the processor, and the keys that they read are
/// in memory.
pub struct Readers {
    queue: Arc<Queue>,
    waiting: Arc<Waiting>,
    queue_bytes_max: usize,
}

/// The work that no thread has taken.
#[derive(Default)]
struct Queue {
    /// Taken for a move only; the condition is notified of each change.
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    medium: VecDeque<Work>,
    long: VecDeque<Work>,
    is_closed: bool,
}

#[derive(Default)]
struct Waiting {
    count: AtomicUsize,
    bytes: AtomicUsize,
}

/// Too much work waits already.
#[derive(Debug)]
pub struct Busy;

impl Readers {
    /// Starts the threads. Requests of `queue_bytes_max` may wait for them.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn start(queue_bytes_max: usize) -> io::Result<Readers> {
        let readers = Readers { queue: Arc::default(), waiting: Arc::default(), queue_bytes_max };
        for (number, longest) in [Length::Medium, Length::Long].into_iter().enumerate() {
            let queue = Arc::clone(&readers.queue);
            let thread = std::thread::Builder::new().name(format!("read-{number}"));
            thread.spawn(move || {
                while let Some(work) = queue.next(longest) {
                    work();
                }
            })?;
        }
        Ok(readers)
    }

    /// Runs `work` on a reader thread, for a request of so many bytes. If the receiver is dropped before,
    /// the work is not done; if it is dropped later, the work can ask whether it is still wanted.
    ///
    /// # Errors
    /// When too much work waits already.
    pub fn run<T: Send + 'static>(
        &self,
        bytes: usize,
        length: Length,
        work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
    ) -> Result<oneshot::Receiver<T>, Busy> {
        let queued = QueuedWork::new(&self.waiting, bytes, self.queue_bytes_max).ok_or(Busy)?;
        Ok(self.run_anyway(length, move |is_wanted| {
            drop(queued);
            work(is_wanted)
        }))
    }

    /// Runs `work` however much waits: for work whose input is in memory whether it is done or not.
    pub fn run_anyway<T: Send + 'static>(
        &self,
        length: Length,
        work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (done, result) = oneshot::channel();
        let work = move || {
            if !done.is_closed() {
                let found = work(&|| !done.is_closed());
                let _ = done.send(found);
            }
        };
        self.queue.push(length, Box::new(work));
        result
    }
}

impl Drop for Readers {
    fn drop(&mut self) {
        self.queue.lock().is_closed = true;
        self.queue.changed.notify_all();
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn push(&self, length: Length, work: Work) {
        let mut state = self.lock();
        match length {
            Length::Medium => state.medium.push_back(work),
            Length::Long => state.long.push_back(work),
        }
        drop(state);
        self.changed.notify_all();
    }

    /// QueuedWork for work that takes no longer than `longest`; nothing once the queue is closed.
    fn next(&self, longest: Length) -> Option<Work> {
        let mut state = self.lock();
        loop {
            let long = if longest == Length::Long { state.long.pop_front() } else { None };
            if let Some(work) = long.or_else(|| state.medium.pop_front()) {
                return Some(work);
            }
            if state.is_closed {
                return None;
            }
            state = self.changed.wait(state).unwrap_or_else(PoisonError::into_inner);
        }
    }
}

/// Counts waiting work until it is dropped.
struct QueuedWork {
    waiting: Arc<Waiting>,
    bytes: usize,
}

impl QueuedWork {
    fn new(waiting: &Arc<Waiting>, bytes: usize, bytes_max: usize) -> Option<QueuedWork> {
        let count = waiting.count.fetch_add(1, Ordering::Relaxed);
        let before = waiting.bytes.fetch_add(bytes, Ordering::Relaxed);
        let queued = QueuedWork { waiting: Arc::clone(waiting), bytes };
        let fits = count < READER_QUEUE_MAX && before.saturating_add(bytes) <= bytes_max;
        fits.then_some(queued)
    }
}

impl Drop for QueuedWork {
    fn drop(&mut self) {
        self.waiting.count.fetch_sub(1, Ordering::Relaxed);
        self.waiting.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::limits::READER_QUEUE_BYTES_MAX;

    #[test]
    fn work_that_nobody_waits_for_is_not_done_and_too_much_is_refused() {
        let readers = Readers::start(READER_QUEUE_BYTES_MAX).unwrap();
        let (release, blocked) = std::sync::mpsc::channel::<()>();
        let blocked = Arc::new(Mutex::new(blocked));
        let busy = [Length::Long, Length::Medium].map(|length| {
            let blocked = Arc::clone(&blocked);
            readers.run(0, length, move |_| blocked.lock().unwrap().recv().is_ok()).unwrap()
        });
        while readers.waiting.count.load(Ordering::Relaxed) > 0 {
            std::thread::yield_now();
        }
        let done = Arc::new(AtomicUsize::new(0));
        let count = |done: &Arc<AtomicUsize>| {
            let done = Arc::clone(done);
            move |_: &dyn Fn() -> bool| done.fetch_add(1, Ordering::Relaxed)
        };
        let mut waiting: Vec<_> = (0..READER_QUEUE_MAX)
            .map(|_| readers.run(1, Length::Medium, count(&done)).unwrap())
            .collect();
        assert!(readers.run(1, Length::Medium, count(&done)).is_err(), "too many");
        waiting.truncate(3);
        drop(release);
        for work in busy {
            work.blocking_recv().unwrap();
        }
        for work in waiting {
            work.blocking_recv().unwrap();
        }
        while readers.waiting.count.load(Ordering::Relaxed) > 0 {
            std::thread::yield_now();
        }
        assert_eq!(done.load(Ordering::Relaxed), 3);
        assert!(
            readers.run(READER_QUEUE_BYTES_MAX + 1, Length::Medium, |_| ()).is_err(),
            "too many bytes"
        );
        assert_eq!(readers.waiting.bytes.load(Ordering::Relaxed), 0);
    }
    #[test]
    fn long_work_keeps_no_other_waiting_and_learns_that_nobody_wants_it() {
        let readers = Readers::start(READER_QUEUE_BYTES_MAX).unwrap();
        let endless = |is_wanted: &dyn Fn() -> bool| {
            while is_wanted() {
                std::thread::yield_now();
            }
        };
        let long: Vec<_> = (0..3).map(|_| readers.run(0, Length::Long, endless).unwrap()).collect();
        for n in 0..10 {
            let medium = readers.run(0, Length::Medium, move |_| n).unwrap();
            assert_eq!(medium.blocking_recv(), Ok(n));
        }
        drop(long);
        assert_eq!(readers.run(0, Length::Long, |_| 7).unwrap().blocking_recv(), Ok(7));
    }
}

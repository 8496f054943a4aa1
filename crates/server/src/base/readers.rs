//! Reader threads: they do long reads and encode long answers, so that network threads go on with other
//! clients.

use futures_util::FutureExt;
use std::collections::VecDeque;
use std::io;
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
/// in memory. Their queue has no bound of its own, because each call is charged to a budget.
pub struct Readers {
    queue: Arc<Queue>,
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

impl Readers {
    /// Starts the threads.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn start() -> io::Result<Readers> {
        let readers = Readers { queue: Arc::default() };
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

    /// Runs `work` on a reader thread. If the future is dropped before, the work is not done; if it is
    /// dropped later, the work can ask whether it is still wanted.
    pub fn run<T: Send + 'static, W: FnOnce(&dyn Fn() -> bool) -> T + Send + 'static>(
        &self,
        length: Length,
        work: W,
    ) -> impl Future<Output = T> + Send + Unpin + use<T, W> {
        let (done, result) = oneshot::channel();
        let work = move || {
            if !done.is_closed() {
                let found = work(&|| !done.is_closed());
                let _ = done.send(found);
            }
        };
        self.queue.push(length, Box::new(work));
        result.map(|done| done.expect("a reader thread answers, or the process ends"))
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

    /// Waits for work that takes no longer than `longest`; nothing once the queue is closed.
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

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    fn wait<T>(result: impl Future<Output = T>) -> T {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(result)
    }

    #[test]
    fn any_amount_of_work_is_queued_and_abandoned_work_is_skipped() {
        let readers = Readers::start().unwrap();
        let (release, blocked) = std::sync::mpsc::channel::<()>();
        let busy = readers.run(Length::Long, move |_| blocked.recv().is_ok());
        let done = Arc::new(AtomicUsize::new(0));
        let count = |_| {
            let done = Arc::clone(&done);
            readers.run(Length::Long, move |_| done.fetch_add(1, Ordering::Relaxed))
        };
        let last = (0..10_000).map(count).collect::<Vec<_>>().pop().unwrap();
        drop(release);
        assert_eq!((wait(busy), wait(last)), (false, 0));
    }

    #[test]
    fn long_work_keeps_no_other_waiting_and_learns_that_nobody_wants_it() {
        let readers = Readers::start().unwrap();
        let endless = |is_wanted: &dyn Fn() -> bool| {
            while is_wanted() {
                std::thread::yield_now();
            }
        };
        let long: Vec<_> = (0..3).map(|_| readers.run(Length::Long, endless)).collect();
        for n in 0..10 {
            assert_eq!(wait(readers.run(Length::Medium, move |_| n)), n);
        }
        drop(long);
        assert_eq!(wait(readers.run(Length::Long, |_| 7)), 7);
    }
}

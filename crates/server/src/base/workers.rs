//! Threads for work that would keep a network thread from its other clients. They serve their
//! clients in turn.

use crate::base::fair_queue::{FairQueue, Holder, Largest};
use futures_util::FutureExt;
use std::any::Any;
use std::io;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use tokio::sync::oneshot::{self, error::RecvError};

/// The expected duration of work, ascending. It decides which threads do the work.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Length {
    /// At most 20 ms or so.
    Medium,
    /// A pass over any part of the memory.
    Long,
    /// Also waits for the disk or for peers, for a bounded number of values.
    Scan,
    /// May read every value on the disk.
    Search,
}

type Work = Box<dyn FnOnce() + Send>;
/// The result of any work.
type Erased = Box<dyn Any + Send>;
type ErasedWork = Box<dyn FnOnce(&dyn Fn() -> bool) -> Erased + Send>;

/// Threads with a common queue. They end when this is dropped.
pub struct Workers {
    queue: Arc<Queue>,
    /// Whether any thread may take any work, so that one is woken and not all.
    are_alike: bool,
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
    medium: FairQueue<Work>,
    long: FairQueue<Work>,
    is_closed: bool,
}

impl Workers {
    /// Starts the threads for long reads and long responses.
    ///
    /// There are two. One takes no long work, so that work of milliseconds never waits for work of
    /// seconds. There are no more, because they compete with the node for the processor. Their queue
    /// has no bound of its own, because each call is charged to a budget.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn for_reads() -> io::Result<Workers> {
        Workers::start("read", &[Length::Medium, Length::Long])
    }

    /// Starts threads for bcrypt. One for every two cores bounds what a flood of logins takes.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn for_passwords() -> io::Result<Workers> {
        let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let threads = vec![Length::Long; (cores / 2).clamp(1, 8)];
        Workers::start("bcrypt", &threads)
    }

    /// Starts so many threads that wait for the disk.
    ///
    /// # Errors
    /// When the system gives no thread.
    pub fn for_disk(name: &str, threads: usize) -> io::Result<Workers> {
        Workers::start(name, &vec![Length::Long; threads])
    }

    /// Starts one thread for each length, which takes work up to that length.
    fn start(name: &str, threads: &[Length]) -> io::Result<Workers> {
        let workers =
            Workers { queue: Arc::default(), are_alike: !threads.contains(&Length::Medium) };
        for (number, &longest) in threads.iter().enumerate() {
            let queue = Arc::clone(&workers.queue);
            tasks::spawn_thread(&format!("{name}-{number}"), move || {
                while let Some(work) = queue.next(longest) {
                    work();
                }
            })?;
        }
        Ok(workers)
    }

    /// Runs `work` at its holder's turn. If the future is dropped before, the work is not done; if it
    /// is dropped later, the work can ask whether it is still wanted.
    pub fn run<T: Send + 'static, W: FnOnce(&dyn Fn() -> bool) -> T + Send + 'static>(
        &self,
        holder: Holder,
        length: Length,
        work: W,
    ) -> impl Future<Output = T> + Send + Unpin + use<T, W> {
        let done = self.queue_erased(holder, (length, usize::MAX), erase(work));
        done.map(certain_result::<T>)
    }

    /// Does as [`Workers::run`], but lets only `waiting_max` jobs of this length wait. Beyond that,
    /// the newest job of the largest holder yields `None`.
    pub fn run_bounded<T: Send + 'static, W: FnOnce(&dyn Fn() -> bool) -> T + Send + 'static>(
        &self,
        holder: Holder,
        (length, waiting_max): (Length, usize),
        work: W,
    ) -> impl Future<Output = Option<T>> + Send + Unpin + use<T, W> {
        self.queue_erased(holder, (length, waiting_max), erase(work)).map(typed_result::<T>)
    }

    /// Has no type parameters, so that it is compiled once.
    fn queue_erased(
        &self,
        holder: Holder,
        (length, waiting_max): (Length, usize),
        work: ErasedWork,
    ) -> oneshot::Receiver<Erased> {
        let (done, result) = oneshot::channel();
        let work = move || {
            if !done.is_closed() {
                let found = work(&|| !done.is_closed());
                let _ = done.send(found);
            }
        };
        let mut state = self.queue.lock();
        let waiting = if length >= Length::Long { &mut state.long } else { &mut state.medium };
        waiting.push(holder, Box::new(work));
        let refused = (waiting.len() > waiting_max).then(|| waiting.pop_largest());
        drop((state, refused));
        if self.are_alike {
            self.queue.changed.notify_one()
        } else {
            self.queue.changed.notify_all()
        }
        result
    }

    /// Returns the number of jobs that wait, and the holder of the most.
    pub fn waiting(&self) -> Option<(usize, Largest)> {
        let state = self.queue.lock();
        let largest = state.long.largest().into_iter().chain(state.medium.largest());
        Some((state.long.len() + state.medium.len(), largest.max_by_key(|it| it.user_amount)?))
    }
}

fn erase<T: Send + 'static>(
    work: impl FnOnce(&dyn Fn() -> bool) -> T + Send + 'static,
) -> ErasedWork {
    Box::new(|is_wanted| Box::new(work(is_wanted)))
}

fn typed_result<T: 'static>(done: Result<Erased, RecvError>) -> Option<T> {
    Some(*done.ok()?.downcast().expect("the work returns this type"))
}

fn certain_result<T: 'static>(done: Result<Erased, RecvError>) -> T {
    typed_result(done).expect("a thread does the work, or the process ends")
}

impl Drop for Workers {
    fn drop(&mut self) {
        self.queue.lock().is_closed = true;
        self.queue.changed.notify_all();
    }
}

impl Queue {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits for work that takes no longer than `longest`; nothing once the queue is closed.
    fn next(&self, longest: Length) -> Option<Work> {
        let mut state = self.lock();
        loop {
            let long = if longest == Length::Long { state.long.pop() } else { None };
            if let Some(work) = long.or_else(|| state.medium.pop()) {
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
        let readers = Workers::for_reads().unwrap();
        let (release, blocked) = std::sync::mpsc::channel::<()>();
        let busy = readers.run(Holder::default(), Length::Long, move |_| blocked.recv().is_ok());
        let done = Arc::new(AtomicUsize::new(0));
        let count = |_| {
            let done = Arc::clone(&done);
            readers
                .run(Holder::default(), Length::Long, move |_| done.fetch_add(1, Ordering::Relaxed))
        };
        let last = (0..10_000).map(count).collect::<Vec<_>>().pop().unwrap();
        drop(release);
        assert_eq!((wait(busy), wait(last)), (false, 0));
    }

    #[test]
    fn full_queue_refuses_its_largest_holder_and_serves_another_one_second() {
        let workers = Workers::for_reads().unwrap();
        let (release, blocked) = std::sync::mpsc::channel::<()>();
        let busy = workers.run(Holder::default(), Length::Long, move |_| blocked.recv().is_ok());
        while workers.waiting().is_some() {
            std::thread::yield_now();
        }
        let done = Arc::new(AtomicUsize::new(0));
        let jobs = ["a", "a", "a", "b"].map(|user| {
            let (holder, done) = (Holder { user: user.into(), client: None }, Arc::clone(&done));
            workers.run_bounded(holder, (Length::Long, 3), move |_| {
                done.fetch_add(1, Ordering::Relaxed)
            })
        });
        drop((release, busy));
        assert_eq!(jobs.map(wait), [Some(0), Some(2), None, Some(1)]);
    }

    #[test]
    fn long_work_keeps_no_other_waiting_and_learns_that_nobody_wants_it() {
        let readers = Workers::for_reads().unwrap();
        let endless = |is_wanted: &dyn Fn() -> bool| {
            while is_wanted() {
                std::thread::yield_now();
            }
        };
        let long: Vec<_> =
            (0..3).map(|_| readers.run(Holder::default(), Length::Long, endless)).collect();
        for n in 0..10 {
            assert_eq!(wait(readers.run(Holder::default(), Length::Medium, move |_| n)), n);
        }
        drop(long);
        assert_eq!(wait(readers.run(Holder::default(), Length::Long, |_| 7)), 7);
    }
}

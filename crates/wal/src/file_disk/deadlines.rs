//! Deadlines for opening and reading files, so that a file that hangs fails like one that is corrupt.
//!
//! A system call cannot be cancelled. So it runs on a helper thread, which its caller can leave
//! behind. Further calls for that file fail at once until it returns.

use std::cell::Cell;
use std::io;
use std::sync::mpsc::{Sender, channel, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::{Duration, Instant};

use crate::disk::Job;

/// A wait is counted in steps of this length, so that a pause of the process counts as one.
const STEP: Duration = Duration::from_millis(100);
/// The time for which a slow call that has succeeded extends the deadlines of others.
const SLOW_CALL_MEMORY: Duration = Duration::from_secs(60);
/// Maximum number of helpers that are left behind. Beyond it, callers wait without a deadline.
const HANGING_MAX: usize = 256;

thread_local! {
    /// The helper of this thread. It has the same priority, and ends with it.
    static HELPER: Cell<Option<Sender<Job<'static>>>> = const { Cell::new(None) };
}

/// The slow calls of one directory. The lock is held for no IO.
#[derive(Clone, Debug, Default)]
pub(super) struct Deadlines(Arc<Mutex<SlowCalls>>);

#[derive(Debug, Default)]
struct SlowCalls {
    /// The file of each call that was left behind, and a token that lives until the call returns.
    hanging: Vec<(String, Weak<()>)>,
    /// The duration and the end of the slowest recent call that has succeeded.
    slowest: Option<(Duration, Instant)>,
}

impl Deadlines {
    /// Runs a call for the file `name`. It times out if it outlasts `timeout` both before and after
    /// `probe`, which waits while the whole disk is stalled: that is no fault of the file.
    pub(super) fn run<T: Send + 'static>(
        &self,
        name: &str,
        (timeout, probe): (Duration, &dyn Fn()),
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let timed_out = || io::Error::new(io::ErrorKind::TimedOut, "the file hangs");
        if self.is_hanging(name) {
            return Err(timed_out());
        }
        let has_capacity = self.calls().hanging.len() < HANGING_MAX;
        let Some(helper) = has_capacity.then(|| HELPER.take().or_else(spawn_helper)).flatten()
        else {
            return call();
        };
        let ((sender, result), token, began) = (sync_channel(1), Arc::new(()), Instant::now());
        let running = Arc::downgrade(&token);
        let job = move || {
            let _token = token;
            let _ = sender.send(call());
        };
        helper.send(Box::new(job)).expect("a helper lives as long as its sender");
        let wait = || {
            let mut steps =
                (0..).take_while(|step| STEP * *step < timeout || STEP * *step < self.slowest());
            steps.find_map(|_| result.recv_timeout(STEP).ok())
        };
        let Some(result) = wait().or_else(|| {
            probe();
            wait()
        }) else {
            self.calls().hanging.push((name.to_owned(), running));
            return Err(timed_out());
        };
        HELPER.set(Some(helper));
        // Not for a call that was left behind, or one file that hung would hide the next one.
        result.inspect(|_| self.note_success(began.elapsed()))
    }

    /// Notes that a name no longer stands for the file that hangs.
    pub(super) fn forget(&self, name: &str) {
        self.calls().hanging.iter_mut().filter(|it| it.0 == name).for_each(|it| it.0.clear());
    }

    fn is_hanging(&self, name: &str) -> bool {
        self.calls().hanging.iter().any(|it| it.0 == name)
    }

    fn slowest(&self) -> Duration {
        self.calls().slowest.map_or(Duration::ZERO, |(took, _)| took)
    }

    fn note_success(&self, took: Duration) {
        if took > STEP && took > self.slowest() {
            self.calls().slowest = Some((took, Instant::now()));
        }
    }

    /// Locks the calls, and drops those that no longer count.
    fn calls(&self) -> MutexGuard<'_, SlowCalls> {
        let mut calls = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        calls.hanging.retain(|(_, running)| running.strong_count() > 0);
        calls.slowest.take_if(|(_, end)| end.elapsed() > SLOW_CALL_MEMORY);
        calls
    }
}

fn spawn_helper() -> Option<Sender<Job<'static>>> {
    let (sender, jobs) = channel::<Job<'static>>();
    let thread = std::thread::Builder::new().name("file".to_owned());
    thread.spawn(move || jobs.into_iter().for_each(|job| job())).ok().map(|_| sender)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn hanging_file_fails_alone_until_it_is_replaced() {
        let (deadlines, (_release, gate)) = (Deadlines::default(), channel::<()>());
        let hung = deadlines.run("bad", (STEP, &|| ()), move || Ok(gate.recv()));
        assert!(hung.is_err_and(|error| crate::is_damage(&error)));
        let read = |name| deadlines.run(name, (LONG, &|| ()), || Ok(())).is_ok();
        assert_eq!((read("bad"), read("good")), (false, true));
        deadlines.forget("bad");
        assert!(read("bad"));
    }

    #[test]
    fn file_that_responds_after_its_deadline_extends_no_other_deadline() {
        let (deadlines, (release, gate)) = (Deadlines::default(), channel::<()>());
        assert!(deadlines.run("bad", (STEP, &|| ()), move || Ok(gate.recv())).is_err());
        drop(release);
        while deadlines.is_hanging("bad") {
            std::thread::yield_now();
        }
        assert_eq!(deadlines.slowest(), Duration::ZERO);
    }

    #[test]
    fn stall_of_the_whole_disk_fails_no_file() {
        let (deadlines, (release, gate)) = (Deadlines::default(), sync_channel(0));
        let probe = || {
            release.send(()).unwrap();
            deadlines.note_success(LONG);
        };
        assert!(deadlines.run("file", (STEP, &probe), move || Ok(gate.recv())).is_ok());
    }
}

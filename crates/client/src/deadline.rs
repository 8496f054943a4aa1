//! Deadlines that also pass while the machine is suspended.
//!
//! The clock behind `Instant` and tokio's timers stops during a suspend, but the cluster's clocks
//! do not: a lease expires all the same.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// Longest sleep between two readings of the clocks. It bounds how late a waiting task notices a
/// suspend.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// A moment on two clocks. It has passed as soon as either clock says so, so setting the wall clock
/// back cannot postpone it.
#[derive(Clone, Copy)]
pub(crate) struct Deadline {
    monotonic: Instant,
    with_suspends: Duration,
}

impl Deadline {
    pub(crate) fn now() -> Deadline {
        Deadline { monotonic: Instant::now(), with_suspends: clock_with_suspends() }
    }

    pub(crate) fn plus(self, time: Duration) -> Deadline {
        Deadline { monotonic: self.monotonic + time, with_suspends: self.with_suspends + time }
    }

    pub(crate) fn remaining(self) -> Duration {
        let monotonic = self.monotonic.saturating_duration_since(Instant::now());
        monotonic.min(self.with_suspends.saturating_sub(clock_with_suspends()))
    }

    pub(crate) fn has_passed(self) -> bool {
        self.remaining().is_zero()
    }

    /// Waits until the deadline has passed.
    pub(crate) async fn passed(self) {
        while !self.has_passed() {
            sleep(self.remaining().min(CHECK_INTERVAL)).await;
        }
    }
}

fn clock_with_suspends() -> Duration {
    let now = system_clock();
    #[cfg(test)]
    let now = now + SUSPENDED.get();
    now
}

#[cfg(target_os = "linux")]
fn system_clock() -> Duration {
    let now = rustix::time::clock_gettime(rustix::time::ClockId::Boottime);
    Duration::try_from(now).expect("the time since boot is not negative")
}

/// Reads the wall clock. A step forward looks like a suspend, which errs on the safe side.
#[cfg(not(target_os = "linux"))]
fn system_clock() -> Duration {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default()
}

#[cfg(test)]
thread_local! {
    /// The time for which a test pretends that the machine was suspended.
    pub(crate) static SUSPENDED: std::cell::Cell<Duration> =
        const { std::cell::Cell::new(Duration::ZERO) };
}

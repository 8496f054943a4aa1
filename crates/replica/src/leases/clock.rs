//! The clock by which a member measures leases.

use std::time::Duration;

/// Time in microseconds. A moment before the start of the member is negative.
pub(crate) type Micros = i64;

/// No span is longer, so that sums of a few do not overflow whatever a peer says.
const SPAN_MAX: Micros = Micros::MAX / 8;

/// Returns a span in microseconds.
pub(crate) fn micros(span: Duration) -> Micros {
    Micros::try_from(span.as_micros()).map_or(SPAN_MAX, |micros| micros.min(SPAN_MAX))
}

/// The time in which the member ran.
///
/// A member reads the system's clock at least once a tick. A gap of up to an election timeout counts:
/// a CPU quota causes many of them, and the member serves renewals in between. A longer gap is a pause
/// of the process or a jump of that clock. Neither may take leases away, so it counts as one tick.
#[derive(Debug)]
pub(crate) struct LeaseClock {
    tick: Duration,
    /// The longest gap that counts in full.
    gap_max: Duration,
    /// The last reading of the system's clock.
    read: Option<Duration>,
    now: Duration,
    /// The sum of what did not count, until its owner resets it.
    pub(crate) skipped: Duration,
    /// Whether time does not count, because no member accepts renewals from clients.
    pub(crate) is_stopped: bool,
}

impl LeaseClock {
    pub(crate) fn new(tick: Duration, gap_max: Duration) -> LeaseClock {
        let (now, skipped) = (Duration::ZERO, Duration::ZERO);
        LeaseClock { tick, gap_max, read: None, now, skipped, is_stopped: false }
    }

    /// Takes a reading of the system's clock.
    pub(crate) fn set(&mut self, read: Duration) {
        let gap = read.saturating_sub(self.read.unwrap_or(read));
        let counted = if gap > self.gap_max { self.tick } else { gap };
        self.read = self.read.max(Some(read));
        if !self.is_stopped {
            self.now += counted;
            self.skipped += gap - counted;
        }
    }

    pub(crate) fn now(&self) -> Micros {
        micros(self.now)
    }

    /// Returns the time since a moment, in whole milliseconds: so members tell it each other.
    pub(crate) fn since(&self, moment: Micros) -> Duration {
        Duration::from_millis(u64::try_from(self.now() - moment).unwrap_or(0) / 1000)
    }
}

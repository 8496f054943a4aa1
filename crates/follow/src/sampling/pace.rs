//! The pauses between the pages of a comparison, which keep an idle standby's traffic low.

use super::PAGE_BYTES;
use std::time::Duration;

const PAUSE_MIN: Duration = Duration::from_secs(1);
/// The time that later passes take for each KiB.
const KIB_TIME_MAX: Duration = Duration::from_secs(4);
/// The time after which a later pass continues at full speed.
const PASS_TIME_MAX: Duration = Duration::from_secs(24 * 3600);

/// The first pass runs at full speed, and each pass sets the pace of the next one.
#[derive(Default)]
pub(super) struct Pace {
    kib_time: Duration,
    pass_bytes: usize,
    pause: Duration,
}

impl Pace {
    /// Returns the pause before the next page.
    pub(super) fn pause(&self) -> Duration {
        self.pause.max(PAUSE_MIN)
    }

    pub(super) fn note_page(&mut self, bytes: usize, pass_time: Duration) {
        self.pass_bytes += bytes;
        // The store may have grown since the pass that has set the pace.
        self.pause = PASS_TIME_MAX.saturating_sub(pass_time).min(self.kib_time * kib(bytes));
    }

    pub(super) fn end_pass(&mut self) {
        let bytes = std::mem::take(&mut self.pass_bytes);
        self.kib_time = KIB_TIME_MAX.min(PASS_TIME_MAX / kib(bytes).max(1));
        self.pause = self.kib_time * kib(bytes.min(PAGE_BYTES));
    }
}

fn kib(bytes: usize) -> u32 {
    u32::try_from(bytes >> 10).unwrap_or(u32::MAX)
}

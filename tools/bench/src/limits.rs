//! Measures the limits of the machine, which no server on it can exceed.

pub mod bare_log;
pub mod bare_log_load;
pub mod disk;
pub mod null_server;

use std::time::Duration;

use hdrhistogram::Histogram;

/// Creates a histogram of microseconds, up to ten seconds, with three digits.
pub fn histogram() -> Histogram<u64> {
    Histogram::new_with_bounds(1, 10_000_000, 3).expect("constant bounds")
}

/// Converts a time to the histogram's unit.
pub fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX).max(1)
}

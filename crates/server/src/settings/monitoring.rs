//! The flags for metrics and slow requests.

use crate::settings::flags::Flags;
use crate::settings::typed_values::duration;
use std::time::Duration;

/// The detail of metrics, and the durations from which a request is slow.
#[derive(Clone, Copy, Debug)]
pub struct MonitoringConfig {
    /// Whether each RPC has a histogram of its durations.
    pub is_extensive: bool,
    /// The duration of a whole request.
    pub slow_request: Duration,
    /// The part of it for applying or reading.
    pub slow_apply: Duration,
}

impl MonitoringConfig {
    /// The defaults of the flags.
    pub const DEFAULT: MonitoringConfig = MonitoringConfig {
        is_extensive: false,
        slow_request: Duration::from_millis(300),
        slow_apply: Duration::from_millis(100),
    };

    /// Reads the flags. As in etcd, a duration of 0 means the default.
    pub fn of_flags(given: &Flags) -> MonitoringConfig {
        let or = |flag, default| {
            Some(duration(given, flag)).filter(|it| !it.is_zero()).unwrap_or(default)
        };
        MonitoringConfig {
            is_extensive: given.value("metrics") == "extensive",
            slow_request: or("warning-unary-request-duration", Self::DEFAULT.slow_request),
            slow_apply: or("warning-apply-duration", Self::DEFAULT.slow_apply),
        }
    }
}

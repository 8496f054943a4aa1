//! The flags for metrics, slow requests and the audit log.

use crate::settings::error::ConfigError;
use crate::settings::flags::Flags;
use crate::settings::typed_values::duration;
use std::path::PathBuf;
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

/// The settings of the audit log.
#[derive(Clone, Debug)]
pub struct AuditConfig {
    pub path: PathBuf,
    /// Whether reads of keys are recorded too.
    pub has_reads: bool,
}

impl AuditConfig {
    /// Reads the flags; `None` if they name no file.
    ///
    /// # Errors
    /// When reads are to be recorded without a file.
    pub fn of_flags(given: &Flags) -> Result<Option<AuditConfig>, ConfigError> {
        match (given.value("audit-log"), given.is_on("audit-log-reads")) {
            ("", false) => Ok(None),
            ("", true) => {
                Err(ConfigError::Conflict("--audit-log-reads needs --audit-log".to_owned()))
            }
            (path, has_reads) => Ok(Some(AuditConfig { path: path.into(), has_reads })),
        }
    }
}

//! The settings of the log.

use std::path::PathBuf;

/// Where and how to log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// The lowest level that is logged.
    pub level: tracing::Level,
    /// Whether lines are JSON objects.
    pub json: bool,
    /// The outputs; each line goes to all of them.
    pub outputs: Vec<LogOutput>,
}

/// An output for log lines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogOutput {
    /// Standard error.
    Stderr,
    /// Standard output.
    Stdout,
    /// A file, to which lines are appended.
    File(PathBuf),
}

//! Errors in the settings.

use crate::base::urls::{Url, UrlError, to_list};
use std::fmt;

/// An error in the settings. One line when displayed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigError {
    /// A value is malformed or out of bounds.
    Value {
        /// The flag, without dashes.
        flag: &'static str,
        /// The value.
        value: String,
        /// The expected value, in words.
        expected: String,
    },
    /// A URL cannot be used.
    Url {
        /// The flag, without dashes.
        flag: &'static str,
        /// The reason.
        error: UrlError,
    },
    /// Flags contradict each other. The text says which, and what to do.
    Conflict(String),
}

impl ConfigError {
    /// Creates the error of a member whose advertised URLs are not those in `--initial-cluster`.
    pub fn not_equal(name: &str, initial: &[Url], advertised: &[Url]) -> ConfigError {
        ConfigError::Conflict(format!(
            "--initial-cluster has {name}={}, but --initial-advertise-peer-urls is {}; make them equal",
            to_list(initial),
            to_list(advertised)
        ))
    }
}

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigError::Value { flag, value, expected } => {
                write!(f, "--{flag} {value:?}: {expected}")
            }
            ConfigError::Url { flag, error } => write!(f, "--{flag}: {error}"),
            ConfigError::Conflict(text) => f.write_str(text),
        }
    }
}

impl std::error::Error for ConfigError {}

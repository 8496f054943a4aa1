//! Values of flags, read as numbers, durations and URLs.

use crate::base::urls::Url;
use crate::settings::error::ConfigError;
use crate::settings::flags::{self, Flags};
use std::time::Duration;

pub fn invalid(given: &Flags, flag: &'static str, expected: impl Into<String>) -> ConfigError {
    ConfigError::Value { flag, value: given.value(flag).to_owned(), expected: expected.into() }
}

pub fn number(given: &Flags, flag: &'static str, min: u64, max: u64) -> Result<u64, ConfigError> {
    match go_values::parse_unsigned(given.value(flag)) {
        Some(n) if (min..=max).contains(&n) => Ok(n),
        _ => Err(invalid(given, flag, format!("expected a number from {min} to {max}"))),
    }
}

/// Reads a duration; one that is not positive counts as the default, as with etcd.
pub fn duration(given: &Flags, flag: &'static str) -> Duration {
    let positive = |text| go_values::parse_duration(text).filter(|nanos| *nanos > 0);
    let nanos = positive(given.value(flag)).or_else(|| positive(flags::default_of(flag)));
    Duration::from_nanos(nanos.map_or(0, i64::unsigned_abs))
}

/// Reads a list of URLs; an empty one counts as the default, as with etcd.
pub fn urls(given: &Flags, flag: &'static str) -> Result<Vec<Url>, ConfigError> {
    let parse = |text| Url::parse_list(text).map_err(|error| ConfigError::Url { flag, error });
    let urls = parse(given.value(flag))?;
    if urls.is_empty() { parse(flags::default_of(flag)) } else { Ok(urls) }
}

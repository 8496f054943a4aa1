//! The syntax of the values of flags. A plain number has etcd's unit and Go's notation.

use go_values::{
    parse_bool, parse_duration, parse_duration_in, parse_integer, parse_size, parse_unsigned,
};
use std::time::Duration;

/// The syntax of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ValueType {
    /// Any text.
    Text,
    /// True or false; true without a value.
    Switch,
    /// A number without a sign.
    Unsigned,
    /// A number.
    Integer,
    /// A size, or a number of bytes.
    Size,
    /// A size, or a number of bytes that may be negative.
    SignedSize,
    /// A duration, or a number of milliseconds.
    Millis,
    /// A duration, or a number of seconds.
    Seconds,
    /// A duration of whole days, or a number of years.
    Years,
    /// A duration.
    Duration,
    /// One of these words.
    OneOf(&'static [&'static str]),
}

impl ValueType {
    /// Checks a value, and returns it in the form that the settings read: a switch as `true` or
    /// `false`, and bytes, milliseconds and seconds as a plain number.
    ///
    /// # Errors
    /// The expected value, in words.
    pub(super) fn normalize(self, value: &str) -> Result<String, String> {
        const SIZE: &str = "a number of bytes, or a size such as 2MiB or 8GB";
        let keep_if = |fits: bool| fits.then(|| value.to_owned());
        let unsigned = keep_if(parse_unsigned(value).is_some());
        let integer = keep_if(parse_integer(value).is_some());
        let count = |unit: Duration| parse_duration_in(value, unit).map(|it| it.to_string());
        let (normal, expected) = match self {
            ValueType::Text => return Ok(value.to_owned()),
            ValueType::Switch => (parse_bool(value).map(|it| it.to_string()), "true or false"),
            ValueType::Unsigned => (unsigned, "a number"),
            ValueType::Integer => (integer, "a number, without a unit"),
            ValueType::Size => (unsigned.or_else(|| bytes(value)), SIZE),
            ValueType::SignedSize => (integer.or_else(|| bytes(value)), SIZE),
            ValueType::Millis => (
                unsigned.or_else(|| count(Duration::from_millis(1))),
                "a number of whole milliseconds, such as 500, 500ms or 1.5s",
            ),
            ValueType::Seconds => (
                unsigned.or_else(|| count(Duration::from_secs(1))),
                "a number of whole seconds, such as 90, 90s or 5m",
            ),
            ValueType::Years => (
                keep_if(validity_days(value).is_some()),
                "a number of years, or a duration of whole days such as 90d",
            ),
            ValueType::Duration => (
                keep_if(parse_duration(value).is_some()),
                "a duration such as 20s, 0.5s, 1m30s, 2h or 7d",
            ),
            ValueType::OneOf(known) => {
                return keep_if(known.contains(&value)).ok_or_else(|| known.join(" or "));
            }
        };
        normal.ok_or_else(|| expected.to_owned())
    }
}

/// Returns the days of a [`ValueType::Years`], up to 100 years. Zero counts as one year.
pub fn validity_days(value: &str) -> Option<u64> {
    let days = match parse_unsigned(value) {
        Some(years) => years.saturating_mul(365),
        None => parse_duration_in(value, Duration::from_secs(24 * 3600))?.unsigned_abs(),
    };
    Some(if days == 0 { 365 } else { days.min(100 * 365) })
}

/// Returns the bytes of a size. Requires a unit, so that `1.5` and the bad octal `08` are errors.
fn bytes(value: &str) -> Option<String> {
    let bytes = i64::try_from(parse_size(value)?).ok()?;
    value.contains(char::is_alphabetic).then(|| bytes.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validity_is_years_or_whole_days() {
        let days = ["2", "0", "101", "90d", "2w"].map(validity_days);
        assert_eq!(days, [730, 365, 36_500, 90, 14].map(Some));
        assert_eq!(["6m", "-1d", "1.5"].map(validity_days), [None; 3]);
    }
}

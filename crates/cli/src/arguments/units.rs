//! Parses the sizes and TTLs in arguments, with the units of the server's flags.

use std::ops::RangeInclusive;
use std::time::Duration;

/// Parses a number of seconds, which may be negative as in etcdctl, or a duration.
pub(crate) fn parse_seconds(text: &str) -> Result<i64, String> {
    let duration = || go_values::parse_duration_in(text, Duration::from_secs(1));
    let seconds = text.parse::<i64>().ok().or_else(duration);
    seconds
        .ok_or_else(|| format!("{text:?} is not a number of whole seconds such as 90, 90s or 5m"))
}

/// Parses a size with the units of `--memory-limit`.
///
/// # Errors
/// When the text is no size, or the size exceeds 64 bits.
pub fn parse_size(text: &str) -> Result<u64, String> {
    let with_unit = || go_values::parse_size(text).filter(|bytes| *bytes < u64::MAX);
    let size = text.parse::<u64>().ok().or_else(with_unit);
    size.ok_or_else(|| format!("{text:?} is not a size such as 100MiB, 2GB or 65536"))
}

/// Parses a size, and refuses one outside the `allowed` numbers of bytes.
pub(crate) fn parse_size_in(text: &str, allowed: RangeInclusive<u32>) -> Result<u32, String> {
    let size = u32::try_from(parse_size(text)?).ok().filter(|size| allowed.contains(size));
    size.ok_or_else(|| {
        format!("the size must be from {} to {} bytes", allowed.start(), allowed.end())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_with_binary_and_decimal_units() {
        for text in ["536870912", "536870912B", "512MiB", "512Mi", "0.5 gib", "524288KiB"] {
            assert_eq!(parse_size(text), Ok(512 << 20), "{text}");
        }
        assert_eq!(parse_size("2G"), Ok(2_000_000_000));
        assert_eq!(parse_size("2000MB"), Ok(2_000_000_000));
        assert_eq!(parse_size("0"), Ok(0));
    }

    #[test]
    fn malformed_sizes_are_refused() {
        for text in ["", "MiB", "-1", "-0.1", "5X", "5i", "1e9", "inf", "50%", "99999999TiB"] {
            assert!(parse_size(text).is_err(), "{text}");
        }
    }

    #[test]
    fn bounds_apply_to_the_bytes_of_a_size() {
        let sizes = ["1KiB", "2KiB", "0", "4GiB"].map(|text| parse_size_in(text, 1..=1024).ok());
        assert_eq!(sizes, [Some(1024), None, None, None]);
    }

    #[test]
    fn ttl_is_a_decimal_number_or_a_duration_of_whole_seconds() {
        let seconds = |text: &str| parse_seconds(text).ok();
        assert_eq!(["010", "-5", "1.5m", "1d"].map(seconds), [10, -5, 90, 86_400].map(Some));
        assert_eq!(["", "1.5", "500ms", "-5s"].map(seconds), [None; 4]);
    }
}

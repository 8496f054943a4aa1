//! Durations, by the rules of Go's `time`, with the further units `d` (24 hours) and `w` (7 days).

use std::time::Duration;

/// Parses a duration into nanoseconds: `2h`, `1m30s`, `0.5s`, `-500us`, `0`.
pub fn parse_duration(text: &str) -> Option<i64> {
    let (is_negative, mut rest) = match text.strip_prefix('-') {
        Some(rest) => (true, rest),
        None => (false, text.strip_prefix('+').unwrap_or(text)),
    };
    if rest == "0" {
        return Some(0);
    }
    let mut sum: i128 = 0;
    loop {
        let number_len = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
        let (number, after) = rest.split_at(number_len);
        let unit_len = after.find(|c: char| c.is_ascii_digit() || c == '.').unwrap_or(after.len());
        let (unit, after) = after.split_at(unit_len);
        let nanos: i128 = match unit {
            "ns" => 1,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1_000,
            "ms" => 1_000_000,
            "s" => 1_000_000_000,
            "m" => 60_000_000_000,
            "h" => 3_600_000_000_000,
            "d" => 86_400_000_000_000,
            "w" => 604_800_000_000_000,
            _ => return None,
        };
        let (whole, fraction) = number.split_once('.').unwrap_or((number, ""));
        if whole.len() + fraction.len() == 0 || fraction.contains('.') {
            return None;
        }
        let whole: u64 = if whole.is_empty() { 0 } else { whole.parse().ok()? };
        sum = sum.checked_add(i128::from(whole) * nanos)?;
        // Digits beyond these are less than a nanosecond of any unit.
        let fraction = &fraction[..fraction.len().min(15)];
        if !fraction.is_empty() {
            sum += fraction.parse::<i128>().ok()? * nanos / 10_i128.pow(fraction.len() as u32);
        }
        if after.is_empty() {
            return i64::try_from(if is_negative { -sum } else { sum }).ok();
        }
        rest = after;
    }
}

/// Parses a duration into a number of `unit`s. Refuses a negative duration, and one with a
/// remainder, because rounding could yield 0, which many flags read as their default.
pub fn parse_duration_in(text: &str, unit: Duration) -> Option<i64> {
    let (nanos, unit) = (parse_duration(text)?, i64::try_from(unit.as_nanos()).ok()?);
    (nanos >= 0 && nanos.checked_rem(unit)? == 0).then(|| nanos / unit)
}

/// Parses a duration that is not negative. With leading whole weeks and days, as in `999999d`, it
/// may exceed the 292 years of [`parse_duration`].
pub fn parse_long_duration(text: &str) -> Option<Duration> {
    let (mut total, mut rest) = (Duration::ZERO, text);
    for (unit, days) in [('w', 7), ('d', 1)] {
        if let Some((count, after)) = rest.split_once(unit)
            && let Ok(count) = count.parse::<u32>()
        {
            total += count * Duration::from_secs(days * 24 * 3600);
            rest = if after.is_empty() { "0" } else { after };
        }
    }
    Some(total + Duration::from_nanos(parse_duration(rest)?.try_into().ok()?))
}

/// Formats a duration exactly: `1m30s`, `1.5ms`.
pub fn format_duration(duration: Duration) -> String {
    let nanos = duration.as_nanos();
    if nanos == 0 {
        return "0s".into();
    }
    let small = [(1_000, 1, "ns"), (1_000_000, 1_000, "µs"), (1_000_000_000, 1_000_000, "ms")];
    for (below, unit, name) in small {
        if nanos < below {
            return format!("{}{name}", decimal(nanos, unit));
        }
    }
    let (minutes, rest) = (nanos / 60_000_000_000, nanos % 60_000_000_000);
    let seconds = decimal(rest, 1_000_000_000);
    match (minutes / 60, minutes % 60) {
        (0, 0) => format!("{seconds}s"),
        (0, minutes) => format!("{minutes}m{seconds}s"),
        (hours, minutes) => format!("{hours}h{minutes}m{seconds}s"),
    }
}

/// Writes `nanos` as a decimal number of units, without zeros at the end.
fn decimal(nanos: u128, unit: u128) -> String {
    let (whole, fraction) = (nanos / unit, nanos % unit);
    if fraction == 0 {
        return whole.to_string();
    }
    let width = unit.ilog10() as usize;
    format!("{whole}.{fraction:0width$}").trim_end_matches('0').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn written_as_go_does() {
        let table = [
            (1, "1ns"),
            (1_100, "1.1µs"),
            (2_694_959, "2.694959ms"),
            (1_000_000_000, "1s"),
            (61_500_000_000, "1m1.5s"),
            (3_600_000_000_000, "1h0m0s"),
        ];
        for (nanos, text) in table {
            assert_eq!(format_duration(Duration::from_nanos(nanos)), text);
            assert_eq!(parse_duration(text), i64::try_from(nanos).ok());
        }
    }

    #[test]
    fn weeks_and_days_are_read_by_each_parser() {
        let hours = |text: &str| {
            let long = parse_long_duration(text).map(|it| it.as_secs().cast_signed() / 3600);
            (parse_duration_in(text, Duration::from_secs(3600)), long)
        };
        for (text, count) in [("1w", 168), ("7d12h", 180), ("1w1d1h", 193), ("1.5d", 36), ("0", 0)]
        {
            assert_eq!(hours(text), (Some(count), Some(count)), "{text}");
        }
        for text in ["", "7", "d", "-1d", "1d-1h", "1y"] {
            assert_eq!(hours(text), (None, None), "{text}");
        }
        assert_eq!(hours("90m"), (None, Some(1)));
        assert_eq!(hours("1000000d"), (None, Some(24_000_000)));
    }

    #[test]
    fn parsed_as_go_does() {
        for (text, nanos) in [
            ("0", 0),
            ("0s", 0),
            ("1m30s", 90_000_000_000),
            ("0.5s", 500_000_000),
            (".5s", 500_000_000),
            ("1.s", 1_000_000_000),
            ("500us", 500_000),
            ("500µs", 500_000),
            ("-5s", -5_000_000_000),
            ("1.0000000000000000001h", 3_600_000_000_000),
        ] {
            assert_eq!(parse_duration(text), Some(nanos), "{text}");
        }
        for text in [
            "",
            "5",
            "s",
            ".s",
            "5x",
            "1e3s",
            "5 s",
            "1.2.3s",
            "-",
            "99999999999999999999s",
            "300000h1s5",
        ] {
            assert_eq!(parse_duration(text), None, "{text}");
        }
    }
}

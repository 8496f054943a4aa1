//! Times and revisions as they are written on the command line.

use std::str::FromStr;

use chrono::{DateTime, Local, MappedLocalTime, NaiveDateTime, NaiveTime, SecondsFormat, TimeZone};

const FORMS: &str = "use `14:03`, `14:03:05` or `2026-12-27 14:03:05` in the local time zone, \
                     `2026-12-27T14:03:05Z`, or `10m ago`";
const DAY_SECONDS: i64 = 24 * 60 * 60;

/// A point in the past of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The beginning of a second of Unix time.
    Time(u64),
    /// A revision, which is at least 1.
    Revision(i64),
}

impl FromStr for Moment {
    type Err = String;

    /// Reads a plain number as a revision, and anything else as [`parse_time`] does.
    fn from_str(text: &str) -> Result<Moment, String> {
        let digits = text.trim().trim_start_matches('-');
        if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return parse_time(text).map(Moment::Time);
        }
        let revision = text.trim().parse().ok().filter(|revision| *revision > 0);
        revision.map(Moment::Revision).ok_or(format!("a revision is from 1 to {}", i64::MAX))
    }
}

/// Parses a time that is not in the future, and returns its second of Unix time.
///
/// # Errors
/// The reason why the text names no such time, or more than one.
pub fn parse_time(text: &str) -> Result<u64, String> {
    parse_relative_to(text.trim(), &Local::now())
}

/// Formats a second of Unix time as in RFC 3339, in the local time zone.
pub fn local_time(second: u64) -> String {
    let time =
        i64::try_from(second).ok().and_then(|second| Local.timestamp_opt(second, 0).single());
    time.map_or_else(|| format!("Unix time {second}"), |time| rfc3339(&time))
}

fn rfc3339(time: &DateTime<impl TimeZone>) -> String {
    time.to_rfc3339_opts(SecondsFormat::Secs, true)
}

fn parse_relative_to(text: &str, now: &DateTime<impl TimeZone>) -> Result<u64, String> {
    let second = if let Some(age) = text.strip_suffix("ago") {
        let wrong = || format!("{:?} is not a duration such as 90s, 1h30m or 2d", age.trim());
        now.timestamp() - age_seconds(age.trim()).ok_or_else(wrong)?
    } else if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        time.timestamp()
    } else {
        let time = without_zone(text, now).ok_or(format!("this is not a time; {FORMS}"))?;
        only_second(now.timezone().from_local_datetime(&time))?
    };
    if second > now.timestamp() {
        return Err(format!(
            "this time is in the future, because it is now {}; check the date and the time zone",
            rfc3339(now)
        ));
    }
    u64::try_from(second).map_err(|_| format!("this time is before 1970; {FORMS}"))
}

/// Parses a duration in Go's notation, which may begin with a number of days.
fn age_seconds(text: &str) -> Option<i64> {
    let (days, rest) = match text.split_once('d') {
        Some((days, rest)) => (days.parse::<u32>().ok()?, if rest.is_empty() { "0" } else { rest }),
        None => (0, text),
    };
    let nanos = go_values::parse_duration(rest).filter(|nanos| *nanos >= 0)?;
    Some(i64::from(days) * DAY_SECONDS + nanos / 1_000_000_000)
}

/// Parses a time of day, with a date or else for today.
fn without_zone(text: &str, now: &DateTime<impl TimeZone>) -> Option<NaiveDateTime> {
    let (date, time) = match text.split_once([' ', 'T']) {
        Some((date, time)) => (date.parse().ok()?, time.trim_start()),
        None => (now.date_naive(), text),
    };
    let parse = |format| NaiveTime::parse_from_str(time, format).ok();
    ["%H:%M:%S%.f", "%H:%M"].into_iter().find_map(parse).map(|time| date.and_time(time))
}

/// Refuses the local times that a change of daylight saving time repeats or skips.
fn only_second(time: MappedLocalTime<DateTime<impl TimeZone>>) -> Result<i64, String> {
    match time {
        MappedLocalTime::Single(time) => Ok(time.timestamp()),
        MappedLocalTime::Ambiguous(one, other) => Err(format!(
            "this local time is ambiguous, because the clocks were set back; use {} or {}",
            rfc3339(&one),
            rfc3339(&other)
        )),
        MappedLocalTime::None => Err("this local time does not exist, because the clocks were \
                                      set forward; add the time zone, as in 2026-12-27T14:03:05Z"
            .to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<String, String> {
        let now = DateTime::parse_from_rfc3339("2026-12-27T00:30:00+02:00").unwrap();
        let second = parse_relative_to(text, &now)?;
        Ok(rfc3339(&now.timezone().timestamp_opt(second as i64, 0).unwrap()))
    }

    #[test]
    fn times_are_resolved_in_the_local_zone() {
        for (text, expected) in [
            ("00:03", "2026-12-27T00:03:00+02:00"),
            ("0:30:00", "2026-12-27T00:30:00+02:00"),
            ("2026-12-26 14:03", "2026-12-26T14:03:00+02:00"),
            ("2026-12-26T14:03:05.9", "2026-12-26T14:03:05+02:00"),
            ("2026-12-26T14:03:05.9Z", "2026-12-26T16:03:05+02:00"),
            ("2026-12-26 14:03:05-01:00", "2026-12-26T17:03:05+02:00"),
            ("10m ago", "2026-12-27T00:20:00+02:00"),
            ("2d ago", "2026-12-25T00:30:00+02:00"),
            ("1d1h5s ago", "2026-12-25T23:29:55+02:00"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn future_and_malformed_times_are_refused() {
        for (text, expected) in [
            ("00:30:01", "in the future, because it is now 2026-12-27T00:30:00+02:00"),
            ("2026-12-26T23:00:00Z", "in the future"),
            ("-5m ago", "not a duration"),
            ("10 ago", "not a duration"),
            ("4000000000d ago", "before 1970"),
            ("26-12-26 14:03", "before 1970"),
            ("2026-12-26", "not a time"),
            ("2026-02-30 14:03", "not a time"),
            ("12/11/2026 14:03", "not a time"),
            ("2:03 pm", "not a time"),
            ("10m", "not a time"),
            ("1798358400", "not a time"),
            ("", "not a time"),
        ] {
            assert!(parse(text).unwrap_err().contains(expected), "{text}: {:?}", parse(text));
        }
    }

    #[test]
    fn plain_number_is_a_positive_revision() {
        assert_eq!("1403".parse(), Ok(Moment::Revision(1403)));
        for text in ["0", "-3", "99999999999999999999"] {
            assert!(text.parse::<Moment>().unwrap_err().starts_with("a revision is"), "{text}");
        }
    }
}

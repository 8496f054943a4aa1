//! Times and revisions as they are written on the command line.
//!
//! A text with two possible meanings is refused, because a wrong guess would restore wrong data.

mod calendar;
mod zone;

use std::str::FromStr;
use std::time::Duration;

use jiff::tz::{Offset, TimeZone};
use jiff::{Span, SpanRelativeTo, Timestamp};

use calendar::CalendarTime;
use zone::LocalZone;

const FORMS: &str = "use `14:03`, `yesterday 23:50` or `2026-12-27 14:03:05`, each in the local \
                     time zone or followed by one such as `UTC` or `+0100`; `10 minutes ago`; \
                     `@SECONDS`; or the output of `date`";
const DAY_SECONDS: i64 = 24 * 60 * 60;
/// How far a time may be in the future. An archive rounds the time of its newest state up.
const WAIT_SECONDS_MAX: i64 = 2;
/// Smaller numbers, which are times before July 2017, are unlikely to be meant as Unix times.
const LIKELY_SECOND_MIN: i64 = 1_500_000_000;

/// A point in the past of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// The beginning of a second of Unix time.
    Time(u64),
    /// A revision, which is at least 1.
    Revision(i64),
}

impl Moment {
    /// Returns a sentence about `@SECONDS` if this is a revision that looks like a Unix time or a date. Show
    /// it only if the revision was not found, because restores bump revisions into that range.
    pub fn unix_time_hint(self) -> Option<String> {
        let Moment::Revision(number) = self else { return None };
        if let Ok(date) = jiff::civil::Date::strptime("%Y%m%d", number.to_string())
            && (2000..2100).contains(&date.year())
        {
            return Some(format!("{number} was read as a revision; for the date, write {date}."));
        }
        let likely = LIKELY_SECOND_MIN..Timestamp::now().as_second() + DAY_SECONDS;
        likely.contains(&number).then(|| {
            let time = local_time(number.unsigned_abs());
            format!("{number} was read as a revision; for the time {time}, write @{number}.")
        })
    }
}

impl FromStr for Moment {
    type Err = String;

    /// Reads a plain number as a revision, and anything else as [`parse_time`] does.
    fn from_str(text: &str) -> Result<Moment, String> {
        if !is_number(text.trim().trim_start_matches('-')) {
            return parse_time(text).map(Moment::Time);
        }
        let revision = text.trim().parse().ok().filter(|revision| *revision > 0);
        revision.map(Moment::Revision).ok_or(format!("a revision is from 1 to {}", i64::MAX))
    }
}

/// Parses a time in the past, and returns its second of Unix time. If the time is up to two seconds
/// in the future, blocks until it has come.
///
/// # Errors
/// The reason why the text names no such time, or more than one.
pub fn parse_time(text: &str) -> Result<u64, String> {
    let now = Timestamp::now();
    let second = parse_relative_to(text.trim(), now, zone::local())?;
    let elapsed = now.as_duration().unsigned_abs();
    std::thread::sleep(Duration::from_secs(second).saturating_sub(elapsed));
    Ok(second)
}

/// Formats a second of Unix time as in RFC 3339, in the local time zone; in UTC if that is unknown.
pub fn local_time(second: u64) -> String {
    let time = i64::try_from(second).ok().and_then(|second| Timestamp::from_second(second).ok());
    time.map_or_else(|| format!("Unix time {second}"), |time| in_zone(time, zone::local()))
}

fn in_zone(time: Timestamp, zone: &LocalZone) -> String {
    match zone.clone().unwrap_or(TimeZone::UTC).to_offset(time) {
        offset if offset == Offset::UTC => format!("{time:.0}"),
        offset => format!("{:.0}", time.display_with_offset(offset)),
    }
}

fn parse_relative_to(text: &str, now: Timestamp, local: &LocalZone) -> Result<u64, String> {
    let malformed = || format!("this is not a time; {FORMS}");
    let second = if text.eq_ignore_ascii_case("now") {
        now.as_second()
    } else if let Some(age) = age_of(text) {
        let wrong = || format!("{age:?} is not a duration such as 90s, 1h30m, 10 minutes or 2d");
        now.as_second() - go_age(age).or_else(|| spelled_age(age)).ok_or_else(wrong)?
    } else if let Some(number) = text.strip_prefix('@') {
        without_fraction(number).parse().map_err(|_| malformed())?
    } else if is_number(text) {
        return Err(format!("a plain number is not a time; for a Unix time, write @{text}"));
    } else {
        let text = calendar::normalized(text);
        CalendarTime::parse(&text).ok_or_else(malformed)?.resolve(now, local)?.as_second()
    };
    if second > now.as_second() + WAIT_SECONDS_MAX {
        return Err(format!(
            "this time is in the future, because it is now {}; check the date and the time zone",
            in_zone(now, local)
        ));
    }
    u64::try_from(second).map_err(|_| format!("this time is before 1970; {FORMS}"))
}

/// Returns the duration in `1h ago`, or in Grafana's `now-1h`.
fn age_of(text: &str) -> Option<&str> {
    let after_now = || text.strip_prefix("now")?.trim_start().strip_prefix('-');
    text.strip_suffix("ago").or_else(after_now).map(str::trim)
}

/// Returns the seconds of a duration in the notation of flags.
fn go_age(text: &str) -> Option<i64> {
    go_values::parse_long_duration(text)?.as_secs().try_into().ok()
}

/// Returns the seconds of a duration such as `1h 30m` or `an hour`. A day has 24 hours. Months and
/// years are refused, because their lengths vary.
fn spelled_age(text: &str) -> Option<i64> {
    let words = text.split_whitespace().filter(|word| *word != "and");
    let words: Vec<_> = words.map(|it| if matches!(it, "a" | "an") { "1" } else { it }).collect();
    let span: Span = words.join(" ").parse().ok()?;
    let age = span.to_duration(SpanRelativeTo::days_are_24_hours()).ok()?;
    (!age.is_negative()).then(|| age.as_secs())
}

fn is_number(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Removes the fraction of a second from the end of a text.
fn without_fraction(text: &str) -> &str {
    let parts = text.split_once(['.', ',']).filter(|(_, fraction)| is_number(fraction));
    parts.map_or(text, |(whole, _)| whole)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse_in(zone: &str, text: &str) -> Result<String, String> {
        let now = "2026-12-27T00:30:00.7+02:00".parse().unwrap();
        let local = TimeZone::get(zone).map_err(|_| "unknown TZ".to_owned());
        let second = parse_relative_to(text, now, &local)?;
        Ok(in_zone(Timestamp::from_second(second as i64).unwrap(), &local))
    }

    fn parse(text: &str) -> Result<String, String> {
        parse_in("Europe/Helsinki", text)
    }

    #[test]
    fn times_are_resolved_in_the_local_zone() {
        for (text, expected) in [
            ("00:03", "2026-12-27T00:03:00+02:00"),
            ("0:30:00", "2026-12-27T00:30:00+02:00"),
            ("2026-12-26 14:03", "2026-12-26T14:03:00+02:00"),
            ("2026-7-6 4:3:5", "2026-07-06T04:03:05+03:00"),
            ("2026-12-26T14:03:05.9", "2026-12-26T14:03:05+02:00"),
            ("2026-12-26T14:03:05.9Z", "2026-12-26T16:03:05+02:00"),
            ("2016-12-31t23:59:60z", "2017-01-01T01:59:59+02:00"),
            ("2026-12-26 14:03:05-01:00", "2026-12-26T17:03:05+02:00"),
            ("10m ago", "2026-12-27T00:20:00+02:00"),
            ("now-1h", "2026-12-26T23:30:00+02:00"),
            ("2d ago", "2026-12-25T00:30:00+02:00"),
            ("1d1h5s ago", "2026-12-25T23:29:55+02:00"),
            ("10 minutes ago", "2026-12-27T00:20:00+02:00"),
            ("1h 30m ago", "2026-12-26T23:00:00+02:00"),
            ("an hour and 5 mins ago", "2026-12-26T23:25:00+02:00"),
            ("1 week ago", "2026-12-20T00:30:00+02:00"),
            ("now", "2026-12-27T00:30:00+02:00"),
            ("today 12:05am", "2026-12-27T00:05:00+02:00"),
            ("yesterday 23:50", "2026-12-26T23:50:00+02:00"),
            ("Yesterday at 2pm", "2026-12-26T14:00:00+02:00"),
            ("2026-12-26", "2026-12-26T00:00:00+02:00"),
            ("2026-10-25 03:30 EEST", "2026-10-25T03:30:00+03:00"),
            ("2026-10-25 03:30 EET", "2026-10-25T03:30:00+02:00"),
        ] {
            assert_eq!(parse(text).as_deref(), Ok(expected), "{text}");
        }
    }

    #[test]
    fn times_with_a_zone_do_not_need_the_local_zone() {
        for text in [
            "2026-12-26 14:03 UTC",
            "2026-12-26 14:03:00+00",
            "2026-12-26 14:03:00 +0000",
            "2026-12-26T14:03Z",
            "2026-12-26T19:33:00,123456789+05:30",
            "2026-12-26 22:03:00.5 +0800 CST",
            "2026/12/26 23:03 Asia/Tokyo",
            "14:03 utc",
            "yesterday 23:03 JST",
            "@1798293780",
            "@1798293780.5",
            "Sat Dec 26 14:03:00 UTC 2026",
            "Sat Dec 26 03:03:00 PM CET 2026",
            "Sat Dec 26 11:03:00 -03 2026",
            "Sat 26 Dec 2026 09:03:00 AM EST",
            "Sat, 26 Dec 2026 14:03:00 +0000",
            "Sat 2026-12-26 14:03:00 GMT",
            "December 26, 2026 14:03 UTC",
            "December 26th, 2026 14:03 UTC",
            "20261226T140300Z",
            "[26/Dec/2026:15:03:00 +0100]",
            "Dec 26, 2026 @ 14:03:00.123 UTC",
            "2026-12-26 15:03 (UTC+01:00)",
            "2026-12-26 14:03:00.1 +0000 UTC m=+12.0",
            "Sat Dec 26 2026 15:03:00 GMT+0100 (Central European Standard Time)",
        ] {
            assert_eq!(parse_in("Nowhere", text).as_deref(), Ok("2026-12-26T14:03:00Z"), "{text}");
        }
        assert_eq!(parse_in("Nowhere", "2026-12-26 14:03").unwrap_err(), "unknown TZ");
    }

    #[test]
    fn ambiguous_abbreviation_is_accepted_in_a_zone_that_uses_it() {
        for (zone, name, offset) in [
            ("Asia/Shanghai", "CST", "+08:00"),
            ("America/Chicago", "CST", "-06:00"),
            ("Asia/Kolkata", "IST", "+05:30"),
        ] {
            let text = format!("Sat Dec  5 14:03:00 {name} 2026");
            assert_eq!(parse_in(zone, &text), Ok(format!("2026-12-05T14:03:00{offset}")));
            assert!(parse(&text).unwrap_err().contains("is ambiguous"), "{text}");
        }
    }

    #[test]
    fn future_ambiguous_and_malformed_times_are_refused() {
        for (text, expected) in [
            ("00:30:03", "in the future, because it is now 2026-12-27T00:30:00+02:00"),
            ("2026-12-26T23:00:00Z", "in the future"),
            ("2:03 pm", "in the future"),
            ("@1798293780000", "in the future"),
            ("-5m ago", "not a duration"),
            ("10 ago", "not a duration"),
            ("1 month ago", "not a duration"),
            ("1M ago", "not a duration"),
            ("4000000000d ago", "before 1970"),
            ("26-12-26 14:03", "not a time"),
            ("2026-10-25 03:30", "use 2026-10-25T03:30:00+03:00 or 2026-10-25T03:30:00+02:00"),
            ("2026-03-29 03:30", "does not exist"),
            ("2026-07-01 14:03 EET", "does not use EET at that time"),
            ("2026-07-01 14:03 BST", "is ambiguous"),
            ("2026-12-26 14:03 Asia/Tokio", "not a time zone"),
            ("2026-12-26 14:03 UTC+2", "opposite signs"),
            ("2026-12-26 14:03 +0100 UTC", "not a time"),
            ("Fri Dec 26 14:03:00 UTC 2026", "is a Saturday"),
            ("Dec 26 14:03", "not a time"),
            ("Sunday 00:03", "not a time"),
            ("2026-02-30 14:03", "not a time"),
            ("12/11/2026 14:03", "not a time"),
            ("12/11/26", "not a time"),
            ("yesterday 14:03 am", "not a time"),
            ("00:03 00:04", "not a time"),
            ("00:03.5", "not a time"),
            ("10m", "not a time"),
            ("UTC", "not a time"),
            ("1798358400", "write @1798358400"),
            ("", "not a time"),
        ] {
            assert!(
                parse(text).is_err_and(|it| it.contains(expected)),
                "{text}: {:?}",
                parse(text)
            );
        }
    }

    #[test]
    fn next_second_is_awaited() {
        let second = Timestamp::now().as_second() + 1;
        assert_eq!(parse_time(&format!("@{second}")), Ok(second as u64));
        assert!(Timestamp::now().as_second() >= second);
    }

    #[test]
    fn plain_number_is_a_positive_revision() {
        assert_eq!("1403".parse(), Ok(Moment::Revision(1403)));
        let hint = "20261226".parse::<Moment>().unwrap().unix_time_hint().unwrap();
        assert!(hint.ends_with("for the date, write 2026-12-26."), "{hint}");
        for text in ["0", "-3", "99999999999999999999"] {
            assert!(text.parse::<Moment>().unwrap_err().starts_with("a revision is"), "{text}");
        }
    }
}

//! Times that consist of a date, a time of day and a zone, in any order.

use jiff::Timestamp;
use jiff::civil::{Date, DateTime, Time, Weekday};
use jiff::fmt::strtime;
use jiff::tz::TimeZone;

use super::zone::{self, LocalZone};
use super::{is_number, without_fraction};

/// The forms of a date. None leaves the order of day and month open, as `12/11/2026` does.
const DATE_FORMATS: [&str; 6] =
    ["%Y-%m-%d", "%Y/%m/%d", "%b %d %Y", "%B %d %Y", "%d %b %Y", "%d %B %Y"];

/// A time as it was written, before its zone is looked up.
pub(super) struct CalendarTime<'a> {
    day: Day,
    weekday: Option<Weekday>,
    time: Time,
    zone: Option<&'a str>,
}

enum Day {
    Today,
    Yesterday,
    Date(Date),
}

impl<'a> CalendarTime<'a> {
    /// Parses a text. A day alone stands for its beginning, and a time of day alone is today's.
    pub(super) fn parse(text: &'a str) -> Option<Self> {
        let (mut date, mut clock, mut zones) = (Vec::new(), Vec::new(), Vec::new());
        let mut weekday = None;
        let mut words = text.split_whitespace().flat_map(parts).peekable();
        while let Some(word) = words.next() {
            let is_numeric = word.starts_with(|it: char| it.is_ascii_digit());
            let named = |formats: [&str; 2]| {
                formats.into_iter().find_map(|format| strtime::parse(format, word).ok())
            };
            if let Some(half) = words.next_if(|next| is_any(next, &["am", "pm"])) {
                clock.extend([word, half]);
            } else if is_numeric && word.contains(':') {
                clock.push(word);
            } else if is_numeric
                || is_any(word, &["today", "yesterday"])
                || named(["%b", "%B"]).is_some()
            {
                date.push(word);
            } else if let Some(day) = named(["%a", "%A"]).filter(|_| weekday.is_none()) {
                weekday = day.weekday();
            } else if word != "at" {
                zones.push(word);
            }
        }
        let day = match date.join(" ").to_lowercase().as_str() {
            "" if clock.is_empty() || weekday.is_some() => return None,
            "" | "today" => Day::Today,
            "yesterday" => Day::Yesterday,
            date => Day::Date(parse_date(date)?),
        };
        let zone = match zones[..] {
            [] => None,
            [zone] => Some(zone),
            [offset, name] if zone::is_labelled_offset(offset, name) => Some(offset),
            _ => return None,
        };
        Some(CalendarTime { day, weekday, time: parse_clock(&clock)?, zone })
    }

    /// Returns the only instant that this time can mean.
    pub(super) fn resolve(&self, now: Timestamp, local: &LocalZone) -> Result<Timestamp, String> {
        if let (Day::Date(date), Some(weekday)) = (&self.day, self.weekday)
            && date.weekday() != weekday
        {
            return Err(format!("{date} is a {}; check the date", date.strftime("%A")));
        }
        let zone = match self.zone {
            Some(name) => zone::named(name, local, |zone| self.on_clocks_of(zone, now))?,
            None => local.clone()?,
        };
        zone::only_instant(&zone, self.on_clocks_of(&zone, now))
    }

    /// Returns the date and the time of day. The zone decides which day today is.
    fn on_clocks_of(&self, zone: &TimeZone, now: Timestamp) -> DateTime {
        let today = zone.to_datetime(now).date();
        let date = match self.day {
            Day::Today => today,
            Day::Yesterday => today.yesterday().expect("today is after the year -9999"),
            Day::Date(date) => date,
        };
        date.to_datetime(self.time)
    }
}

/// Rewrites the forms of logs, consoles and other programs into those that [`CalendarTime`] parses.
pub(super) fn normalized(text: &str) -> String {
    // JavaScript adds the zone's name, and Windows puts an offset in parentheses.
    let text = match text.split_once(" (") {
        Some((time, name)) if name.ends_with(" Time)") && time.contains(" GMT") => time,
        _ => text,
    };
    let words = text.split_whitespace().map(|word| word.trim_matches(['[', ']', '(', ')']));
    // Kibana's separator, and Go's monotonic clock.
    let words = words.filter(|word| *word != "@" && !word.starts_with("m="));
    words
        .map(|word| normalized_word(word).unwrap_or_else(|| word.to_owned()))
        .collect::<Vec<_>>()
        .join(" ")
}

fn normalized_word(word: &str) -> Option<String> {
    let day =
        ["st", "nd", "rd", "th"].iter().find_map(|it| word.trim_end_matches(',').strip_suffix(it));
    if let Some(day) = day.filter(|day| is_number(day)) {
        return Some(day.to_owned());
    }
    // Without minutes, it may be the POSIX form, whose sign is reversed.
    if let Some(offset) = ["GMT", "UTC"].iter().find_map(|it| word.strip_prefix(it)) {
        return (offset.len() >= 5).then(|| offset.to_owned());
    }
    // The names of histories, and nginx's log.
    [("%Y%m%dT%H%M%S", 15), ("%d/%b/%Y:%H:%M:%S", 20)].into_iter().find_map(|(format, len)| {
        let (time, zone) = word.split_at_checked(len)?;
        Some(format!("{}{zone}", DateTime::strptime(format, time).ok()?))
    })
}

/// Splits a word such as `2026-12-27T14:03Z` or `2pm` before and after its time of day.
fn parts(word: &str) -> impl Iterator<Item = &str> {
    let word = word.trim_end_matches(',');
    let is_date = |text: &str| text.split(['-', '/']).all(is_number);
    let (date, rest) = match word.split_once(['T', 't']) {
        Some((date, rest)) if is_date(date) && !rest.is_empty() => (date, rest),
        _ if is_date(word) => (word, ""),
        _ => ("", word),
    };
    let end = rest.find(|it| !matches!(it, '0'..='9' | ':' | '.' | ',')).unwrap_or(rest.len());
    [date, &rest[..end], &rest[end..]].into_iter().filter(|part| !part.is_empty())
}

fn is_any(word: &str, names: &[&str]) -> bool {
    names.iter().any(|name| word.eq_ignore_ascii_case(name))
}

fn parse_date(text: &str) -> Option<Date> {
    let date = DATE_FORMATS.into_iter().find_map(|format| Date::strptime(format, text).ok())?;
    // `%Y` also matches short numbers, such as the first one of `12/11/26`.
    let year = format!("{:04}", date.year());
    text.split([' ', '-', '/']).any(|number| number == year).then_some(date)
}

fn parse_clock(words: &[&str]) -> Option<Time> {
    let parse = |format, text: &str| Time::strptime(format, text).ok();
    match words {
        [] => Some(Time::midnight()),
        [time] => parse("%H:%M:%S", without_fraction(time)).or_else(|| parse("%H:%M", time)),
        [time, half] => ["%I:%M:%S %p", "%I:%M %p", "%I %p"]
            .into_iter()
            .find_map(|format| parse(format, &format!("{time} {half}"))),
        _ => None,
    }
}

//! Time zones: the local one, and those that a time names.
//!
//! The program includes the time zone database, for systems without one such as the container image.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::fmt::temporal::DateTimeParser;
use jiff::tz::{AmbiguousOffset, Offset, TimeZone, TimeZoneDatabase};

const ADVICE: &str = "use `UTC`, an offset such as `+0100`, or a name such as `Europe/Berlin`";
const LOCAL_ZONE_PATH: &str = "/etc/localtime";
/// Abbreviations with a second meaning that the database lacks: Arabia, Bangladesh and Singapore.
const ALSO_AMBIGUOUS: [&str; 3] = ["AST", "BST", "SST"];

/// The local zone, or the error for a time that depends on it.
pub(super) type LocalZone = Result<TimeZone, String>;

/// Returns the zone of `TZ`, or else of the system. A system that sets no zone uses UTC.
pub(super) fn local() -> &'static LocalZone {
    static LOCAL: LazyLock<LocalZone> = LazyLock::new(|| {
        TimeZone::try_system().or_else(|_| {
            let source = match std::env::var_os("TZ") {
                Some(name) => format!("TZ={}", name.display()),
                None if std::fs::symlink_metadata(LOCAL_ZONE_PATH).is_ok() => {
                    LOCAL_ZONE_PATH.into()
                }
                None => return Ok(TimeZone::UTC),
            };
            Err(format!(
                "{source} is not a known time zone; set TZ to a name such as Europe/Berlin, or add \
                 a zone to the time, as in `14:03 UTC`"
            ))
        })
    });
    &LOCAL
}

/// Looks up an offset, a name or an abbreviation. The meaning of an abbreviation depends on the
/// time, which `time_in` returns for each zone.
pub(super) fn named(
    name: &str,
    local: &LocalZone,
    time_in: impl Fn(&TimeZone) -> DateTime,
) -> Result<TimeZone, String> {
    let unknown = || format!("{name:?} is not a time zone that is in use on that date; {ADVICE}");
    if let Some(offset) = fixed_offset(name) {
        return Ok(TimeZone::fixed(offset));
    }
    if ["GMT+", "GMT-", "UTC+", "UTC-"].iter().any(|it| name.starts_with(it)) {
        return Err(format!(
            "{name} is ambiguous, because POSIX and ISO 8601 use opposite signs; {ADVICE}"
        ));
    }
    if name.contains('/') {
        return TimeZone::get(name).map_err(|_| unknown());
    }
    let name = name.to_uppercase();
    if let Ok(local) = local {
        let time = time_in(local);
        match offsets_called(&name, local, time)[..] {
            [offset] => return Ok(TimeZone::fixed(offset)),
            [_, ..] => return Ok(local.clone()),
            // In Berlin, `CET` in July may mean the local time or the winter's offset.
            [] if is_seasonal_name(&name, local, time) => {
                return Err(format!("the local zone does not use {name} at that time; {ADVICE}"));
            }
            [] => {}
        }
    }
    let database = TimeZoneDatabase::bundled();
    let zones = database.available().filter_map(|name| database.get(name.as_str()).ok());
    let offsets: BTreeSet<_> =
        zones.flat_map(|zone| offsets_called(&name, &zone, time_in(&zone))).collect();
    if offsets.len() > 1 || ALSO_AMBIGUOUS.contains(&name.as_str()) {
        return Err(format!("{name} is ambiguous, because several time zones use it; {ADVICE}"));
    }
    offsets.first().copied().map(TimeZone::fixed).ok_or_else(unknown)
}

/// Returns whether two words are an offset and its abbreviation, as Go prints them: `+0100 CET`.
pub(super) fn is_labelled_offset(offset: &str, name: &str) -> bool {
    offset.starts_with(['+', '-'])
        && match fixed_offset(name) {
            None => name.bytes().all(|byte| byte.is_ascii_uppercase()),
            named => named == fixed_offset(offset),
        }
}

/// Refuses the times that a change of daylight saving time repeats or skips.
pub(super) fn only_instant(zone: &TimeZone, time: DateTime) -> Result<Timestamp, String> {
    let at = |offset: Offset| {
        offset.to_timestamp(time).map_err(|_| format!("{time} is out of range; check the year"))
    };
    match zone.to_ambiguous_timestamp(time).offset() {
        AmbiguousOffset::Unambiguous { offset } => at(offset),
        AmbiguousOffset::Fold { before, after } => Err(format!(
            "this local time is ambiguous, because the clocks were set back; use {} or {}",
            at(before)?.display_with_offset(before),
            at(after)?.display_with_offset(after)
        )),
        AmbiguousOffset::Gap { .. } => Err("this local time does not exist, because the clocks \
                                            were set forward; add an offset such as +0100"
            .to_owned()),
    }
}

fn fixed_offset(name: &str) -> Option<Offset> {
    if ["Z", "UTC", "GMT"].contains(&name.to_uppercase().as_str()) {
        return Some(Offset::UTC);
    }
    let signed = name.starts_with(['+', '-']).then_some(name)?;
    DateTimeParser::new().parse_time_zone(signed).ok()?.to_fixed_offset().ok()
}

/// Returns the offsets with this abbreviation that a zone has while its clocks show `time`.
fn offsets_called(name: &str, zone: &TimeZone, time: DateTime) -> Vec<Offset> {
    let mut offsets = match zone.to_ambiguous_timestamp(time).offset() {
        AmbiguousOffset::Unambiguous { offset } => vec![offset],
        AmbiguousOffset::Fold { before, after } => vec![before, after],
        AmbiguousOffset::Gap { .. } => Vec::new(),
    };
    offsets.retain(|offset| {
        offset.to_timestamp(time).is_ok_and(|at| zone.to_offset_info(at).abbreviation() == name)
    });
    offsets
}

/// Returns whether one of a zone's next two changes after `time` leads to this abbreviation.
fn is_seasonal_name(name: &str, zone: &TimeZone, time: DateTime) -> bool {
    zone.to_timestamp(time)
        .is_ok_and(|at| zone.following(at).take(2).any(|change| change.abbreviation() == name))
}

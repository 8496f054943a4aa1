//! The revision at which a cluster continues after an operation that can drop acknowledged writes.
//!
//! Clients may have seen the dropped revisions, so the cluster must pass them. It takes a value from
//! the clock, which rises faster than any cluster writes, and so needs no record of them.

use std::fmt;
use std::time::Duration;

/// The revisions that are skipped if the clock cannot be used.
pub const SKIPPED_REVISIONS: i64 = 1_000_000_000;
/// The Unix time of 2026-01-01, at which the clock's revision is 0.
const CLOCK_BEGINNING: Duration = Duration::from_secs(1_767_225_600);
/// The time for one revision of the clock: 100,000 in a second.
const REVISION_TIME: Duration = Duration::from_micros(10);
/// The bound of the clock's revision. Lua's JSON keeps 14 digits, and APISIX depends on it.
const CLOCK_REVISION_END: i64 = 100_000_000_000_000;

/// The way in which a revision is raised.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Raise {
    /// To this [`clock_revision`].
    ToClock(i64),
    /// By a fixed step, because the feature level has no entry that carries a clock. A standby at that
    /// level could otherwise fail over to a revision below its primary's.
    ByStep,
    /// By the operator's `--bump-revision`.
    By(u64),
}

/// The revision at which a cluster continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FirstRevision {
    /// The revision.
    pub revision: i64,
    /// The reason why it is not the clock's, unless the operator has chosen it.
    pub fallback: Option<Fallback>,
}

/// The reason why [`SKIPPED_REVISIONS`] were added instead. `Display` is a clause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// The clock is not above the data's revision.
    ClockBelowData,
    /// The clock is not above the archive's highest revision.
    ClockBelowArchive,
    /// The clock's revision has too many digits.
    ClockTooLate,
    /// See [`Raise::ByStep`].
    FeatureLevel,
}

/// Returns the revision that a Unix time stands for.
pub fn clock_revision(now: Duration) -> i64 {
    let revisions = now.saturating_sub(CLOCK_BEGINNING).as_nanos() / REVISION_TIME.as_nanos();
    revisions.try_into().unwrap_or(i64::MAX)
}

/// Chooses the revision for data that is `kept` up to a revision. `archived` is the highest one in the
/// archive, which guards against a slow clock.
pub fn first_revision(kept: i64, archived: i64, raise: Raise) -> FirstRevision {
    let exactly = |revision| FirstRevision { revision, fallback: None };
    let fallback = match raise {
        Raise::By(revisions) => return exactly(kept.saturating_add_unsigned(revisions)),
        Raise::ByStep => Fallback::FeatureLevel,
        Raise::ToClock(clock) if clock >= CLOCK_REVISION_END => Fallback::ClockTooLate,
        Raise::ToClock(clock) if clock <= kept => Fallback::ClockBelowData,
        Raise::ToClock(clock) if clock <= archived => Fallback::ClockBelowArchive,
        Raise::ToClock(clock) => return exactly(clock),
    };
    let revision = kept.max(archived).saturating_add(SKIPPED_REVISIONS);
    FirstRevision { revision, fallback: Some(fallback) }
}

impl fmt::Display for Fallback {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the revision rises by a billion instead of following the clock, because ")?;
        f.write_str(match self {
            Fallback::ClockBelowData => {
                "the data is ahead of this machine's clock. Check the date. If it is right, and this \
                 data has been restored or recovered before, choose a --bump-revision that passes the \
                 cluster's last revision"
            }
            Fallback::ClockBelowArchive => {
                "the archive is ahead of this machine's clock, as it can be for hours after a \
                 failover; otherwise check the date"
            }
            Fallback::ClockTooLate => "this machine's date is after 2057; check it",
            Fallback::FeatureLevel => {
                "the data is below feature level 22, and other members or a standby must agree. If \
                 this data has been restored or recovered before, choose a --bump-revision that \
                 passes the cluster's last revision"
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clock_counts_100_000_revisions_for_each_second_since_2026() {
        let at = |seconds| clock_revision(Duration::from_secs(seconds));
        assert_eq!([0, 1_767_225_600, 1_767_225_601].map(at), [0, 0, 100_000]);
        assert_eq!(at(1_798_761_600), 365 * 86_400 * 100_000);
        assert_eq!(at(u64::MAX), i64::MAX);
    }

    #[test]
    fn revision_follows_a_usable_clock_and_otherwise_passes_the_data_and_the_archive() {
        use {Fallback::*, Raise::*};
        const STEP: i64 = SKIPPED_REVISIONS;
        const END: i64 = CLOCK_REVISION_END;
        for (archived, raise, revision, fallback) in [
            (0, ToClock(8), 8, None),
            (20, ToClock(21), 21, None),
            (0, ToClock(END - 1), END - 1, None),
            (0, ToClock(7), 7 + STEP, Some(ClockBelowData)),
            (20, ToClock(i64::MIN), 20 + STEP, Some(ClockBelowData)),
            (20, ToClock(20), 20 + STEP, Some(ClockBelowArchive)),
            (20, ToClock(END), 20 + STEP, Some(ClockTooLate)),
            (0, ByStep, 7 + STEP, Some(FeatureLevel)),
            (20, ByStep, 20 + STEP, Some(FeatureLevel)),
            (20, By(0), 7, None),
            (20, By(5), 12, None),
            (0, By(u64::MAX), i64::MAX, None),
        ] {
            let expected = FirstRevision { revision, fallback };
            assert_eq!(first_revision(7, archived, raise), expected, "{raise:?}, {archived}");
        }
    }
}

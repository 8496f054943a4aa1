//! Slows a leader's writers while a member would otherwise never catch up.
//!
//! Under a saturating load, a member that is as fast as the others stays behind by the time that it
//! was away. The leader then admits writes in bursts, and rests after each for as long as the burst
//! took to commit. That halves a saturating load, and only delays a lighter one by a few ticks.

use super::Times;
use raft::{Index, NodeId, Status};
use std::collections::BTreeMap;
use std::time::Duration;

/// The longest time for which one member slows the writers without a break.
const CREDIT_MAX: Duration = Duration::from_secs(120);
/// A member earns one tick of credit in this many, so a slow one costs at most a twentieth of the
/// throughput in the long run.
const CREDIT_PERIOD: u64 = 10;
/// Pacing begins only with this fraction of the full credit, so that it lasts long enough to help.
const CREDIT_PART_MIN: u64 = 8;
/// The longest rest, which bounds the delay that pacing adds to a write.
const REST_MAX: Duration = Duration::from_millis(500);
/// Writes are admitted for at least this long, because peers retry refused ones once a tick.
const OPEN_TICKS: u64 = 2;

/// A leader's pacing of writes.
#[derive(Debug, Default)]
pub(crate) struct Pacing {
    laggards: BTreeMap<NodeId, Laggard>,
    gate: Gate,
}

/// A member that is behind, or has not regained its credit yet.
#[derive(Debug, Default)]
struct Laggard {
    /// The tick, the member's progress and the commit index at the start of the measurement.
    measured: Option<(u64, Index, Index)>,
    is_helped: bool,
    /// The credit that the member has used, in parts of [`CREDIT_PERIOD`] of a tick.
    used: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Gate {
    /// Writes are admitted, at least until this tick.
    Open(u64),
    /// Writes wait until the entry `last` is committed.
    Draining { since: u64, last: Index },
    /// Writes wait until this tick.
    Resting(u64),
}

impl Default for Gate {
    fn default() -> Gate {
        Gate::Open(0)
    }
}

impl Pacing {
    /// Returns whether writes must wait now.
    pub(crate) fn holds_writes(&self) -> bool {
        !matches!(self.gate, Gate::Open(_))
    }

    /// Returns whether writers are being slowed for a member.
    pub(crate) fn is_active(&self) -> bool {
        self.laggards.values().any(|laggard| laggard.is_helped)
    }

    /// Advances by a tick. `behind` has the progress of each member that is behind, if this one leads.
    pub(crate) fn tick(
        &mut self,
        now: u64,
        times: Times,
        status: Status,
        behind: &BTreeMap<NodeId, Index>,
    ) {
        behind.keys().for_each(|id| _ = self.laggards.entry(*id).or_default());
        for (id, laggard) in &mut self.laggards {
            laggard.tick(now, times, behind.get(id).copied(), status.commit);
        }
        self.laggards.retain(|_, laggard| laggard.measured.is_some() || laggard.used > 0);
        self.gate = match self.gate {
            _ if !self.is_active() => Gate::default(),
            Gate::Open(until) if until <= now && status.last.index > status.commit => {
                Gate::Draining { since: now, last: status.last.index }
            }
            Gate::Draining { since, last } if last <= status.commit => {
                Gate::Resting(now + (now - since).min(times.ticks(REST_MAX)))
            }
            Gate::Resting(until) if until <= now => Gate::Open(now + OPEN_TICKS),
            gate => gate,
        };
    }
}

impl Laggard {
    /// `reached` is `None` once the member is no longer behind.
    fn tick(&mut self, now: u64, times: Times, reached: Option<Index>, commit: Index) {
        let credit = times.ticks(CREDIT_MAX) * CREDIT_PERIOD;
        self.used = (self.used + u64::from(self.is_helped) * CREDIT_PERIOD).saturating_sub(1);
        self.is_helped &= self.used < credit;
        if self.measured.is_some_and(|(since, ..)| now < since + times.timeout) {
            return;
        }
        let before = std::mem::replace(&mut self.measured, reached.map(|it| (now, it, commit)));
        let (Some((_, reached_before, commit_before)), Some(reached)) = (before, reached) else {
            self.is_helped = false;
            return;
        };
        let gained = reached.0.saturating_sub(reached_before.0);
        let written = commit.0.saturating_sub(commit_before.0);
        // A much slower member would not catch up with half the load, and a much faster one needs no help.
        let (can_catch_up, needs_help) = (gained > written / 2, gained / 3 <= written / 2);
        let has_credit = self.used <= credit - credit / CREDIT_PART_MIN;
        self.is_helped =
            can_catch_up && (self.is_helped || written > 0 && needs_help && has_credit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::{Position, RoleName, Term};

    const TICK: Duration = Duration::from_millis(25);
    const PER_SECOND: u64 = 40;
    /// The entries that a quorum commits in a tick.
    const CAPACITY: u64 = 10;

    /// Runs clients that keep `window` entries in flight, beside a member that starts four seconds
    /// behind and gains `speed` entries a tick. Returns the second at which it has caught up, and
    /// the throughput in percent of the capacity.
    fn run(window: u64, speed: u64, seconds: u64) -> (Option<u64>, u64) {
        let (times, start) = (Times::new(TICK, PER_SECOND), 4 * PER_SECOND * CAPACITY);
        let (mut pacing, mut caught_up) = (Pacing::default(), None);
        let (mut last, mut commit, mut reached) = (start, start, 0);
        for now in 1..=seconds * PER_SECOND {
            commit = last.min(commit + CAPACITY);
            if !pacing.holds_writes() {
                last = commit + window;
            }
            reached = commit.min(reached + speed);
            let is_behind = commit - reached > PER_SECOND * CAPACITY;
            caught_up = caught_up.or((!is_behind).then_some(now / PER_SECOND));
            let status = Status {
                id: NodeId(1),
                role: RoleName::Leader,
                term: Term(1),
                leader: Some(NodeId(1)),
                last: Position::new(Term(1), Index(last)),
                durable: Index(last),
                commit: Index(commit),
                applied: Index(commit),
                pinned_bytes: 0,
                dropped: 0,
            };
            let behind = is_behind.then_some((NodeId(2), Index(reached))).into_iter().collect();
            pacing.tick(now, times, status, &behind);
        }
        (caught_up, 100 * (commit - start) / (seconds * PER_SECOND * CAPACITY))
    }

    #[test]
    fn equally_fast_member_catches_up_under_a_saturating_load() {
        for window in [CAPACITY, 4 * CAPACITY, 20 * CAPACITY, 100 * CAPACITY] {
            let (caught_up, percent) = run(window, CAPACITY, 300);
            assert!(caught_up.is_some_and(|second| second < 30), "{window}: {caught_up:?}");
            assert!(percent >= 97, "{window}: {percent}");
        }
    }

    #[test]
    fn slow_member_costs_little_in_the_long_run() {
        assert!(run(4 * CAPACITY, 7, 7200).1 >= 93);
    }

    #[test]
    fn dead_very_slow_or_fast_member_costs_nothing() {
        for speed in [0, 3, 2 * CAPACITY] {
            assert!(run(4 * CAPACITY, speed, 100).1 >= 99, "{speed}");
        }
    }
}

//! Fits the history into the quota, by the rule in `docs/reference/storage.md`.
//!
//! The decision depends only on the store's history and on the age of its revisions, so a new leader
//! or a restarted one decides alike.

use crate::health::report::Capacity;
use crate::reply::AlarmKind;
use crate::space::quota::{HIGH_PERCENT, clears};
use crate::state::cluster::alarms::{Alarm, AlarmCause, Alarms};
use raft::NodeId;
use std::collections::BTreeMap;
use store::{Address, ChangeSize, Footprint, Revision, View};

/// The part of the quota down to which the history is discarded.
const LOW_PERCENT: u64 = 80;
/// The least that a compaction must free.
const FREED_PERCENT_MIN: u64 = 1;
/// The history of the puts that added this much last stays, so that a mistake can be undone although
/// a few puts follow it.
const LAST_PUTS_PERCENT: u64 = 2;
/// The changes that one tick reads, which takes a few milliseconds.
const TICK_CHANGES_MAX: usize = 32 << 10;

/// One of the two quotas, as a part of a [`Footprint`].
type Dimension = fn(Footprint) -> u64;
const DIMENSIONS: [Dimension; 2] = [|it| it.size, |it| it.memory];

/// Returns the smallest limits that count.
fn limits(voters: &BTreeMap<NodeId, Capacity>, live: Footprint) -> Footprint {
    // A quota below the live keys may be mistyped, and a compaction cannot be undone.
    let [size, memory] = DIMENSIONS.map(|of| {
        let quotas = voters.values().map(|it| of(it.quotas));
        quotas.filter(|quota| *quota >= of(live)).min().unwrap_or(u64::MAX)
    });
    let size = voters.values().filter_map(|it| it.volume_share_bytes).fold(size, u64::min);
    Footprint { size, memory }
}

/// Returns whether a limit that was `reached` has not been raised.
pub(super) fn are_in_force(reached: Footprint, voters: &BTreeMap<NodeId, Capacity>) -> bool {
    let now = limits(voters, Footprint::default());
    DIMENSIONS.into_iter().any(|of| of(now) / 100 * 99 < of(reached))
}

/// The state of a store that needs a compaction.
#[derive(Debug)]
pub(super) struct Pressure {
    used: Footprint,
    live: Footprint,
    limits: Footprint,
    /// The alarms that wait for space in a quota, each with its member's quotas.
    alarms: Vec<(Alarm, Footprint)>,
    /// Whether such an alarm or a full disk keeps puts from adding anything.
    is_stopped: bool,
}

impl Pressure {
    /// Returns `None` if the store has enough space, or if no compaction may or can help it.
    pub(super) fn of(
        (used, live): (Footprint, Footprint),
        voters: &BTreeMap<NodeId, Capacity>,
        active: &Alarms,
    ) -> Option<Pressure> {
        let (mut alarms, mut is_disk_full) = (Vec::new(), false);
        for alarm in active.iter().filter(|it| it.cause.kind() == AlarmKind::NoSpace) {
            match alarm.cause {
                AlarmCause::Quota => alarms.push((alarm, voters.get(&alarm.member)?.quotas)),
                AlarmCause::Disk => is_disk_full = true,
                _ => return None,
            }
        }
        // An alarm outlasts its cause by a moment.
        alarms.retain(|(alarm, quotas)| !clears(*alarm, *quotas, used, live));
        let is_stopped = is_disk_full || !alarms.is_empty();
        Some(Pressure { used, live, limits: limits(voters, live), alarms, is_stopped })
            .filter(|it| it.pressed().next().is_some())
    }

    /// Returns the limits that the store has reached, and 0 for another.
    pub(super) fn reached(&self) -> Footprint {
        let is_any_high = DIMENSIONS.into_iter().any(|of| self.is_high(of));
        let is_reached = |of| self.is_high(of) || !is_any_high;
        let [size, memory] = DIMENSIONS.map(|of| if is_reached(of) { of(self.limits) } else { 0 });
        Footprint { size, memory }
    }

    fn part(&self, of: Dimension, percent: u64) -> u64 {
        of(self.limits) / 100 * percent
    }

    fn is_high(&self, of: Dimension) -> bool {
        of(self.used) > self.part(of, HIGH_PERCENT)
    }

    /// Iterates over the quotas in which space is needed.
    fn pressed(&self) -> impl Iterator<Item = Dimension> {
        DIMENSIONS.into_iter().filter(|of| self.is_high(*of) || !self.alarms.is_empty())
    }

    fn reaches(&self, bytes: Footprint, percent: u64) -> bool {
        self.pressed().any(|of| of(bytes) >= self.part(of, percent).max(1))
    }

    /// Returns whether a compaction that frees so much is not in vain.
    fn is_eased_by(&self, freed: Footprint) -> bool {
        let ends = |(alarm, quotas): &_| clears(*alarm, *quotas, self.used - freed, self.live);
        self.reaches(freed, FREED_PERCENT_MIN) && self.alarms.iter().all(ends)
    }

    /// Returns whether such a compaction frees all that is needed.
    fn is_ended_by(&self, freed: Footprint) -> bool {
        let is_low = |of: Dimension| of(self.used - freed) <= self.part(of, LOW_PERCENT);
        self.pressed().all(|of| !self.is_high(of) || is_low(of)) && self.is_eased_by(freed)
    }
}

/// A place in the history, with the sums of the changes between the last compaction and it.
#[derive(Clone, Copy, Debug, Default)]
struct Cursor {
    next: Address,
    revision: i64,
    put: Footprint,
    freed: Footprint,
}

impl Cursor {
    fn pass(&mut self, change: ChangeSize<'_>) {
        (self.next, self.revision) = (change.next, change.revision);
        self.put += change.put;
        self.freed += change.freed;
    }
}

/// The search for the revision at which to compact. It reads the oldest history over several ticks.
#[derive(Debug, Default)]
pub(in crate::space) struct Fitting {
    /// The compacted revision, the limits and the refusal of puts for which the cursors hold.
    basis: (i64, Footprint, bool),
    /// The end of the last revision that frees something and may be discarded.
    chosen: Cursor,
    read: Cursor,
    /// Reads on from there, until enough puts follow.
    ahead: Cursor,
}

impl Fitting {
    /// Returns the revision at which to compact now, if any. Those after `old` are too young.
    pub(super) fn target(&mut self, view: &View, pressure: &Pressure, old: i64) -> Option<i64> {
        let basis = (view.compacted(), pressure.limits, pressure.is_stopped);
        if self.basis != basis {
            let next = view.address(Revision(view.compacted() + 1));
            let first = Cursor { next, ..Cursor::default() };
            *self = Fitting { basis, chosen: first, read: first, ahead: first };
        }
        let is_decided = self.search(view, pressure, old).is_none();
        (is_decided && pressure.is_eased_by(self.chosen.freed)).then_some(self.chosen.revision)
    }

    /// Moves `chosen` on. Returns `None` once it frees enough, or may go no further.
    fn search(&mut self, view: &View, pressure: &Pressure, old: i64) -> Option<()> {
        let mut changes = view.change_sizes(self.read.next).peekable();
        let mut later = view.change_sizes(self.ahead.next);
        for _ in 0..TICK_CHANGES_MAX {
            let Fitting { chosen, read, ahead, .. } = self;
            if pressure.is_ended_by(chosen.freed) || read.revision > old {
                return None;
            }
            let is_whole = changes.peek().is_none_or(|it| it.revision > read.revision);
            if !is_whole || read.freed == chosen.freed {
                read.pass(changes.next()?);
            } else if pressure.is_stopped
                || pressure.reaches(ahead.put - read.put, LAST_PUTS_PERCENT)
            {
                *chosen = *read;
            } else {
                ahead.pass(later.next()?);
            }
        }
        Some(())
    }
}

//! Fits the history into the quota: the compaction that keeps puts from filling the store.
//!
//! The decision depends only on the store's history and on the age of its revisions, so a new leader
//! or a restarted one decides alike. `docs/internals/space.md` has the rule.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::time::Duration;
use store::{Address, ChangeKind, ChangeSize, Footprint, Revision, View};

/// The age below which no history is discarded, because watchers and paged lists still read it.
const AGE_MIN: Duration = Duration::from_secs(10);
/// The time for which the history of a delete may keep NOSPACE active. An operator has this long to
/// undo a mistake, and a cluster without an operator accepts puts again afterwards.
const UNDO_AGE: Duration = Duration::from_secs(3600);
/// The revision is sampled this often within each of these ages.
const SAMPLES: u32 = 40;
/// The changes that one tick reads, which takes a few milliseconds.
const TICK_CHANGES_MAX: usize = 16 << 10;

// These are thousandths of a quota.
/// The use from which the leader reads the history, so that it is ready in time.
const READ_FROM: u64 = 500;
/// The bounds of the use beyond which it compacts. Only history that a retention asks for may reach
/// four fifths, from which operators are warned.
const HIGH_MIN: u64 = 700;
const HIGH_MAX: u64 = 780;
const RETAINED_HIGH_MAX: u64 = 900;
/// The history that may stay beside the live keys, within those bounds.
const HISTORY: u64 = 300;
/// The use without tombstones beyond which a quota must have been lowered, because puts stop at it.
const LOWERED_FROM: u64 = 1100;
/// The least that a compaction must free, and the distance of its aim from the use that causes it.
const FREED_MIN: u64 = 100;
/// A delete keeps its history until later puts have added this much. So a mistake can be undone
/// although a few puts follow it, however full the store is.
const LAST_PUTS: u64 = 20;
/// The deletes in a stretch whose history is worth less than the end of NOSPACE.
const SMALL_DELETES: u64 = 1;
/// The changes after which a stretch ends with its revision.
const STRETCH: u64 = 5;

/// One of the two quotas, as a part of a [`Footprint`].
type Dimension = fn(Footprint) -> u64;
const DIMENSIONS: [Dimension; 2] = [|it| it.size, |it| it.memory];

/// The use of the store, and its limits.
#[derive(Clone, Copy, Debug)]
pub(super) struct Pressure {
    pub(super) used: Footprint,
    /// The smallest quotas of any voter.
    pub(super) quotas: Footprint,
    /// Whether a voter's quota has raised NOSPACE, which a long put can do at any use.
    pub(super) is_alarmed: bool,
}

impl Pressure {
    fn is_lowered(self, view: &View) -> bool {
        let exceeds = |used| DIMENSIONS.iter().any(|of| of(used) > self.part(*of, LOWERED_FROM));
        exceeds(self.used) && exceeds(view.without_tombstones())
    }

    fn part(self, of: Dimension, thousandths: u64) -> u64 {
        let part = u128::from(of(self.quotas)) * u128::from(thousandths) / 1000;
        u64::try_from(part).unwrap_or(u64::MAX)
    }

    fn thousandths(self, of: Dimension) -> u128 {
        u128::from(of(self.used)) * 1000 / u128::from(of(self.quotas).max(1))
    }
}

/// Consecutive revisions, after the last of which the store can be compacted.
#[derive(Clone, Copy, Debug, Default)]
struct Stretch {
    first: i64,
    last: i64,
    /// The bytes of the puts other than those in `recreated`.
    put: Footprint,
    recreated: Footprint,
    tombstones: Footprint,
    /// The history that the puts have made.
    overwritten: Footprint,
    /// The history that the deletions have made, with the `tombstones`.
    deleted: Footprint,
    /// The part of `deleted` that is not from expiries.
    requested: Footprint,
}

impl Stretch {
    fn add(&mut self, change: ChangeSize) {
        let (added, freed) = match change.kind {
            ChangeKind::Put => (&mut self.put, &mut self.overwritten),
            ChangeKind::Recreation => (&mut self.recreated, &mut self.overwritten),
            ChangeKind::Deletion | ChangeKind::Expiry => (&mut self.tombstones, &mut self.deleted),
        };
        *added += change.added;
        *freed += change.freed;
        self.last = change.revision;
        if change.kind == ChangeKind::Deletion {
            self.requested += change.freed;
        }
    }

    fn freed(&self, of: Dimension) -> u64 {
        of(self.overwritten) + of(self.deleted)
    }

    fn is_full(&self, pressure: Pressure) -> bool {
        let bytes = |of: Dimension| of(self.put) + of(self.recreated) + self.freed(of);
        DIMENSIONS.into_iter().any(|of| bytes(of) >= pressure.part(of, STRETCH))
    }

    /// Returns whether `undelete` may need the history of these changes: they delete keys, or replace
    /// values by far shorter ones. Expired keys and small deletes, such as those of released locks,
    /// do not keep a full store from accepting puts.
    fn may_be_undone(&self, of: Dimension, pressure: Pressure) -> bool {
        let has_deletes = match pressure.is_alarmed {
            true => of(self.requested) >= pressure.part(of, SMALL_DELETES),
            false => of(self.deleted) > 0,
        };
        has_deletes || of(self.overwritten) > 2 * of(self.put)
    }
}

/// Revisions with the times at which the store had them, oldest first. At most the first one is
/// `SECONDS` old.
#[derive(Debug, Default)]
struct Samples<const SECONDS: u64>(VecDeque<(Duration, i64)>);

impl<const SECONDS: u64> Samples<SECONDS> {
    const AGE: Duration = Duration::from_secs(SECONDS);

    fn note(&mut self, now: Duration, revision: i64) {
        if self.0.back().is_none_or(|(at, _)| now >= *at + Self::AGE / SAMPLES) {
            self.0.push_back((now, revision));
        }
        while self.0.get(1).is_some_and(|(at, _)| now >= *at + Self::AGE) {
            self.0.pop_front();
        }
    }

    /// Returns the newest revision that is known to be `SECONDS` old.
    fn old(&self, now: Duration) -> Option<i64> {
        self.0.front().filter(|(at, _)| now >= *at + Self::AGE).map(|(_, revision)| *revision)
    }
}

/// A member's knowledge of the history. Every member samples the revision, so that a new leader
/// knows the ages. Only the leader of a store that is half full reads the changes.
#[derive(Debug, Default)]
pub(super) struct Fitting {
    has_retention: bool,
    recent: Samples<{ AGE_MIN.as_secs() }>,
    /// The samples since NOSPACE was raised. Earlier ones would let an `undelete` that fills the
    /// store lose the history that it reads.
    undoable: Samples<{ UNDO_AGE.as_secs() }>,
    /// Whether a lowered quota was seen since NOSPACE was raised. The alarm outlasts its correction.
    was_lowered: bool,
    /// The uncompacted history before `next`, oldest first.
    stretches: VecDeque<Stretch>,
    /// The next change to read.
    next: Option<Address>,
}

impl Fitting {
    pub(super) fn new(has_retention: bool) -> Fitting {
        Fitting { has_retention, ..Fitting::default() }
    }

    /// Notes the store's revision, and whether a quota has raised NOSPACE, at the time `now` since
    /// the start.
    pub(super) fn note(&mut self, now: Duration, revision: i64, is_alarmed: bool) {
        // A standby has discarded its copy.
        if self.recent.0.back().is_some_and(|(_, last)| revision < *last) {
            *self = Fitting::new(self.has_retention);
        }
        self.recent.note(now, revision);
        match is_alarmed {
            true => self.undoable.note(now, revision),
            false => (self.undoable, self.was_lowered) = Default::default(),
        }
    }

    /// Forgets the changes that were read, because the member does not decide now.
    pub(super) fn pause(&mut self) {
        (self.stretches, self.next) = Default::default();
    }

    /// Returns the pressure of the smallest of the voters' `quotas`, or of the size that fits on their
    /// low disks.
    ///
    /// A quota that was lowered far below the store may be a mistake. It and the alarm count only
    /// after [`UNDO_AGE`], because NOSPACE can be undone and a compaction cannot.
    pub(super) fn pressure(
        &mut self,
        now: Duration,
        view: &View,
        used: Footprint,
        quotas: impl IntoIterator<Item = Footprint>,
        low_disk_bytes: Option<u64>,
    ) -> Pressure {
        let is_settled = self.undoable.old(now).is_some();
        let mut smallest = Footprint { size: low_disk_bytes.unwrap_or(u64::MAX), memory: u64::MAX };
        for quotas in quotas {
            if !is_settled && (Pressure { used, quotas, is_alarmed: false }).is_lowered(view) {
                self.was_lowered = true;
            } else {
                smallest.size = smallest.size.min(quotas.size);
                smallest.memory = smallest.memory.min(quotas.memory);
            }
        }
        let is_alarmed = !self.undoable.0.is_empty() && (is_settled || !self.was_lowered);
        Pressure { used, quotas: smallest, is_alarmed }
    }

    /// Reads further changes. Returns the revision at which to compact now, if any.
    pub(super) fn target(&mut self, now: Duration, view: &View, pressure: Pressure) -> Option<i64> {
        let fullest = DIMENSIONS.map(|of| pressure.thousandths(of)).into_iter().max()?;
        if fullest < u128::from(READ_FROM) && !pressure.is_alarmed {
            self.pause();
            return None;
        }
        if !self.read(view, pressure) {
            return None;
        }
        let old = self.recent.old(now)?;
        let target = |of: Dimension| {
            let is_alarmed = pressure.is_alarmed && pressure.thousandths(of) == fullest;
            let settled = self.undoable.old(now).filter(|_| is_alarmed).unwrap_or(0);
            let pressure = Pressure { is_alarmed, ..pressure };
            self.target_for(of, pressure, view.compacted()..=old, settled)
        };
        DIMENSIONS.into_iter().filter_map(target).max()
    }

    /// Returns whether all changes have been read.
    fn read(&mut self, view: &View, pressure: Pressure) -> bool {
        while self.stretches.pop_front_if(|it| it.last <= view.compacted()).is_some() {}
        let from = match self.next.filter(|_| !self.stretches.is_empty()) {
            Some(next) => next,
            None => view.address(Revision(view.compacted() + 1)),
        };
        let mut changes = view.change_sizes(from);
        for change in changes.by_ref().take(TICK_CHANGES_MAX) {
            let is_open = |it: &&mut Stretch| it.last == change.revision || !it.is_full(pressure);
            match self.stretches.back_mut().filter(is_open) {
                Some(stretch) => stretch.add(change),
                None => {
                    let stretch = Stretch { first: change.revision, ..Stretch::default() };
                    self.stretches.push_back_mut(stretch).add(change);
                }
            }
        }
        let unread = changes.next().map(|change| change.at);
        self.next = Some(unread.unwrap_or(view.end()));
        unread.is_none()
    }

    /// Decides for one quota, among the revisions from the compacted one to the last old one.
    /// Deletes up to the revision `settled` keep no history.
    fn target_for(
        &self,
        of: Dimension,
        pressure: Pressure,
        old: RangeInclusive<i64>,
        settled: i64,
    ) -> Option<i64> {
        let (used, part) = (of(pressure.used), |thousandths| pressure.part(of, thousandths));
        if used <= part(HIGH_MIN) && !pressure.is_alarmed {
            return None;
        }
        let live = used.saturating_sub(self.stretches.iter().map(|it| it.freed(of)).sum());
        let high_max = if self.has_retention { RETAINED_HIGH_MAX } else { HIGH_MAX };
        let high = live.saturating_add(part(HISTORY)).clamp(part(HIGH_MIN), part(high_max));
        let (end, tombstones) = self.last_deletes(of, pressure, settled);
        if used.saturating_sub(tombstones) <= high && !pressure.is_alarmed {
            return None;
        }
        let wanted = used.saturating_sub(high) + part(FREED_MIN);
        let (mut freed, mut target) = (0, None);
        for stretch in self.stretches.range(..end).take_while(|it| it.last <= *old.end()) {
            // Another compaction may have freed all but the last revision of the stretch.
            let gone = if stretch.first <= *old.start() { part(STRETCH) } else { 0 };
            let more = stretch.freed(of).saturating_sub(gone);
            if more > 0 && freed < wanted {
                (freed, target) = (freed + more, Some(stretch.last));
            }
        }
        target.filter(|_| freed >= part(FREED_MIN))
    }

    /// Finds the deletes that less than [`LAST_PUTS`] has followed. Returns the number of stretches
    /// before them, and the bytes of their tombstones.
    ///
    /// Puts that bring deleted keys back do not count, because `undelete` makes those, and may need the
    /// same history for further keys. They do once they are deleted again, or have filled the store.
    fn last_deletes(&self, of: Dimension, pressure: Pressure, settled: i64) -> (usize, u64) {
        let (mut end, mut tombstones) = (self.stretches.len(), 0);
        let (mut put, mut deleted) = (0, if pressure.is_alarmed { u64::MAX } else { 0 });
        for (index, stretch) in self.stretches.iter().enumerate().rev() {
            let recreated = of(stretch.recreated).min(deleted);
            put += of(stretch.put) + recreated;
            deleted = (deleted - recreated).saturating_add(of(stretch.deleted));
            tombstones += of(stretch.tombstones);
            if put >= pressure.part(of, LAST_PUTS) {
                break;
            }
            if stretch.last > settled && stretch.may_be_undone(of, pressure) {
                end = index;
            }
        }
        (end, tombstones)
    }
}

#[cfg(test)]
mod tests;

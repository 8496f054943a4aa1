//! Fits the history into the quota: the compaction that keeps puts from filling the store.
//!
//! The decision depends only on the store's history and on the age of its revisions, so a new leader
//! or a restarted one decides alike. `docs/reference/storage.md` has the rule.

use std::collections::VecDeque;
use std::time::Duration;
use store::{Address, ChangeSize, Footprint, Revision, View};

/// The age below which no history is discarded, because watchers and paged lists still read it.
const AGE_MIN: Duration = Duration::from_secs(10);
/// The time between two samples of the revision.
const SAMPLE_INTERVAL: Duration = Duration::from_millis(250);
/// The changes that one tick reads, which takes a few milliseconds.
const TICK_CHANGES_MAX: usize = 16 << 10;

// These are thousandths of a quota.
/// The use from which the leader reads the history, so that it is ready in time.
const READ_FROM: u64 = 500;
/// The use beyond which it compacts.
const HIGH: u64 = 700;
/// The use that a compaction aims for.
const LOW: u64 = 600;
/// The least that a compaction must free.
const FREED_MIN: u64 = 100;
/// The newest puts of this size, and all changes between and after them, keep their history. So a
/// delete by mistake can be undone although a few puts follow it, however full the store is.
const LAST_PUTS: u64 = 20;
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
    fn part(self, of: Dimension, thousandths: u64) -> u64 {
        (u128::from(of(self.quotas)) * u128::from(thousandths) / 1000) as u64
    }

    fn thousandths(self, of: Dimension) -> u128 {
        u128::from(of(self.used)) * 1000 / u128::from(of(self.quotas).max(1))
    }
}

/// Consecutive revisions, after the last of which the store can be compacted.
#[derive(Clone, Copy, Debug, Default)]
struct Stretch {
    last: i64,
    put: Footprint,
    deleted: Footprint,
    freed: Footprint,
}

impl Stretch {
    fn add(&mut self, change: ChangeSize) {
        self.last = change.revision;
        self.freed += change.freed;
        *(if change.is_put { &mut self.put } else { &mut self.deleted }) += change.added;
    }

    fn is_full(&self, pressure: Pressure) -> bool {
        let bytes = |of: Dimension| of(self.put) + of(self.deleted) + of(self.freed);
        DIMENSIONS.into_iter().any(|of| bytes(of) >= pressure.part(of, STRETCH))
    }
}

/// A member's knowledge of the history. Every member samples the revision, so that a new leader
/// knows the ages. Only the leader of a store that is half full reads the changes.
#[derive(Debug, Default)]
pub(super) struct Fitting {
    /// Revisions with the times at which the store had them, oldest first. At most the first one is
    /// [`AGE_MIN`] old.
    samples: VecDeque<(Duration, i64)>,
    /// The uncompacted history before `next`, oldest first.
    stretches: VecDeque<Stretch>,
    /// The next change to read.
    next: Option<Address>,
}

impl Fitting {
    /// Notes the store's revision at the time `now` since the start.
    pub(super) fn note(&mut self, now: Duration, revision: i64) {
        // A standby has discarded its copy.
        if self.samples.back().is_some_and(|(_, last)| revision < *last) {
            *self = Fitting::default();
        }
        if self.samples.back().is_none_or(|(at, _)| now >= *at + SAMPLE_INTERVAL) {
            self.samples.push_back((now, revision));
        }
        while self.samples.get(1).is_some_and(|(at, _)| now >= *at + AGE_MIN) {
            self.samples.pop_front();
        }
    }

    /// Forgets the changes that were read, because the member does not decide now.
    pub(super) fn pause(&mut self) {
        (self.stretches, self.next) = Default::default();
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
        let (_, old) = *self.samples.front().filter(|(at, _)| now >= *at + AGE_MIN)?;
        let target = |of: Dimension| {
            let is_alarmed = pressure.is_alarmed && pressure.thousandths(of) == fullest;
            self.target_for(of, Pressure { is_alarmed, ..pressure }, old)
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
                None => self.stretches.push_back_mut(Stretch::default()).add(change),
            }
        }
        let unread = changes.next().map(|change| change.at);
        self.next = Some(unread.unwrap_or(view.end()));
        unread.is_none()
    }

    /// Decides for one quota. No revision after `old` may be compacted.
    fn target_for(&self, of: Dimension, pressure: Pressure, old: i64) -> Option<i64> {
        let (used, part) = (of(pressure.used), |thousandths| pressure.part(of, thousandths));
        if used <= part(HIGH) && !pressure.is_alarmed {
            return None;
        }
        let (mut put, mut deleted) = (0, 0);
        let last = self.stretches.iter().rposition(|stretch| {
            (put, deleted) = (put + of(stretch.put), deleted + of(stretch.deleted));
            put >= part(LAST_PUTS)
        })?;
        if used.saturating_sub(deleted) <= part(HIGH) && !pressure.is_alarmed {
            return None;
        }
        let wanted = used.saturating_sub(part(LOW)).max(part(FREED_MIN));
        let (mut sum, mut freed, mut target) = (0, 0, None);
        for stretch in self.stretches.range(..=last).take_while(|it| it.last <= old) {
            sum += of(stretch.freed);
            if of(stretch.freed) > 0 && freed < wanted {
                // Another compaction may have freed all but the last revision of the first stretch.
                (freed, target) = (sum.saturating_sub(part(STRETCH)), Some(stretch.last));
            }
        }
        target.filter(|_| freed >= part(FREED_MIN))
    }
}

#[cfg(test)]
mod tests;

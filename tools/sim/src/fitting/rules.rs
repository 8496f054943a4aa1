//! The rules about space and history:
//!
//! 1. While the live keys and the last 10 s fit into nine tenths, NOSPACE ends within 15 s.
//! 2. Below nine tenths and without NOSPACE, only a retention, a small volume or a client discards
//!    history. With a retention of 0 at any voter, only a client does.
//! 3. The history of the last 10 s stays. Without NOSPACE, so does that of the last puts.
//! 4. No history is lost in vain: a compaction frees a hundredth, ends NOSPACE, and stops at eight tenths.
//! 5. A member that replays the log needs no more memory than its limit, and raises no alarm.

use raft::{Index, NodeId};
use replica::{AlarmKind, MemoryMember, ReadState};
use std::time::Duration;
use store::{ChangeSize, Footprint, View};

/// The smallest quota of a member, in bytes.
pub(super) const QUOTA: u64 = 200_000;
const YOUNG: Duration = Duration::from_secs(10);
const ALARM_MAX: Duration = Duration::from_secs(15);
/// The time for which a put may wait before it raises the alarm.
const PUT_WAIT_MAX: Duration = Duration::from_secs(3);

/// The settings that the rules depend on, and the past of the cluster. Times are ticks.
#[derive(Default)]
pub(super) struct Rules {
    is_of_memory: bool,
    period: Option<Duration>,
    keeps_all: bool,
    /// The size into which the history must fit.
    limit: u64,
    pub(super) is_mistyped: bool,
    /// The revision of the last compaction that a client has requested.
    pub(super) requested: i64,
    pub(super) has_fitted: bool,
    started: Vec<u64>,
    /// The highest revision of any member after each tick.
    revisions: Vec<i64>,
    /// The last entry that any member has applied, and the state after it.
    applied: Index,
    compacted: i64,
    is_alarmed: bool,
    /// The most that the store has taken when an entry was first applied.
    peak_bytes: u64,
    /// The end of the time in which a long put may raise the alarm.
    long_put_until: u64,
    /// The tick since which NOSPACE could have ended.
    needless_since: Option<u64>,
}

fn ticks(time: Duration) -> u64 {
    (time.as_millis() / MemoryMember::TICK.as_millis()) as u64
}

impl Rules {
    pub(super) fn new(
        members: usize,
        is_of_memory: bool,
        (period, keeps_all): (Option<Duration>, bool),
        volume: Option<u64>,
    ) -> Rules {
        let (limit, started) = (volume.unwrap_or(QUOTA), vec![0; members]);
        Rules { is_of_memory, period, keeps_all, limit, started, ..Rules::default() }
    }

    pub(super) fn now(&self) -> u64 {
        self.revisions.len() as u64
    }

    pub(super) fn note_start(&mut self, id: NodeId) {
        self.started[id.0 as usize - 1] = self.now();
    }

    pub(super) fn note_put(&mut self, bytes: u64) {
        if bytes > QUOTA / 100 {
            self.long_put_until = self.now() + ticks(PUT_WAIT_MAX);
        }
    }

    /// Checks rule 1.
    pub(super) fn on_tick(&mut self, newest: &ReadState) {
        let (view, now) = (&newest.view, self.now());
        self.revisions.push(view.revision().0.max(self.revisions.last().copied().unwrap_or(0)));
        if !self.is_alarmed || self.keeps_all || self.is_mistyped {
            self.needless_since = None;
            return;
        }
        let young = self.sum(view, self.revision_aged(YOUNG), |it| it.freed);
        let stays = self.bytes(view.charged(None) - view.history_size()) + young;
        let is_needless = stays <= QUOTA / 10 * 9;
        self.needless_since = is_needless.then_some(self.needless_since.unwrap_or(now));
        // A member knows the ages of revisions only since its start.
        let leader_start = newest.status.leader.map_or(0, |id| self.started[id.0 as usize - 1]);
        let since = self.needless_since.map_or(now, |since| since.max(leader_start));
        assert!(now - since <= ticks(ALARM_MAX), "NOSPACE stays, although only {stays} bytes must");
    }

    /// Checks the other rules after a member's round.
    pub(super) fn on_round(&mut self, before: &View, after: &ReadState) {
        let (id, bytes) = (after.status.id, self.bytes(after.view.charged(None)));
        if after.status.applied <= self.applied {
            // A member with a larger quota may use all of it, and one entry may exceed the limit.
            let quota = self.bytes(after.health.own.capacity.quotas);
            let bytes_max = self.peak_bytes.max(quota).max(QUOTA) + QUOTA / 2;
            return assert!(quota == 0 || bytes <= bytes_max, "n{id} replays into {bytes} bytes");
        }
        (self.applied, self.peak_bytes) = (after.status.applied, self.peak_bytes.max(bytes));
        if after.view.compacted() > self.compacted {
            self.compacted = after.view.compacted();
            if self.compacted != self.requested {
                self.check_compaction(before);
            }
        }
        let is_alarmed = after.cluster.alarms.restrict(AlarmKind::NoSpace);
        if is_alarmed && !self.is_alarmed && !self.is_mistyped && self.now() > self.long_put_until {
            assert!(bytes > QUOTA / 100 * 99, "NOSPACE is raised at {bytes} bytes of {QUOTA}");
        }
        self.is_alarmed = is_alarmed;
    }

    /// Checks an automatic compaction against the store before it.
    fn check_compaction(&mut self, before: &View) {
        let (revision, old) = (self.compacted, self.revision_aged(YOUNG));
        assert!(!self.keeps_all, "revision {revision} is compacted in spite of a retention of 0");
        assert!(revision <= old, "revision {revision} is compacted, but 10 s ago it was {old}");
        if self.period.is_some_and(|period| revision <= self.revision_aged(period)) {
            return;
        }
        self.has_fitted = true;
        let (used, percent) = (self.bytes(before.charged(None)), self.limit / 100);
        let freed_after = |revision| self.sum(before, revision, |it| it.freed);
        let left_at = |revision| used - (freed_after(0) - freed_after(revision));
        let (left, left_earlier) = (left_at(revision), left_at(revision - 1));
        assert!(used - left >= percent, "a compaction frees only {} bytes", used - left);
        if self.is_alarmed {
            // The alarm's margin counts the size, of which long values take a little more afterwards.
            let percent_max = if self.is_of_memory { 96 } else { 95 };
            return assert!(
                left <= QUOTA / 100 * percent_max,
                "NOSPACE stays at {left} bytes of {QUOTA}"
            );
        }
        assert!(used > 90 * percent, "a store of {used} bytes of {} is compacted", self.limit);
        assert!(left_earlier > 80 * percent, "revision {revision} is compacted needlessly");
        let put = self.sum(before, revision, |it| it.put);
        assert!(put >= 2 * percent, "only {put} bytes were put after revision {revision}");
    }

    fn revision_aged(&self, age: Duration) -> i64 {
        // The tick in progress has no revision yet.
        let at = self.now().checked_sub(ticks(age));
        at.map_or(0, |at| self.revisions[at as usize])
    }

    fn bytes(&self, footprint: Footprint) -> u64 {
        if self.is_of_memory { footprint.memory } else { footprint.size }
    }

    /// Adds up one size of the changes after a revision.
    fn sum(&self, view: &View, revision: i64, of: fn(ChangeSize<'_>) -> Footprint) -> u64 {
        view.change_sizes_after(revision).map(|change| self.bytes(of(change))).sum()
    }
}

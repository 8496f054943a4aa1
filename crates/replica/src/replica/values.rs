//! A member's long values: the size of their cache, and the times when applying waits for them.
//!
//! An entry waits until the values that it compares or keeps are read, or until a checkpoint has
//! written enough new ones. Heartbeats and replication continue meanwhile. An entry does without a value
//! whose file is bad, unless it compares the order of that value and does not record the result. The
//! member then retries, and takes a peer's checkpoint.

use super::Replica;
use crate::checkpoint::work::CheckpointWork;
use crate::health::impairment::Impairment;
use crate::outbox::Outbox;
use crate::space::disk::DiskLevel;
use crate::state::entry::orders_of;
use raft::{Body, Index, Message, NodeId};
use store::CommandValues;

/// Blocks that release their old files in one round: a fraction of a millisecond.
const ADOPTED_BLOCKS_MAX: usize = 256;

/// Unwritten values may take at least the cache's memory divided by this, however many keys there are,
/// and however short memory is.
const UNWRITTEN_PART_MIN: u64 = 4;

/// Longest election timeouts, each twice the configured one, after which a leader transfers its leadership.
const TRANSFER_ELECTIONS: u64 = 1;
/// That wait doubles at most this often.
const TRANSFER_DOUBLINGS_MAX: u32 = 4;

/// Longest election timeouts between two checkpoints for a peer that cannot apply an entry.
const RESCUE_ELECTIONS: u64 = 2;

/// Longest election timeouts between two rejections by a member that has no memory for entries.
const REJECTION_ELECTIONS: u64 = 2;

/// The current wait of the next entry. Times are ticks.
#[derive(Debug, Default)]
pub(super) struct ValueWait {
    /// The last entry that was applied, and the time at which this leader gives way if it stays so.
    stalled: Option<(Index, u64)>,
    /// The times that it has given way since another member has last led. Each doubles the wait, because
    /// on slow disks a transfer may lose its election, and take longer than the stall.
    failed_transfers: u32,
    /// The entry whose values could not be read, and the time of the next attempt.
    failed: Option<(Index, u64)>,
    /// The time from which an append may be rejected again while there is no memory for entries.
    reject_at: u64,
}

impl Replica {
    /// Returns whether committed entries wait for values to be read or written.
    pub fn is_apply_paused(&self) -> bool {
        !self.committed.is_empty() && self.waits_for_values()
    }

    /// Returns whether the next entry, or its next slice, must wait.
    pub(super) fn waits_for_values(&self) -> bool {
        let state = &self.context.state;
        if state.is_applying() {
            return state.store().is_waiting();
        }
        // A full disk refuses puts, and needs deletes and compactions to recover.
        self.checkpoints.unwritten.is_exceeded(state)
            && self.space.disk.level() < DiskLevel::Full
            && !self.checkpoint_lacks_space()
    }

    /// Returns whether entries would wait for a checkpoint that has failed, and no voter can serve instead.
    pub(super) fn checkpoint_lacks_space(&self) -> bool {
        let node = &self.context.node;
        self.checkpoints.lacks_space(&self.context, || {
            node.is_alone()
                || self.health.all_peers_have(node.membership(), Impairment::CheckpointsFail)
        })
    }

    /// Returns whether an append must be dropped, because entries stay in memory until they are applied.
    /// The leader sends them again after a rejection, so most appends that would cause one are dropped
    /// too. The others let it notice that this member needs a checkpoint.
    pub(super) fn has_no_memory_for(&mut self, message: &Message) -> bool {
        let Body::Append { prev, entries, .. } = &message.body else { return false };
        if !self.is_apply_paused() {
            return false;
        }
        let (status, context) = (self.context.node.status(), &self.context);
        if status.pinned_bytes <= context.limits.admitted_bytes_max {
            return false;
        }
        let is_beyond_log = prev.index > status.last.index;
        if entries.is_empty() && is_beyond_log && self.value_wait.reject_at <= context.now {
            self.value_wait.reject_at = context.after_elections(REJECTION_ELECTIONS);
            return false;
        }
        !entries.is_empty() || is_beyond_log
    }

    /// Runs after each round.
    pub(super) fn tend_values(&mut self, outbox: &mut Outbox) {
        let (next, now) = (self.context.state.applied().index.next(), self.context.now);
        let store = self.context.state.store_mut();
        if self.value_wait.failed.is_none_or(|(entry, retry_at)| entry != next || retry_at <= now)
            && let Some(entry) = self.committed.front()
            && let Some(request) = store.take_request()
        {
            outbox.values = Some((next, request.with_orders(orders_of(&entry.payload))));
        }
        if store.adopt_moved(ADOPTED_BLOCKS_MAX) {
            self.context.has_news = true;
        }
        if let Some(bytes) = self.space.limits.cache_bytes {
            let kept = bytes / UNWRITTEN_PART_MIN;
            let for_values =
                bytes.saturating_sub(store.memory()).min(self.memory_for_values.max(kept));
            // Without peers, only memory can replace a value that the disk has corrupted.
            store.as_view().cache().bound_history(!self.context.node.is_alone());
            store.as_view().cache().resize(for_values);
            self.checkpoints.unwritten.bytes_max = for_values.max(kept);
        }
    }

    pub(super) fn on_values_read(&mut self, entry: Index, values: Option<Box<CommandValues>>) {
        // A checkpoint may have replaced the store that asked.
        if entry == self.context.state.applied().index.next() {
            self.value_wait.failed =
                values.is_none().then(|| (entry, self.context.after_elections(1)));
            self.context.state.store_mut().supply(values.map(|values| *values));
        }
    }

    pub(super) fn tick_values(&mut self, outbox: &mut Outbox) {
        let cache = self.context.state.store().as_view().cache();
        if cache.take_released_file() {
            outbox.checkpoints.push(CheckpointWork::Tidy);
        }
        // The files that are arriving replace all others, which may be gone already.
        if !self.checkpoints.receiving.is_needed(&self.context) {
            cache.take_corruption().for_each(|it| self.checkpoints.on_damage(&self.context, it));
            self.checkpoints.record_changed_losses(&self.context);
        }
        self.give_way_if_stalled();
        if self.health.peers_with(Impairment::EntryBlocked).next().is_some() {
            self.checkpoints.request_after(RESCUE_ELECTIONS, &self.context);
        }
    }

    /// Fetches a checkpoint that a peer has just written, if this member cannot apply its way there.
    pub(super) fn skip_unreadable(&mut self, checkpoint: (NodeId, Index), outbox: &mut Outbox) {
        if self.is_entry_blocked() && checkpoint.1 > self.context.node.status().applied {
            let members = self.context.known_members();
            self.checkpoints.receiving.on_offer(&self.context, checkpoint, members, outbox);
        }
    }

    pub(super) fn is_entry_blocked(&self) -> bool {
        let next = self.context.state.applied().index.next();
        self.value_wait.failed.is_some_and(|(entry, _)| entry == next)
    }

    /// Transfers leadership to a member that has applied more, because the clients of all would wait.
    fn give_way_if_stalled(&mut self) {
        if self.context.node.status().leader.is_some_and(|id| id != self.context.id) {
            self.value_wait.failed_transfers = 0;
        }
        let wait = TRANSFER_ELECTIONS << self.value_wait.failed_transfers;
        let (applied, due) =
            (self.context.state.applied().index, self.context.after_elections(wait));
        let stalled = self.value_wait.stalled.filter(|(since, _)| *since == applied);
        self.value_wait.stalled = self.is_apply_paused().then(|| stalled.unwrap_or((applied, due)));
        if self.value_wait.stalled.is_some_and(|(_, at)| at <= self.context.now)
            && let Some(to) =
                self.health.fit_to_lead(&self.context).into_keys().find(|id| {
                    self.context.node.keeps_up(*id) && self.health.reached_by(*id) > applied
                })
        {
            self.value_wait.stalled = None;
            self.value_wait.failed_transfers =
                TRANSFER_DOUBLINGS_MAX.min(self.value_wait.failed_transfers + 1);
            let _ = self.context.node.transfer(Some(to));
        }
    }
}

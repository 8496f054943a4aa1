//! Routes a member's inputs to the parts of checkpointing, and their decisions to the outbox.

use crate::checkpoint::chunk::ChunkId;
use crate::checkpoint::digests::{Agreement, StateDigest, StateDigests};
use crate::checkpoint::log_growth::LogGrowth;
use crate::checkpoint::receiving::Receiving;
use crate::checkpoint::reclaiming::{Attempt, Reclaiming};
use crate::checkpoint::repair::Repair;
use crate::checkpoint::retention::Retention;
use crate::checkpoint::store_sizes::StoreSizes;
use crate::checkpoint::unwritten::Unwritten;
use crate::checkpoint::work::{CheckpointEvent, CheckpointWork, Misfit, RestoredState, Written};
use crate::checkpoint::writing::Writing;
use crate::context::Context;
use crate::disk::release::Release;
use crate::disk::storage::BytesOnDisk;
use crate::outbox::Outbox;
use crate::peer::message::PeerMessage;
use crate::reply::{AlarmKind, Reply};
use crate::space::disk::{DiskLevel, DiskPressure};
use crate::state::entry::Proposal;
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use raft::{Entry, Fetch, FetchFor, Index, NodeId, Position};

/// Election timeouts until a failed repair is retried.
const REPAIR_RETRY_ELECTIONS: u64 = 10;

/// Election timeouts for which files and entries are kept after a peer's last request.
const HOLD_ELECTIONS: u64 = 2;
/// How many of the longest election timeouts a full disk keeps a little log for a peer.
const FULL_HOLD_ELECTIONS: u64 = 20;

/// Election timeouts until a checkpoint for which the disk is too small is requested again.
const MISFIT_RETRY_ELECTIONS: u64 = 2;

/// The node thread's side of a member's checkpoints.
#[derive(Debug)]
pub(crate) struct Checkpoints {
    writing: Writing,
    repair: Repair,
    retention: Retention,
    /// Whether the log is kept for the backup archive.
    is_archived: bool,
    pub(crate) receiving: Receiving,
    pub(crate) reclaiming: Reclaiming,
    digests: StateDigests,
    sizes: StoreSizes,
    pub(crate) unwritten: Unwritten,
    /// The tick at which a checkpoint was last due.
    due_at: u64,
    /// Whether the leader should request a checkpoint although the log has not grown.
    is_wanted: bool,
    /// Whether this member has started with too many data files, and no checkpoint has merged any.
    is_fragmented: bool,
    /// The error of the last checkpoint, if it has failed.
    pub(crate) failure: Option<std::io::ErrorKind>,
    /// Whether the last checkpoint has left sparse files to the next one.
    could_free_more: bool,
    /// Whether the files of released segments are removed after the next checkpoint.
    frees_spares: bool,
    /// A cut of the log that waits for peers, and the tick until which it does.
    pending_cut: Option<(Index, u64)>,
    /// The growth of the log since a checkpoint was last due or requested.
    log_growth: LogGrowth,
    /// The last `TakeCheckpoint` entry that this member proposed.
    requested: Position,
    /// Uncompressed bytes of all data files of the last written checkpoint; 0 after a start.
    bytes: u64,
}

impl Checkpoints {
    /// Creates the checkpoints of a member that starts with the state after this entry.
    pub(crate) fn new(applied: Index, on_disk: BytesOnDisk, is_archived: bool) -> Checkpoints {
        Checkpoints {
            writing: Writing::default(),
            repair: Repair::default(),
            retention: Retention::new(applied),
            is_archived,
            receiving: Receiving::new(),
            digests: StateDigests::default(),
            reclaiming: Reclaiming::default(),
            sizes: StoreSizes::new(on_disk.data_files, on_disk.log_after_checkpoint),
            unwritten: Unwritten::default(),
            due_at: 0,
            is_wanted: false,
            is_fragmented: on_disk.is_fragmented,
            failure: None,
            could_free_more: false,
            frees_spares: false,
            pending_cut: None,
            log_growth: LogGrowth::after_start(on_disk.log_after_checkpoint),
            requested: Position::ORIGIN,
            bytes: 0,
        }
    }

    /// Notes a write of the log.
    pub(crate) fn note_write(&mut self, entries: &[Entry]) {
        let bytes = entries.iter().map(Entry::bytes).sum();
        self.sizes.note_write(bytes as u64);
        let padded = self.log_growth.note(bytes) as u64;
        self.reclaiming.note_write(padded);
        self.retention.note_write(padded);
    }

    /// Notes bytes that an entry has added to the store beyond its own: kept values, or deleted keys.
    pub(crate) fn note_added(&mut self, bytes: u64) {
        self.sizes.note_write(bytes);
    }

    /// Returns whether the disk counts as full, because entries would wait for a checkpoint that has
    /// failed. After any other error than a lack of space, a peer may serve without this member.
    pub(crate) fn lacks_space(
        &self,
        context: &Context,
        has_no_substitute: impl Fn() -> bool,
    ) -> bool {
        self.failure.is_some_and(|kind| wal::is_full(&kind.into()) || has_no_substitute())
            && self.unwritten.is_exceeded(&context.state)
    }

    /// Returns an upper bound of the disk space that the next checkpoint needs, in bytes.
    pub(crate) fn next_bytes(&self, store_bytes: u64) -> u64 {
        self.sizes.next_bytes(store_bytes, !self.writing.is_idle())
    }

    /// Returns the same, and includes all of a checkpoint that is being written.
    pub(crate) fn unwritten_bytes(&self, store_bytes: u64) -> u64 {
        self.sizes.next_bytes(store_bytes, false)
    }

    /// Has this leader request a checkpoint, if none was due for this many election timeouts.
    pub(crate) fn request_after(&mut self, elections: u64, context: &Context) {
        let pause = elections * context.limits.election_ticks_max;
        self.is_wanted |= self.writing.is_idle() && context.now >= self.due_at + pause;
    }

    /// Returns how each voter's newest digest compares with the others', and after which entry.
    pub(crate) fn agreements(&self, context: &Context) -> Vec<(NodeId, Index, Agreement)> {
        let voters: Vec<NodeId> = context.node.membership().voters().collect();
        let expected: Vec<NodeId> =
            voters.iter().copied().filter(|id| context.node.hears(*id)).collect();
        let of_voter = |id: &NodeId| {
            let (checkpoint, agreement) = self.digests.agreement(*id, &expected, voters.len())?;
            // This member may have missed newer digests.
            (checkpoint >= context.state.schedule().kept_from())
                .then_some((*id, checkpoint, agreement))
        };
        voters.iter().filter_map(of_voter).collect()
    }

    /// Freezes the state if a checkpoint is due after the entry that was just applied.
    pub(crate) fn freeze_if_due(&mut self, context: &mut Context) {
        if let Some(state) = context.state.freeze(context.limits.checkpoint_bytes, &context.node) {
            self.writing.push(state);
            self.unwritten.note_frozen(&context.state);
            let (store_bytes, interval) =
                (context.state.store_bytes(), context.limits.checkpoint_bytes);
            // A busy log would need the files again at once.
            self.frees_spares =
                self.sizes.has_shrunk(store_bytes, interval) && self.log_growth.is_idle(interval);
            self.sizes.note_frozen(store_bytes, false);
            self.is_fragmented &= context.state.feature_level() < FeatureLevel::MERGED_FILES;
            (self.log_growth, self.due_at, self.is_wanted) =
                (LogGrowth::default(), context.now, false);
        }
    }

    /// Proposes a `TakeCheckpoint` entry if this member leads and the log needs a checkpoint.
    pub(crate) fn propose_if_needed(&mut self, context: &mut Context) {
        // A leader that has applied an entry of its own term has applied all earlier requests.
        if self.needs_request(context) && context.leads(context.state.applied().term) {
            let request = Proposal::encoded(RequestKind::TakeCheckpoint, &[]);
            let entry = request.encode(context.proposals.next_origin());
            if context.node.propose(vec![entry]).is_ok() {
                self.requested = context.node.status().last;
            }
        }
    }

    /// Returns whether a checkpoint is wanted or the log has grown enough, in entries or in padding,
    /// and no request is in flight. Below feature level 7 each member counts the entries itself.
    fn needs_request(&self, context: &Context) -> bool {
        let (state, bytes) = (&context.state, context.limits.checkpoint_bytes);
        let level = state.feature_level();
        let has_entries = level >= FeatureLevel::ONLY_REQUESTED_CHECKPOINTS
            && state.schedule().has_reached(bytes);
        (self.is_wanted
            || has_entries
            || self.is_fragmented && level >= FeatureLevel::MERGED_FILES
            || self.unwritten.wants_checkpoint(state)
            || self.log_growth.wants_checkpoint(bytes, self.bytes))
            && level >= FeatureLevel::REQUESTED_CHECKPOINTS
            && self.requested <= state.applied()
    }

    /// Gives the checkpoint thread its next write, at the end of a round. A repair comes first,
    /// unless it waits for the archive.
    pub(crate) fn dispatch(
        &mut self,
        context: &mut Context,
        disk: &DiskPressure,
        uploaded: Option<Index>,
        outbox: &mut Outbox,
    ) {
        let raft::Status { durable, last, applied, .. } = context.status();
        if self.is_archived {
            let has_space = disk.level() == DiskLevel::Ample;
            self.retention.archived = has_space.then_some(context.state.cluster().archived);
        }
        if self.repair.end_segment(last.index) {
            // The disk thread handles this after all writes so far, including this round's.
            outbox.release(Release { ends_segment: true, ..Release::default() });
        }
        if self.repair.is_due(context.now, applied, last.index, self.writing.has_queued())
            && self.writing.is_idle()
            && applied <= durable
            && !self.waits_for_archive(context, uploaded)
        {
            self.writing.begin();
            let (damage, files) =
                self.repair.attempt(context.after_elections(REPAIR_RETRY_ELECTIONS));
            let state = context.state.freeze_now(&context.node);
            outbox.checkpoints.push(CheckpointWork::Repair(state, damage, files));
            return;
        }
        let is_idle = self.writing.is_idle() && !self.writing.has_queued();
        if is_idle && self.unwritten.begins_own_checkpoint(context, self.failure.is_some()) {
            self.writing.push(context.state.freeze_now(&context.node));
            self.sizes.note_frozen(context.state.store_bytes(), false);
        }
        if let Some(state) = self.writing.begin_next(durable) {
            let pinned = self.retention.pinned(context.now);
            outbox.checkpoints.push(CheckpointWork::Write(state, pinned));
        }
        self.resume_cut(context, outbox);
        self.reclaim(context, disk, outbox);
        // An idle member writes no further checkpoint, which would release the files too.
        if self.writing.is_idle() && self.retention.has_needless_pin(context.now) {
            outbox.checkpoints.push(CheckpointWork::Unpin(self.retention.pinned(context.now)));
        }
        let is_urgent = self.repair.is_waiting()
            || self.writing.has_queued()
            || self.unwritten.is_urgent(&context.state)
            || self.reclaiming.is_waiting()
            || self.reclaiming.is_running();
        if is_urgent && self.writing.hurry() {
            outbox.checkpoints.push(CheckpointWork::Hurry);
        }
    }

    /// Begins to free disk space, if that is due. What needs no new checkpoint is freed first.
    fn reclaim(&mut self, context: &mut Context, disk: &DiskPressure, outbox: &mut Outbox) {
        if disk.level() == DiskLevel::Ample
            && self.reclaiming.requests() == 0
            && !self.reclaiming.is_waiting()
        {
            return;
        }
        let raft::Status { durable, applied, .. } = context.status();
        let store_bytes = context.state.store_bytes();
        let swept = (!context.state.is_sweeping()).then_some(store_bytes);
        // The files that are arriving replace everything.
        let is_obsolete = self.receiving.is_needed(context);
        let elections = if self.retention.is_held(context.now) { FULL_HOLD_ELECTIONS } else { 0 };
        let peer_ticks = context.after_elections(elections) - context.now;
        if self.reclaiming.becomes_due(disk, (context.now, peer_ticks), (applied, swept))
            && disk.level() >= DiskLevel::Low
        {
            self.trim_log(context, outbox);
            outbox.checkpoints.extend((!is_obsolete).then_some(CheckpointWork::Trim));
        }
        let is_ready = self.writing.is_idle() && !self.writing.has_queued() && applied <= durable;
        if !self.reclaiming.is_waiting() || !is_ready {
            return;
        }
        self.reclaiming.begin(Attempt {
            applied,
            store_bytes,
            retry_at: context.after_elections(1),
        });
        if is_obsolete || context.state.feature_level() < FeatureLevel::CHECKPOINTS {
            return self.end_reclaiming(context, Reply::Defragmented, outbox);
        }
        self.writing.begin();
        self.sizes.note_frozen(store_bytes, true);
        let (state, pinned) =
            (context.state.freeze_now(&context.node), self.retention.pinned(context.now));
        // A pin at the applied index counts too: it keeps the files that this checkpoint rewrites.
        pinned.iter().for_each(|index| self.reclaiming.note_kept(index.prev()));
        outbox.checkpoints.push(CheckpointWork::Reclaim(state, pinned));
    }

    /// Cuts the log up to the newest checkpoint, even for peers that are catching up.
    fn trim_log(&mut self, context: &mut Context, outbox: &mut Outbox) {
        self.retention.release_all();
        self.cut_soon(context, self.retention.newest().unwrap_or_default(), outbox);
    }

    /// Cuts the log up to a recent entry, and frees its spare files. A leader waits up to an election
    /// timeout for peers that lack the entry, because they would need a whole checkpoint.
    fn cut_soon(&mut self, context: &mut Context, index: Index, outbox: &mut Outbox) {
        let held = context.node.held_by_live_peers().map_or(index, |held| held.min(index));
        cut_log(context, held, outbox);
        outbox.release(Release { frees_spares: true, ..Release::default() });
        if held < index {
            let (pending, deadline) =
                self.pending_cut.unwrap_or((index, context.after_elections(1)));
            self.pending_cut = Some((pending.max(index), deadline));
        }
    }

    /// Carries out the pending cut, if the peers have the entries or the time is up.
    fn resume_cut(&mut self, context: &mut Context, outbox: &mut Outbox) {
        let is_due = |(index, deadline): &mut (Index, u64)| {
            *deadline <= context.now
                || context.node.held_by_live_peers().is_none_or(|held| held >= *index)
        };
        if let Some((index, _)) = self.pending_cut.take_if(is_due) {
            cut_log(context, index, outbox);
            outbox.release(Release { frees_spares: true, ..Release::default() });
        }
    }

    /// Cuts the log after the checkpoint that was written to free space.
    fn on_reclaimed(&mut self, context: &mut Context, written: &Written, outbox: &mut Outbox) {
        self.end_write(context, written);
        let removable = self.retention.removable(written.at.index, context.now);
        self.reclaiming.note_kept(removable);
        self.cut_soon(context, removable, outbox);
        if written.can_free_more {
            self.reclaiming.repeat();
        } else {
            self.end_reclaiming(context, Reply::Defragmented, outbox);
        }
    }

    fn end_reclaiming(&mut self, context: &mut Context, reply: Reply, outbox: &mut Outbox) {
        for request in self.reclaiming.end(reply != Reply::Defragmented) {
            context.reply(outbox, request, reply.clone());
        }
    }

    /// Starts to rewrite the disk from memory, because a file is corrupt.
    pub(crate) fn on_damage(&mut self, context: &Context, damage: String) {
        if context.state.applied().index > Index(0) {
            self.repair.report(damage, context.after_elections(1));
        }
    }

    /// Starts a repair if a value went missing, or a lost one was found or compacted.
    pub(crate) fn record_changed_losses(&mut self, context: &Context) {
        let cache = context.state.store().as_view().cache();
        self.repair.begin_if(context.after_elections(1), || cache.take_changed_losses());
    }

    /// Returns whether a repair waits, because it would discard entries that the archive lacks.
    /// `uploaded` is the archive's last entry, while this member would upload more.
    pub(crate) fn waits_for_archive(&self, context: &Context, uploaded: Option<Index>) -> bool {
        self.is_archived
            && uploaded.is_some_and(|it| self.repair.waits_for_archive(context.now, it))
    }

    /// Handles a result of the checkpoint thread. Returns a received state, which the caller
    /// installs.
    pub(crate) fn on_event(
        &mut self,
        context: &mut Context,
        event: CheckpointEvent,
        outbox: &mut Outbox,
    ) -> Option<RestoredState> {
        self.unwritten.on_event(context, &event);
        self.note_failure(&event);
        if let CheckpointEvent::Written(written, _) = &event {
            outbox.release(Release { saved: written.at.index, ..Release::default() });
        }
        match event {
            CheckpointEvent::Written(Written { at, repairs: true, .. }, _) => {
                self.on_repaired(context, at.index, outbox);
            }
            CheckpointEvent::Written(written, _) if self.reclaiming.is_running() => {
                self.on_reclaimed(context, &written, outbox);
            }
            CheckpointEvent::Written(written, digest) => {
                self.on_written(context, &written, digest, outbox);
            }
            CheckpointEvent::Wants { chunk, is_damaged, ahead } => {
                self.receiving.on_wanted(context, (chunk, &ahead), is_damaged, outbox);
            }
            CheckpointEvent::Received(restored) => {
                self.receiving.end(context.now);
                self.digests.retain(|id| id != context.id);
                return Some(*restored);
            }
            // The driver exits if this member was outvoted.
            CheckpointEvent::Diverged(_) => {}
            CheckpointEvent::Damaged(damage) => {
                self.writing.end();
                self.on_damage(context, damage);
                // The repair frees the same space.
                self.end_reclaiming(context, Reply::Defragmented, outbox);
            }
            CheckpointEvent::Misfit(misfit) => self.on_misfit(context, misfit, outbox),
            CheckpointEvent::GivenUp | CheckpointEvent::Failed(_) => {
                // The event does not say whether a write or a transfer failed. The leader repeats
                // its offer, but the cause, such as a full disk, may last a while.
                if !self.writing.is_idle() {
                    self.sizes.note_failed();
                }
                self.writing.end();
                self.receiving.end(context.after_elections(1));
                if !(self.failure.is_some_and(|it| wal::is_full(&it.into()))
                    && self.reclaiming.retry())
                {
                    self.end_reclaiming(context, Reply::Alarmed(AlarmKind::NoSpace), outbox);
                }
            }
        }
        None
    }

    /// Frees what the log and the reserve can give to a peer's checkpoint, and retries later.
    fn on_misfit(&mut self, context: &mut Context, misfit: Misfit, outbox: &mut Outbox) {
        let elections = if misfit == Misfit::DiskBeforeCut { 1 } else { MISFIT_RETRY_ELECTIONS };
        self.receiving.end(context.after_elections(elections));
        self.trim_log(context, outbox);
        outbox.release(Release { saved: context.status().last.index, ..Release::default() });
    }

    fn note_failure(&mut self, event: &CheckpointEvent) {
        match event {
            CheckpointEvent::Failed(kind) if !self.writing.is_idle() => self.failure = Some(*kind),
            // A write is given up if the disk has that state already.
            CheckpointEvent::Written(..)
            | CheckpointEvent::Received(_)
            | CheckpointEvent::GivenUp => self.failure = None,
            _ => {}
        }
    }

    fn on_repaired(&mut self, context: &mut Context, at: Index, outbox: &mut Outbox) {
        self.writing.end();
        self.note_checkpoint(context, at);
        // The intact part of the log stays for the archive, which may lack its last entries.
        let suspected = self.repair.suspected_end().unwrap_or_default().min(at);
        // So it does for lost values, because their entries may have been unreadable only for a while.
        let own = if context.state.store().as_view().cache().has_lost() { suspected } else { at };
        let removable = self.retention.removable(own, context.now).max(suspected);
        if let Some(later) = self.repair.on_written(at, context.node.status().last.index) {
            self.on_damage(context, later);
        }
        cut_log(context, removable, outbox);
    }

    /// Notes that the received checkpoint has replaced this member's state.
    pub(crate) fn on_installed(&mut self, context: &Context) {
        self.writing.clear();
        self.unwritten = Unwritten::default();
        self.pending_cut = None;
        self.sizes.note_frozen(context.state.store_bytes(), false);
        self.sizes.note_written();
        self.note_checkpoint(context, context.state.applied().index);
        // The leader needs a moment to see that it can send entries again.
        self.receiving.pause(context.after_elections(1));
    }

    /// Compares the states that the voters had after the same entry.
    pub(crate) fn on_digest(
        &mut self,
        context: &Context,
        from: NodeId,
        digest: StateDigest,
        outbox: &mut Outbox,
    ) {
        // A learner copied its state from a voter, which would count twice.
        let counts = |id| id == context.id || context.node.membership().is_voter(id);
        if !counts(from) {
            return;
        }
        let voters = context.node.membership().voters().count();
        self.digests.retain(counts);
        self.digests.note_voters(counts);
        let found = self.digests.note(context.id, voters, from, digest);
        outbox.checkpoints.extend(found.map(CheckpointWork::Judge));
    }

    /// Repeats the offers of a checkpoint, and retries a chunk that timed out.
    pub(crate) fn tick(&mut self, context: &mut Context, outbox: &mut Outbox) {
        if context.now.is_multiple_of(context.limits.election_ticks_max / 4 + 1) {
            self.offer(context, outbox);
        }
        self.receiving.tick(context, outbox);
        let store_bytes = context.state.store_bytes();
        self.sizes.note_store(store_bytes);
        self.reclaiming.note_store(store_bytes);
        if !context.state.is_sweeping()
            && self.sizes.has_shrunk(store_bytes, context.limits.checkpoint_bytes)
        {
            self.request_after(1, context);
        }
    }

    /// Offers the newest checkpoint to the peers that need one.
    pub(crate) fn offer(&mut self, context: &Context, outbox: &mut Outbox) {
        let Some(newest) = self.retention.newest() else { return };
        let until = context.after_elections(HOLD_ELECTIONS);
        for peer in context.node.peers_without_base() {
            // Other members may send all of the files, but the entries must come from here.
            self.retention.extend_hold(peer, newest, context.now, until);
            outbox.peers.push((peer, PeerMessage::Offer(newest)));
        }
    }

    /// Keeps the log for a peer that is sent entries from the disk. Otherwise it could need one
    /// checkpoint after another.
    pub(crate) fn on_fetched(&mut self, context: &Context, fetch: Fetch) {
        if let FetchFor::Peer(peer) = fetch.purpose {
            self.retention.hold(peer, fetch.from.prev(), context.after_elections(HOLD_ELECTIONS));
        }
    }

    /// Has a chunk read for a peer, and keeps its checkpoint.
    pub(crate) fn on_chunk_request(
        &mut self,
        context: &Context,
        from: NodeId,
        chunk: ChunkId,
        outbox: &mut Outbox,
    ) {
        self.retention.hold(from, chunk.checkpoint, context.after_elections(HOLD_ELECTIONS));
        outbox.chunks.push((from, chunk));
    }

    /// Cuts the log after an ordinary checkpoint, and sends its digest to the other members.
    fn on_written(
        &mut self,
        context: &mut Context,
        written: &Written,
        digest: StateDigest,
        outbox: &mut Outbox,
    ) {
        self.end_write(context, written);
        // This member may have to restart from its older checkpoint.
        let own = context.state.schedule().kept_from().min(written.oldest.index);
        let removable = self.retention.removable(own, context.now);
        cut_log(context, removable, outbox);
        if std::mem::take(&mut self.frees_spares) {
            outbox.release(Release { frees_spares: true, ..Release::default() });
        }
        // After the last rewrite, the older checkpoint still has the sparse files.
        let has_freed = std::mem::replace(&mut self.could_free_more, written.can_free_more);
        if (written.can_free_more || has_freed)
            && context.state.feature_level() >= FeatureLevel::LONG_VALUES
        {
            self.request_after(0, context);
        }
        // No other member has a digest to compare with it.
        if self.unwritten.is_own(written.at.index) {
            return;
        }
        // A release without checkpoints does not know the message.
        if context.state.feature_level() >= FeatureLevel::CHECKPOINTS {
            let members = context.state.members();
            let peers = members.iter().map(|member| member.id).filter(|id| *id != context.id);
            outbox.peers.extend(peers.map(|peer| (peer, PeerMessage::StateDigest(digest.clone()))));
        }
        self.on_digest(context, context.id, digest, outbox);
    }

    fn end_write(&mut self, context: &Context, written: &Written) {
        self.bytes = written.plain_bytes;
        self.writing.end();
        if !self.writing.has_queued() {
            self.sizes.note_written();
        }
        self.note_checkpoint(context, written.at.index);
    }

    fn note_checkpoint(&mut self, context: &Context, index: Index) {
        self.retention.note_checkpoint(index, self.bytes, context.limits.checkpoint_bytes);
    }

    /// Checks the rules that hold after [`Checkpoints::dispatch`].
    pub(crate) fn assert_invariants(&self, context: &Context) {
        let raft::Status { applied, durable, .. } = context.status();
        self.writing.assert_invariants(applied, durable);
        self.repair.assert_invariants();
        self.reclaiming.assert_invariants();
        self.retention.assert_invariants();
        let newest = self.retention.newest().unwrap_or_default();
        assert!(newest <= applied, "a checkpoint holds only applied entries");
        assert!(
            self.pending_cut.is_none_or(|(index, _)| index <= newest),
            "the log is cut only up to a checkpoint"
        );
    }
}

/// Removes the log up to this entry, in memory and on disk, if all members can receive checkpoints.
fn cut_log(context: &mut Context, index: Index, outbox: &mut Outbox) {
    if context.state.feature_level() >= FeatureLevel::CHECKPOINTS {
        let up_to = context.node.purge(index).position.index;
        outbox.release(Release { up_to, ..Release::default() });
    }
}

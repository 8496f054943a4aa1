//! Checkpoints of a member: when the log is cut, and who gets a checkpoint instead of entries.

use super::Replica;
use crate::checkpoint::catch_up::CatchUp;
use crate::checkpoint::chunk::{Chunk, ChunkId};
use crate::checkpoint::digests::{StateDigest, StateDigests};
use crate::checkpoint::log_growth::LogGrowth;
use crate::checkpoint::work::{CheckpointEvent, CheckpointWork, RestoredState, Written};
use crate::disk::release::Release;
use crate::outbox::Outbox;
use crate::peer::message::PeerMessage;
use crate::reply::Reply;
use crate::state::entry::{Proposal, RequestKind};
use crate::state::feature_level::FeatureLevel;
use crate::state::frozen::FrozenState;
use raft::{Fetch, FetchFor, Index, NodeId};
use std::collections::{BTreeMap, VecDeque};

/// While a peer receives a checkpoint its data files are kept, and the log from there on, if it was the newest no more
/// than so many checkpoints ago. A peer that is slower is offered a later checkpoint, of which it has most files by then.
const KEPT_FOR_RECEIVERS: usize = 16;
/// Files and log are kept beyond that until the log is this part of a checkpoint. A peer reads all of a checkpoint, however little it
/// lacked, so with a fixed bound it would never catch up on much data. It reads several times as fast as clients write.
const KEPT_PART_OF_CHECKPOINT: usize = 4;

/// States that wait while a checkpoint is written. Each keeps memory from being freed, and writes wait for no checkpoint: so
/// beyond these one is skipped.
const WAITING_MAX: usize = 4;

/// Election timeouts until a repair that failed is tried again.
const REPAIR_RETRY_ELECTIONS: u64 = 10;

/// The state of a member's checkpoints.
#[derive(Debug, Default)]
pub(super) struct Checkpoints {
    /// States that are to be written, oldest first, each once the log on disk reaches as far.
    frozen: VecDeque<FrozenState>,
    /// The repair of a disk on which something is damaged, until it is done.
    repair: Option<Repair>,
    /// The growth of the log since a checkpoint was last due or asked for.
    pub(super) log_growth: LogGrowth,
    /// Bytes of all data files of the checkpoint that was written last; 0 after a start.
    bytes: u64,
    /// A checkpoint is being written.
    is_writing: bool,
    /// The writer of that was told that the next one waits, or a repair.
    is_hurried: bool,
    /// The last entries that the newest checkpoints have applied, oldest first.
    recent: VecDeque<Index>,
    /// Peers that catch up, with the entry after which they need the log, and until when they are waited for.
    receivers: BTreeMap<NodeId, (Index, u64)>,
    pub(super) catch_up: CatchUp,
    digests: StateDigests,
    /// The last offer that was taken, and since when this member has waited for a checkpoint.
    offer: (Index, u64),
    /// The last applied entry when that wait began.
    waits_after: Index,
    /// When offers are taken again: after a checkpoint was given up, or was installed. Then the leader needs a moment
    /// to see that entries help from there on.
    offers_from: u64,
}

/// A repair of a disk with damage.
#[derive(Debug)]
struct Repair {
    /// The damage, and where it is, in one line.
    damage: String,
    /// The last entry of the segment that was written when the damage was found, once that ends. A checkpoint at
    /// this entry or a later one does without all segments of then.
    last: Option<Index>,
    /// Not before: a try that failed, on a full disk perhaps, is not repeated at once.
    from: u64,
    /// From then on a checkpoint is written though it comes too early to end the repair: `last` may not be committed before a
    /// peer has got what is damaged.
    waits_until: u64,
    /// The entry after which such a checkpoint was written. It is not written twice.
    written: Option<Index>,
}

impl Checkpoints {
    /// The checkpoints of a member that starts with the state after this entry.
    pub(super) fn new(applied: Index) -> Checkpoints {
        let recent = (applied > Index(0)).then_some(applied);
        Checkpoints { recent: recent.into_iter().collect(), ..Checkpoints::default() }
    }

    /// Notes a checkpoint that is on disk. One is due after so many bytes of entries.
    fn note(&mut self, index: Index, interval_bytes: usize) {
        if self.recent.back() >= Some(&index) {
            return;
        }
        self.recent.push_back(index);
        let log_bytes = self.bytes as usize / KEPT_PART_OF_CHECKPOINT;
        let kept = KEPT_FOR_RECEIVERS.max(log_bytes / interval_bytes.max(1));
        self.recent.drain(..self.recent.len().saturating_sub(kept));
    }
}

impl Replica {
    /// Freezes the state for a checkpoint, if one is due after the entry that was just applied.
    pub(super) fn freeze(&mut self) {
        if let Some(state) = self.state.freeze(self.limits.checkpoint_bytes, &self.node) {
            self.checkpoints.frozen.truncate(WAITING_MAX - 1);
            self.checkpoints.frozen.push_back(state);
            self.checkpoints.log_growth = LogGrowth::default();
        }
    }

    /// Asks all members for a checkpoint if this one leads and its log takes much more room than its entries have bytes:
    /// with few clients each entry has a block of its own. What the log takes is no function of its entries, so
    /// somebody has to say it in the log.
    pub(super) fn ask_for_checkpoint(&mut self) {
        let applied = self.state.applied();
        let Checkpoints { log_growth, bytes, .. } = &self.checkpoints;
        if log_growth.wants_checkpoint(self.limits.checkpoint_bytes, *bytes)
            && self.state.feature_level() >= FeatureLevel::REQUESTED_CHECKPOINTS
            && self.leads(applied.term)
        {
            let request = Proposal::encoded(RequestKind::TakeCheckpoint, &[]);
            let entry = request.encode(self.proposals.next_origin());
            if self.node.propose(vec![entry]).is_ok() {
                self.checkpoints.log_growth = LogGrowth::default();
            }
        }
    }

    /// Hands out the state that is to be written. One that outlives the process must hold nothing that the log
    /// on the same disk may lose.
    pub(super) fn write_checkpoint(&mut self, outbox: &mut Outbox) {
        let raft::Status { durable, last: end, .. } = self.node.status();
        let Checkpoints { frozen, is_writing, is_hurried, repair, receivers, recent, .. } =
            &mut self.checkpoints;
        let applied = self.state.applied().index;
        if let Some(repair) = repair
            && repair.last.is_none()
        {
            // The disk has this request behind all that was written up to now, also in this round.
            repair.last = Some(end.index);
            outbox.release(Release { up_to: Index(0), ends_segment: true });
        }
        if let Some(Repair { damage, last: Some(last), from, waits_until, written }) = repair
            && !*is_writing
            && *from <= self.now
            && applied <= durable
            && ((*last).min(end.index) <= applied && frozen.is_empty()
                || *waits_until <= self.now && *written != Some(applied))
        {
            (*is_writing, *is_hurried) = (true, false);
            *from = self.now + REPAIR_RETRY_ELECTIONS * self.limits.election_ticks_max;
            (*waits_until, *written) = (*from, None);
            let state = self.state.freeze_now(&self.node);
            outbox.checkpoints.push(CheckpointWork::Repair(state, damage.clone()));
            return;
        }
        if !*is_writing && frozen.front().is_some_and(|state| state.at().index <= durable) {
            (*is_writing, *is_hurried) = (true, false);
            let waited_for = receivers.values().filter(|(_, until)| *until > self.now);
            let pinned = waited_for.map(|(index, _)| *index).filter(|index| recent.contains(index));
            let write = |state| CheckpointWork::Write(state, pinned.collect());
            outbox.checkpoints.extend(frozen.pop_front().map(write));
        }
        // One that was begun may be the work that is under way.
        let repair_waits = repair.as_ref().is_some_and(|repair| repair.from == 0);
        if *is_writing
            && (repair_waits || !frozen.is_empty())
            && !std::mem::replace(is_hurried, true)
        {
            outbox.checkpoints.push(CheckpointWork::Hurry);
        }
    }

    /// Has everything on the disk written anew. All of it is in memory, too.
    pub(super) fn on_damage(&mut self, damage: String) {
        if self.state.applied().index > Index(0) {
            let waits_until = self.now + self.limits.election_ticks_max;
            // One that has written its checkpoint does not cover this damage.
            self.checkpoints.repair.take_if(|repair| repair.written.is_some());
            let repair = Repair { damage, last: None, from: 0, waits_until, written: None };
            self.checkpoints.repair.get_or_insert(repair);
        }
    }

    pub(super) fn on_checkpoints(&mut self, event: CheckpointEvent, outbox: &mut Outbox) {
        match event {
            CheckpointEvent::Written(Written { at, repairs: true, .. }, _) => {
                self.checkpoints.is_writing = false;
                self.checkpoints.note(at.index, self.limits.checkpoint_bytes);
                let end = self.node.status().last.index;
                let repair = self.checkpoints.repair.take();
                let goes_on =
                    |repair: &Repair| repair.last.is_some_and(|last| at.index < last.min(end));
                self.checkpoints.repair = repair.filter(goes_on).map(|it| Repair {
                    from: 0,
                    written: Some(at.index),
                    ..it
                });
                if self.state.feature_level() >= FeatureLevel::CHECKPOINTS {
                    self.give_up(at.index, outbox);
                }
            }
            CheckpointEvent::Written(Written { at, oldest, bytes_in_all, .. }, digest) => {
                self.checkpoints.bytes = bytes_in_all;
                self.checkpoints.is_writing = false;
                self.checkpoints.note(at.index, self.limits.checkpoint_bytes);
                self.purge(oldest.index, outbox);
                let members = self.state.members();
                // A release that writes no checkpoints does not know the message.
                let level = self.state.feature_level();
                let peers = members.iter().map(|member| member.id);
                let peers = peers.filter(|id| *id != self.id && level >= FeatureLevel::CHECKPOINTS);
                let message = PeerMessage::StateDigest(digest.clone());
                outbox.peers.extend(peers.map(|peer| (peer, message.clone())));
                self.on_state_digest(self.id, digest, outbox);
            }
            CheckpointEvent::Wants { chunk, is_damaged } => {
                let until = self.now + self.limits.election_ticks_max;
                if let Some(source) = self.checkpoints.catch_up.want(chunk, is_damaged, until) {
                    self.ask_for_chunk(source, chunk, outbox);
                }
            }
            CheckpointEvent::Received(restored) => self.install(*restored, outbox),
            // Its driver ends the process if it was outvoted.
            CheckpointEvent::Diverged(_) => {}
            CheckpointEvent::GivenUp => {
                // Whichever it was. If it was another member's, the leader offers one again; what made this one fail,
                // a full disk perhaps, may need a moment.
                self.checkpoints.is_writing = false;
                if self.checkpoints.catch_up.is_receiving() {
                    self.checkpoints.catch_up.end();
                    self.checkpoints.offers_from = self.now + self.limits.election_ticks_max;
                }
            }
        }
    }

    /// Compares the states that members had after the same entry.
    pub(super) fn on_state_digest(
        &mut self,
        from: NodeId,
        digest: StateDigest,
        outbox: &mut Outbox,
    ) {
        // A learner has its state from one of the others, who would count twice.
        let counts = |id| id == self.id || self.node.membership().is_voter(id);
        if !counts(from) {
            return;
        }
        let members = self.node.membership().voters().count();
        self.checkpoints.digests.retain(counts);
        let found = self.checkpoints.digests.note(self.id, members, from, digest);
        outbox.checkpoints.extend(found.map(CheckpointWork::Judge));
    }

    /// Gives up the beginning of the log that neither this member needs to start again from its `oldest`
    /// checkpoint, nor a peer that is a little behind.
    fn purge(&mut self, oldest: Index, outbox: &mut Outbox) {
        if self.state.feature_level() < FeatureLevel::CHECKPOINTS {
            return;
        }
        let now = self.now;
        let Checkpoints { recent, receivers, .. } = &mut self.checkpoints;
        receivers.retain(|_, (_, until)| *until > now);
        let received = receivers.values().map(|(index, _)| *index).min().unwrap_or(oldest);
        let index = self.state.schedule().kept_from().min(oldest).min(received.max(recent[0]));
        self.give_up(index, outbox);
    }

    /// Gives up the log up to this entry, in memory and on disk.
    fn give_up(&mut self, index: Index, outbox: &mut Outbox) {
        let up_to = self.node.purge(index).position.index;
        outbox.release(Release { up_to, ends_segment: false });
    }

    /// Lets time pass: offers checkpoints to peers that need one, and asks another source for a chunk that does
    /// not come.
    pub(super) fn tick_checkpoints(&mut self, outbox: &mut Outbox) {
        let applied = self.state.applied().index;
        if std::mem::replace(&mut self.checkpoints.waits_after, applied) != applied {
            self.checkpoints.offer.1 = self.now;
        }
        if self.now.is_multiple_of(self.limits.election_ticks_max / 4 + 1)
            && let Some(&newest) = self.checkpoints.recent.back()
        {
            let (now, until) = (self.now, self.now + 2 * self.limits.election_ticks_max);
            for peer in self.node.peers_without_base() {
                // Others may send it all of the checkpoint; what follows comes from here.
                let receiver = self.checkpoints.receivers.entry(peer).or_default();
                let (index, waited_for) = *receiver;
                *receiver = (if waited_for > now { index } else { newest }, until);
                outbox.peers.push((peer, PeerMessage::Offer(newest)));
            }
        }
        self.ask_next_source(outbox);
    }

    /// Asks another source for the chunk, if the last one does not have it or is silent.
    fn ask_next_source(&mut self, outbox: &mut Outbox) {
        let until = self.now + self.limits.election_ticks_max;
        if let Some((source, chunk)) = self.checkpoints.catch_up.retry(self.now, until) {
            self.ask_for_chunk(source, chunk, outbox);
        }
    }

    /// Asks a source for a chunk. One that is down is not waited for: that is just when a quorum needs this member.
    fn ask_for_chunk(&mut self, source: NodeId, chunk: ChunkId, outbox: &mut Outbox) {
        if self.supported_levels.is_connected(source) || self.status().leader == Some(source) {
            outbox.peers.push((source, PeerMessage::ChunkRequest(chunk)));
        } else {
            self.on_chunk(source, Chunk::missing(chunk), outbox);
        }
    }

    /// Takes a leader's offer, unless a checkpoint is on its way already.
    pub(super) fn on_offer(&mut self, from: NodeId, index: Index, outbox: &mut Outbox) {
        let is_useful =
            index > self.state.applied().index && self.now >= self.checkpoints.offers_from;
        if !is_useful || self.checkpoints.catch_up.is_receiving() {
            return;
        }
        let others = self.known_members().all.iter().map(|member| member.id);
        let others = others.filter(|id| *id != self.id && *id != from).chain([from]);
        self.checkpoints.catch_up.begin(others.collect());
        let (before, since) = self.checkpoints.offer;
        let begins_again = before > self.state.applied().index;
        self.checkpoints.offer = (index, if begins_again { since } else { self.now });
        outbox.checkpoints.push(CheckpointWork::Receive(index, self.state.view()));
    }

    /// Returns whether this member has waited for a checkpoint for so long that its clients had better ask another one.
    pub(super) fn is_far_behind(&self) -> bool {
        let (index, since) = self.checkpoints.offer;
        self.checkpoints.catch_up.is_receiving()
            && index > self.state.applied().index
            && self.checkpoints.waits_after == self.state.applied().index
            && self.now > since + self.limits.election_ticks_max
    }

    /// Keeps the log for a peer that gets entries from the disk, as for one that receives a checkpoint: it would need the
    /// next one otherwise, again and again.
    pub(super) fn keep_log_for(&mut self, fetch: Fetch) {
        if let FetchFor::Peer(peer) = fetch.purpose {
            let until = self.now + 2 * self.limits.election_ticks_max;
            self.checkpoints.receivers.insert(peer, (fetch.from.prev(), until));
        }
    }

    pub(super) fn on_chunk_request(&mut self, from: NodeId, chunk: ChunkId, outbox: &mut Outbox) {
        let until = self.now + 2 * self.limits.election_ticks_max;
        self.checkpoints.receivers.insert(from, (chunk.checkpoint, until));
        outbox.chunks.push((from, chunk));
    }

    pub(super) fn on_chunk(&mut self, from: NodeId, chunk: Chunk, outbox: &mut Outbox) {
        if self.checkpoints.catch_up.take(from, &chunk) {
            outbox.checkpoints.push(CheckpointWork::Take(chunk));
        }
        self.ask_next_source(outbox);
    }

    /// Puts the state of another member's checkpoint in the place of this member's own.
    fn install(&mut self, restored: RestoredState, outbox: &mut Outbox) {
        self.checkpoints.catch_up.end();
        self.checkpoints.digests.retain(|id| id != self.id);
        let RestoredState { base, state, .. } = restored;
        let index = base.position.index;
        if !self.node.install(base) {
            return;
        }
        let replaced = std::mem::replace(&mut self.state, state);
        outbox.checkpoints.push(CheckpointWork::Discard(Box::new(replaced)));
        self.state.set_cost_limits(self.limits.cost_limits);
        self.supported_levels.check(self.state.feature_level());
        self.committed.clear();
        self.checkpoints.frozen.clear();
        self.checkpoints.note(index, self.limits.checkpoint_bytes);
        self.checkpoints.offers_from = self.now + self.limits.election_ticks_max;
        self.note_members();
        self.take_leases();
        // What they were may be among the entries that this member will never see.
        for request in self.proposals.take_pending() {
            self.reply(outbox, request, Reply::OutcomeUnknown);
        }
        self.serve_reads(outbox);
    }
}

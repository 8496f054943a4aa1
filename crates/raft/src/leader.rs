//! A leader: appends commands, commits what a quorum holds, confirms reads, transfers leadership.
//! `member_change` has how it changes the members, and `fast_paths` how it saves followers a round trip.

mod fast_paths;
mod member_change;

use crate::admissions::{Incarnation, encode_admission};
use crate::core_state::Core;
use crate::entry::{Entry, EntryKind, Index, NodeId, Position};
use crate::error::RequestError;
use crate::lineage::Mark;
use crate::membership::Membership;
use crate::message::Body;
use crate::progress::Progress;
use crate::reads::{Announced, READ_ROUNDS_MAX, ReadId, Reads, Waiter};
use crate::ready::{Notice, Ticket};
use crate::replication::{announce_commit, append, replicate};
use crate::transition::Transition;
use crate::witnesses::Witnesses;
use bytes::Bytes;
use std::collections::BTreeMap;

/// The length of a write, in fastest writes. One that begins a new file of the log and removes old
/// ones takes eight syncs, and whole ticks understate the fastest.
const SYNCS_PER_WRITE_MAX: u32 = 10;

/// The state of a leader.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Leader {
    /// The progress of each peer. That of this member is `Log::durable`.
    progress: BTreeMap<NodeId, Progress>,
    reads: Reads,
    transfer: Option<Transfer>,
    /// Whether a transfer was given up since the last change of members began.
    transfer_failed: bool,
    /// The index of the first entry of this term.
    term_start: Index,
    /// The announcements that are not committed here yet.
    announced: Announced,
    /// Ticks for which there have been some, and nothing was committed; at most a heartbeat interval.
    stalled_ticks: u32,
    /// The index of the last admission, until it is committed.
    pending_admission: Option<Index>,
    /// Ticks since the last heartbeat, and since the last check for a quorum.
    heartbeat_elapsed: u32,
    quorum_elapsed: u32,
    /// The commit index at the last check for a quorum, or the index of the first entry of this term.
    checked_commit: Index,
    disk: DiskWatch,
}

/// The time for which the disk has been stuck: ticks at its oldest write, and ticks for which it
/// owes entries to a peer or to the state machine while nothing is committed or applied.
#[derive(Clone, Debug, Default, Hash)]
struct DiskWatch {
    oldest_write: Option<Ticket>,
    elapsed: u32,
    /// The ticks of the fastest write since the election. A member that has won with a slow disk is
    /// not stuck at that pace, or slow members would pass the leadership around for ever.
    usual_ticks: u32,
    /// The last durable entry at the last tick.
    durable: Index,
    /// The commit index and the applied index at the last tick.
    reached: (Index, Index),
    reading_elapsed: u32,
}

/// A leadership transfer that is not completed.
#[derive(Clone, Debug, Hash)]
struct Transfer {
    to: NodeId,
    elapsed: u32,
    /// Whether the target was told to campaign.
    timeout_now_sent: bool,
}

impl Leader {
    /// Begins the term with its mark, and an admission if one is due. Nothing of earlier
    /// terms can be committed before an entry of this one is (section 5.4.2), and no read may be
    /// served before that (section 8).
    pub(crate) fn new(core: &mut Core, write_ticks: u32) -> Leader {
        let last = core.log.last().index;
        let progress = core.peers().into_iter().map(|id| (id, Progress::new(last))).collect();
        let mut entries = vec![(EntryKind::Noop, core.mark_of_term().map(Mark::encode))];
        if let Some(admission) = core.take_admission_due() {
            // A log that has entries and no admission is taken for one of a release without them.
            let at = usize::from(core.log.admissions().effective().is_some());
            entries.insert(at, (EntryKind::Admission, Some(encode_admission(&admission))));
        }
        for (kind, payload) in entries {
            core.append(kind, payload.unwrap_or_default());
        }
        let term_start = last.next();
        Leader {
            progress,
            reads: Reads::default(),
            transfer: None,
            transfer_failed: false,
            term_start,
            announced: Announced::new(),
            stalled_ticks: 0,
            // It may be an earlier leader's: whoever saw it committed may be gone.
            pending_admission: core.log.admissions().last_pending(),
            heartbeat_elapsed: 0,
            quorum_elapsed: 0,
            checked_commit: term_start,
            disk: DiskWatch { usual_ticks: write_ticks, durable: last, ..DiskWatch::default() },
        }
    }

    pub(crate) fn on_tick(&mut self, core: &mut Core) -> Transition {
        if !self.announced.is_empty() {
            self.stalled_ticks = core.config.heartbeat_ticks.min(self.stalled_ticks + 1);
        }
        self.heartbeat_elapsed += 1;
        if self.heartbeat_elapsed >= core.config.heartbeat_ticks {
            self.heartbeat(core);
        }
        if let Some(transfer) = &mut self.transfer {
            transfer.elapsed += 1;
            if transfer.elapsed >= core.config.election_ticks {
                self.transfer = None;
                self.transfer_failed = true;
            }
        }
        self.quorum_elapsed += 1;
        if self.quorum_elapsed >= core.config.election_ticks {
            self.quorum_elapsed = 0;
            if let next @ Transition::Follow { .. } = self.check_quorum(core) {
                return next;
            }
        }
        self.watch_disk(core)
    }

    /// Gives up leadership if the disk is stuck and others may do better: a peer's disk is not
    /// stuck, or a peer needs entries that only this disk holds. After an election timeout
    /// leadership is transferred to the peer that holds most. After another one the leader steps
    /// down.
    fn watch_disk(&mut self, core: &Core) -> Transition {
        let (oldest_write, log) = (core.log.oldest_write(), &core.log);
        let reached = (log.committed(), log.applied());
        let peer_waits = self.progress.values().any(|progress| progress.fetching.is_some());
        let disk = &mut self.disk;
        let is_writing = oldest_write.is_some() && oldest_write == disk.oldest_write;
        if std::mem::replace(&mut disk.durable, log.durable()) < log.durable() {
            disk.usual_ticks = disk.usual_ticks.min(disk.elapsed);
        }
        disk.elapsed = if is_writing { disk.elapsed + 1 } else { 0 };
        // A leader that takes no more writes has none under way, and may still be of no use.
        let is_reading = (peer_waits || core.is_reading_for_apply()) && reached == disk.reached;
        disk.reading_elapsed = if is_reading { disk.reading_elapsed + 1 } else { 0 };
        (disk.oldest_write, disk.reached) = (oldest_write, reached);
        let election_timeout = core.config.election_ticks;
        let overdue =
            disk.elapsed.saturating_sub(disk.usual_ticks.saturating_mul(SYNCS_PER_WRITE_MAX));
        let elapsed = overdue.max(disk.reading_elapsed);
        if elapsed < election_timeout {
            return Transition::Stay;
        }
        let holds_more = |id: &NodeId| {
            let held = self.matched(*id);
            held > log.durable() || is_reading && held >= log.committed()
        };
        let successor = self.most_caught_up(core).filter(holds_more);
        if elapsed >= 2 * election_timeout && (successor.is_some() || peer_waits) {
            return Transition::Follow { term: core.hard_state.term, leader: None };
        }
        if let Some(to) = successor.filter(|_| self.transfer.is_none()) {
            self.transfer = Some(Transfer { to, elapsed: 0, timeout_now_sent: false });
        }
        Transition::Stay
    }

    /// Returns the voter with the highest `matched`, preferring peers that are alive. Among equals
    /// it avoids one that is being probed, as a peer is after its connection breaks.
    fn most_caught_up(&self, core: &Core) -> Option<NodeId> {
        let voters = self.progress.iter().filter(|(id, _)| core.membership().is_incoming(**id));
        // Right after a check for a quorum nobody has answered the next heartbeat yet.
        let is_early = self.quorum_elapsed <= core.config.heartbeat_ticks;
        let is_alive = |progress: &Progress| progress.active || is_early && progress.was_active;
        let rank = |peer: &Progress| (is_alive(peer), peer.matched(), !peer.is_probing());
        voters.max_by_key(|(_, progress)| rank(progress)).map(|(id, _)| *id)
    }

    pub(crate) fn propose(
        &mut self,
        core: &mut Core,
        payloads: Vec<Bytes>,
    ) -> Result<Position, RequestError> {
        if self.transfer.is_some() {
            return Err(RequestError::Transferring);
        }
        let first = Position::new(core.hard_state.term, core.log.last().index.next());
        core.reserve(payloads.len());
        for payload in payloads {
            core.append(EntryKind::Command, payload);
        }
        Ok(first)
    }

    pub(crate) fn read(&mut self, core: &Core, id: ReadId) {
        self.reads.wait(Waiter { member: core.config.id, id });
    }

    pub(crate) fn on_appended(
        &mut self,
        core: &mut Core,
        from: NodeId,
        by: Incarnation,
        matched: Index,
    ) -> Transition {
        let Some(progress) = self.progress.get_mut(&from) else { return Transition::Stay };
        if matched > core.log.last().index {
            return core.drop_invalid();
        }
        progress.active = true;
        progress.appended(matched, by);
        Transition::Stay
    }

    pub(crate) fn on_rejected(
        &mut self,
        core: &mut Core,
        from: NodeId,
        by: Incarnation,
        prev: Index,
        hint: Position,
    ) -> Transition {
        let Some(progress) = self.progress.get_mut(&from) else { return Transition::Stay };
        progress.active = true;
        let acknowledged = progress.matched();
        if progress.detects_loss(prev, by) {
            core.ready.notices.push(Notice::LostEntries { peer: from, acknowledged, lacks: prev });
        }
        // Whole terms are skipped at a time (section 5.3, last part).
        let common = core.log.last_in_common(hint);
        let base = core.log.base();
        if progress.rejected(prev, common.index)
            && progress.next() <= base.index
            && progress.lacks_base(base.index)
        {
            core.ready.notices.push(Notice::NeedsCheckpoint { peer: from, base });
        }
        Transition::Stay
    }

    pub(crate) fn on_heartbeat_reply(
        &mut self,
        core: &mut Core,
        (from, by): (NodeId, Incarnation),
        round: u64,
        durable: Option<Index>,
    ) -> Transition {
        let Some(progress) = self.progress.get_mut(&from) else { return Transition::Stay };
        progress.active = true;
        progress.unpause();
        // The last append may be lost, with none after it to show the gap.
        progress.probe_due = progress.matched() < core.log.last().index;
        if let Some(durable) = durable {
            self.reads.bound((from, by), round, durable);
        }
        self.reads.count(from, round);
        self.confirm_reads(core);
        Transition::Stay
    }

    /// Sends entries that were read from disk for a peer.
    pub(crate) fn on_fetched(
        &mut self,
        core: &mut Core,
        peer: NodeId,
        from: Index,
        entries: Vec<Entry>,
    ) {
        let Some(progress) = self.progress.get_mut(&peer) else { return };
        if progress.fetching != Some(from) {
            return;
        }
        progress.fetching = None;
        self.disk.reading_elapsed = 0;
        let is_next = progress.next() == from && from > core.log.base().index;
        if is_next && !progress.is_probing() && !entries.is_empty() {
            append(core, progress, peer, entries);
        }
    }

    pub(crate) fn peers_without_base(&self) -> Vec<NodeId> {
        let lacking = self.progress.iter().filter(|(_, progress)| progress.needs_checkpoint());
        lacking.map(|(id, _)| *id).collect()
    }

    pub(crate) fn held_by_live_peers(&self) -> Option<Index> {
        let live = self.progress.values().filter(|it| it.is_alive() && !it.needs_checkpoint());
        live.map(Progress::matched).min()
    }

    pub(crate) fn on_contact(&mut self, peer: NodeId) {
        if let Some(progress) = self.progress.get_mut(&peer) {
            progress.active = true;
        }
    }

    pub(crate) fn on_disconnected(&mut self, peer: NodeId) {
        if let Some(progress) = self.progress.get_mut(&peer) {
            progress.reset();
        }
    }

    pub(crate) fn is_transferring(&self) -> bool {
        self.transfer.is_some()
    }

    pub(crate) fn transfer(
        &mut self,
        core: &mut Core,
        to: Option<NodeId>,
    ) -> Result<NodeId, RequestError> {
        let to = to.or_else(|| self.most_caught_up(core)).unwrap_or(core.config.id);
        if !self.progress.contains_key(&to) || !core.membership().is_incoming(to) {
            return Err(RequestError::UnknownPeer(to));
        }
        if self.transfer.as_ref().is_none_or(|transfer| transfer.to != to) {
            self.transfer = Some(Transfer { to, elapsed: 0, timeout_now_sent: false });
        }
        Ok(to)
    }

    pub(crate) fn abandon_reads(&mut self, core: &mut Core) {
        // Peers that asked learn of the new term, and ask its leader.
        let me = core.config.id;
        for waiter in self.reads.abandon().filter(|waiter| waiter.member == me) {
            core.read_lost(waiter.id);
        }
    }

    /// Acts on all inputs since the last call: one append for each peer, one commit and one round
    /// of reads, however many inputs there were.
    pub(crate) fn flush(&mut self, core: &mut Core) {
        self.commit(core);
        self.leave_joint(core);
        self.append_admission(core);
        // Those who have answered may be a quorum by now, with other voters or this member admitted, and nobody else may ever answer.
        self.answer_own_round(core);
        self.begin_reads(core, 1);
        for (id, progress) in &mut self.progress {
            progress.note_committed(core.log.committed());
            replicate(core, progress, *id);
        }
        if core.has_fast_paths {
            self.announce_conditional_commits(core);
        }
        for (id, progress) in &mut self.progress {
            announce_commit(core, progress, *id);
        }
        self.send_timeout_now(core);
    }

    /// Commits the entries that a quorum holds on disk. This member counts only if it holds them,
    /// too.
    fn commit(&mut self, core: &mut Core) {
        if core.log.committed() == core.log.last().index {
            return;
        }
        let index = self.quorum_index(core);
        // Section 5.4.2: an entry of an earlier term can be on a quorum and still be replaced
        // (figure 8). Counting only entries of the current term is what makes this commit final.
        if index >= self.term_start && index > core.log.committed() {
            core.log.commit(index);
            self.announced.retain(|_, announced| *announced > index);
            self.stalled_ticks = 0;
        }
    }

    /// Admits members that were heard of and are not named by the log yet, one entry after the
    /// other.
    fn append_admission(&mut self, core: &mut Core) {
        let committed = core.log.committed();
        if self.pending_admission.take_if(|index| *index <= committed).is_some() {
            // An admission counts where it is known to be committed. This entry carries that
            // knowledge to the disks, so that it outlives a restart of the members that must count.
            core.append(EntryKind::Noop, Bytes::new());
        }
        let may = self.pending_admission.is_none()
            && self.transfer.is_none()
            && committed >= self.term_start;
        if may
            && core.has_unadmitted()
            && let Some(admission) = core.take_admission_due()
        {
            let at = core.append(EntryKind::Admission, encode_admission(&admission));
            self.pending_admission = Some(at.index);
        }
    }

    /// Returns the highest index that a quorum holds on disk.
    pub(crate) fn quorum_index(&self, core: &Core) -> Index {
        core.membership().quorum_index(|id| self.held(core, id, Progress::matched))
    }

    /// Returns whether a quorum of these members holds the entries up to `index` on disk, where `count`
    /// says what a peer holds.
    pub(crate) fn is_on_quorum(
        &self,
        core: &Core,
        membership: &Membership,
        index: Index,
        count: impl Fn(&Progress) -> Index,
    ) -> bool {
        membership.is_quorum(|id| self.held(core, id, &count) >= index)
    }

    /// Returns the last index that a member holds on disk, this one included.
    fn held(&self, core: &Core, id: NodeId, count: impl Fn(&Progress) -> Index) -> Index {
        match self.progress.get(&id) {
            Some(progress) => count(progress),
            None if id == core.config.id && core.is_admitted() => core.log.durable(),
            None => Index(0),
        }
    }

    /// Returns the index of the first entry of this term.
    pub(crate) fn term_start(&self) -> Index {
        self.term_start
    }

    /// Iterates over the peers and their progress.
    pub(crate) fn progress(&self) -> impl Iterator<Item = (NodeId, &Progress)> {
        self.progress.iter().map(|(id, progress)| (*id, progress))
    }

    /// Returns the number of the latest round of reads.
    pub(crate) fn read_round(&self) -> u64 {
        self.reads.round()
    }

    pub(crate) fn may_overlap_reads(&self) -> bool {
        self.reads.is_due(READ_ROUNDS_MAX)
    }

    /// Begins a round for the reads that wait, unless `rounds_max` are in flight. Not before an entry of
    /// this term is committed: earlier leaders may have committed more than this one knows.
    pub(crate) fn begin_reads(&mut self, core: &mut Core, rounds_max: usize) {
        if self.reads.is_due(rounds_max) && core.log.committed() >= self.term_start {
            self.reads.begin(core.log.committed(), self.announced.clone());
            self.heartbeat(core);
            self.answer_own_round(core);
        }
    }

    /// Counts this member for the rounds that are in flight.
    fn answer_own_round(&mut self, core: &mut Core) {
        if self.reads.is_under_way() {
            if core.is_admitted() {
                self.reads.count(core.config.id, self.reads.round());
            }
            self.confirm_reads(core);
        }
    }

    fn confirm_reads(&mut self, core: &mut Core) {
        while let Some((index, waiters)) =
            self.reads.take_confirmed(core.membership(), core.log.committed())
        {
            for waiter in waiters {
                if waiter.member == core.config.id {
                    core.read_ready(waiter.id, index);
                } else {
                    self.reply_to_read(core, waiter, index, Witnesses::default());
                }
            }
        }
    }

    fn reply_to_read(
        &mut self,
        core: &mut Core,
        waiter: Waiter,
        index: Index,
        witnesses: Witnesses,
    ) {
        let (Waiter { member, id }, mark) = (waiter, core.log.lineage().at(index));
        core.send(member, Body::ReadReply { id, index, mark, witnesses });
        if let Some(progress) = self.progress.get_mut(&member).filter(|_| core.has_fast_paths) {
            progress.await_commit(index);
        }
    }

    pub(crate) fn heartbeat(&mut self, core: &mut Core) {
        self.heartbeat_elapsed = 0;
        let round = self.reads.round();
        for (id, progress) in &self.progress {
            // No further than what the peer is known to hold: it may hold other entries beyond.
            // While it is probed that is nothing, because its disk may have lost what it
            // acknowledged, and hold replaced entries in its place.
            let held = if progress.is_probing() { Index(0) } else { progress.matched() };
            let commit = core.log.committed().min(held);
            core.send(*id, Body::Heartbeat { commit, round });
        }
    }

    /// Steps down if no quorum was heard since the last check: another leader may be elected, and
    /// clients should look for it.
    fn check_quorum(&mut self, core: &mut Core) -> Transition {
        let quorum = self.hears_quorum(core, core.membership()) || self.give_up_change(core);
        self.forget_removed(core);
        self.checked_commit = core.log.committed().max(self.term_start);
        for progress in self.progress.values_mut() {
            progress.was_active = std::mem::take(&mut progress.active);
        }
        if core.config.check_quorum && !quorum {
            return Transition::Follow { term: core.hard_state.term, leader: None };
        }
        Transition::Stay
    }

    /// Returns whether a quorum of these members was heard since the last check.
    fn hears_quorum(&self, core: &Core, membership: &Membership) -> bool {
        membership.is_quorum(|id| match self.progress.get(&id) {
            Some(progress) => progress.active,
            None => id == core.config.id,
        })
    }

    fn matched(&self, peer: NodeId) -> Index {
        self.progress.get(&peer).map(Progress::matched).unwrap_or_default()
    }

    /// Tells the target of a transfer to campaign, once it holds the whole log.
    fn send_timeout_now(&mut self, core: &mut Core) {
        let Some(transfer) = &mut self.transfer else { return };
        let matched = self.progress.get(&transfer.to).map(Progress::matched);
        if !transfer.timeout_now_sent && matched == Some(core.log.last().index) {
            transfer.timeout_now_sent = true;
            core.send(transfer.to, Body::TimeoutNow);
        }
    }
}

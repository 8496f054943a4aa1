//! One member: inputs in, effects out.

mod applying;
mod archiving;
mod proposing;
mod time_records;
mod values;

use crate::checkpoint::coordinator::Checkpoints;
use crate::checkpoint::work::{CheckpointEvent, CheckpointWork, RestoredState};
use crate::config::{Config, Limits, RoundBudget};
use crate::context::Context;
use crate::disk::storage::Restored;
use crate::health::Times;
use crate::health::coordinator::{Findings, Health};
use crate::health::lag::Lag;
use crate::input::Input;
use crate::invariants::{Facts, Invariants};
use crate::leases::Leases;
use crate::members::changes::MemberChanges;
use crate::outbox::Outbox;
use crate::peer::fetch_throttle::FetchThrottle;
use crate::peer::histories::Histories;
use crate::peer::log_identities::LogIdentities;
use crate::peer::message::PeerMessage;
use crate::peer::standing::Standing;
use crate::peer::supported_levels::SupportedLevels;
use crate::read_state::{Exclusion, LeaderContact, ReadState};
use crate::reply::{Reply, RequestId};
use crate::requests::forwards::{Forwards, forward};
use crate::requests::proposals::Proposals;
use crate::requests::reads::Reads;
use crate::space::coordinator::Space;
use crate::space::disk::DiskLevel;
use crate::state::cluster::members::Member;
use crate::state::committed::Committed;
use crate::state::entry::Proposal;
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use crate::state::machine::StateMachine;
use crate::state::unsupported::Unsupported;
use raft::{Entry, Fetch, Membership, Node, NodeId, Notice, Ready, Status, Term, Ticket};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use store::Revision;
use wire::peer::ReadinessRequest;

use applying::Waiter;
use archiving::Archiving;
use time_records::TimeRecords;
use values::ValueWait;

/// One member. See the crate's documentation for what it promises.
#[derive(Debug)]
pub struct Replica {
    context: Context,
    checkpoints: Checkpoints,
    committed: Committed,
    fetches: FetchThrottle,
    forwards: Forwards,
    reads: Reads,
    leases: Leases,
    transfer: Option<Transfer>,
    member_changes: MemberChanges,
    health: Health,
    /// Requests of this round that nobody waits for any more.
    cancelled: BTreeSet<RequestId>,
    /// The request whose entry is being applied; between rounds, that of a long command.
    waiter: Option<Waiter>,
    /// The store's revision before that entry.
    revision_before: store::Revision,
    /// The revision up to which compacted ones may leave memory now.
    sweep_until: Option<i64>,
    /// Answers that wait until all compacted revisions have left memory.
    after_sweep: Vec<(RequestId, Reply)>,
    /// The parts of the last published state that change without [`Context::has_news`].
    published: Option<(Status, Revision, bool, LeaderContact)>,
    histories: Histories,
    space: Space,
    time_records: TimeRecords,
    archiving: Archiving,
    value_wait: ValueWait,
    /// Set once this release cannot follow the log. Nothing is applied or written afterwards.
    unsupported: Option<Unsupported>,
}

#[derive(Debug)]
struct Transfer {
    request: RequestId,
    to: NodeId,
    deadline: u64,
}

impl Replica {
    /// A member that starts with what was on its disk. Its store is filled by what is committed.
    pub fn new(config: Config, restored: Restored) -> Replica {
        let (id, limits) = (config.raft.id, Limits::of(&config));
        let Restored { log, state, on_disk, cache } = restored;
        let mut state = state.unwrap_or_else(|| StateMachine::new(config.members, &cache));
        assert!(state.applied().index == log.applied, "the log goes on where the state ends");
        state.set_cost_limits(config.cost_limits);
        let checkpoints = Checkpoints::new(log.applied, on_disk, config.space.is_archived);
        let election = config.tick * config.raft.election_ticks;
        let leases = Leases::new((config.tick, election), config.boot_id, log.hard_state.term);
        let supported_levels = SupportedLevels::new(config.feature_level);
        let unsupported = supported_levels.check(state.feature_level()).err();
        let times = Times::new(config.tick, limits.election_ticks);
        let context = Context {
            id,
            node: Node::new(config.raft, membership(&state.members()), log),
            state,
            limits,
            now: 0,
            next_second: 0,
            led_at: 0,
            members_at_start: config.known_members,
            proposals: Proposals::new(id, config.boot_id),
            supported_levels,
            invariants: Invariants::default(),
            has_own_proposal: false,
            has_news: true,
        };
        let mut replica = Replica {
            context,
            checkpoints,
            committed: Committed::default(),
            fetches: FetchThrottle::default(),
            forwards: Forwards::default(),
            cancelled: BTreeSet::new(),
            reads: Reads::default(),
            leases,
            transfer: None,
            member_changes: MemberChanges::default(),
            health: Health::new(times, election, config.leader_priority),
            waiter: None,
            revision_before: store::Revision(0),
            sweep_until: Some(i64::MAX),
            after_sweep: Vec::new(),
            published: None,
            histories: Histories::default(),
            space: Space::new(config.space, config.tick),
            time_records: TimeRecords::default(),
            archiving: Archiving::default(),
            value_wait: ValueWait::default(),
            unsupported,
        };
        replica.histories.note_logs(&mut replica.context);
        replica.member_changes.note_counted(&mut replica.context, &mut replica.leases);
        replica.leases.restore(&replica.context);
        replica
    }

    /// Returns why this release cannot follow the log, if it cannot. The member then ignores all
    /// inputs, and its driver must end the process.
    pub fn unsupported(&self) -> Option<Unsupported> {
        self.unsupported
    }

    /// Takes inputs, as many as there are, and says what follows from them.
    pub fn handle(&mut self, inputs: impl IntoIterator<Item = Input>, outbox: &mut Outbox) {
        if self.unsupported.is_some() {
            outbox.more = false;
            return self.publish(outbox);
        }
        for input in inputs {
            self.take(input, outbox);
        }
        self.cancel();
        self.update_disk();
        self.settle(outbox);
        if self.unsupported.is_some() {
            return self.publish(outbox);
        }
        if self.health.note_progress(&self.context) {
            // A recovery is published at once, because a start waits for it.
            let findings = self.findings();
            self.health.observe(&mut self.context, findings, outbox);
        }
        self.sweep(outbox);
        self.tend_values(outbox);
        outbox.more = self.wants_to_sweep() || self.can_apply() || self.leases.more;
        let uploaded = self.uploaded();
        self.checkpoints.dispatch(&mut self.context, &self.space.disk, uploaded, outbox);
        self.publish(outbox);
        self.check();
    }

    /// Whether something that was compacted is still there, to be removed little by little.
    pub fn is_sweeping(&self) -> bool {
        self.context.state.is_sweeping()
    }

    /// Takes a reading of a clock that never goes back, by which leases are measured. The inputs that follow had come before
    /// it was read.
    pub fn set_time(&mut self, now: Duration) {
        self.leases.clock.set(now);
        self.reads.set_time(now);
        self.health.disk_speed.now = now;
    }

    /// Returns the time at which waiting reads need a round of [`Replica::handle`], if any do.
    pub fn reads_due_at(&self) -> Option<Duration> {
        self.reads.due_at(&self.context.node)
    }

    /// Proposes no revocations of expired leases for now, or goes on with them.
    pub(crate) fn pause_expiry(&mut self, pause: bool) {
        self.leases.is_expiry_paused = pause;
    }

    /// Counts the leases that have gone because this member found them expired.
    pub fn expired_leases(&self) -> u64 {
        self.leases.expired
    }

    /// Returns the last of those, newest first, each with the revision that has deleted its keys.
    pub fn last_expired(&self) -> impl Iterator<Item = (store::LeaseId, Option<store::Revision>)> {
        self.leases.last_expired.iter().rev().copied()
    }

    /// Whether entries are committed that the store can apply now.
    pub(crate) fn can_apply(&self) -> bool {
        !self.committed.is_empty() && !self.waits_for_values()
    }

    /// Returns the revision of the last compaction.
    pub(crate) fn compacted(&self) -> i64 {
        self.context.state.compacted()
    }

    /// The state of consensus, and how far the store has applied what is committed.
    pub fn status(&self) -> Status {
        self.context.status()
    }

    /// Returns the members as consensus counts them now.
    pub fn membership(&self) -> &Membership {
        self.context.node.membership()
    }

    /// Returns whether consensus is about to count other members.
    pub fn is_changing_members(&self) -> bool {
        self.context.node.is_changing_members()
    }

    /// Returns whether this member was removed and nobody needs it any more: its process may end.
    pub fn is_removed(&self) -> bool {
        self.context.known_members().is_gone(self.context.id)
    }

    /// Returns the identities of all members' logs, as this member's log tells them.
    pub fn logs(&self) -> Arc<LogIdentities> {
        Arc::clone(&self.histories.logs)
    }

    /// Returns the bytes of all writes that wait for a leader, for its verdict, or in this member's log.
    pub fn admitted_bytes(&self) -> usize {
        let proposals = &self.context.proposals;
        proposals.waiting_bytes() + proposals.pending_bytes().max(self.unfinished_bytes())
    }

    /// Returns the bytes of the writes that this member has accepted for its log, and that are not yet
    /// applied and on its disk.
    fn unfinished_bytes(&self) -> usize {
        let in_log = self.context.node.status().pinned_bytes + self.committed.bytes();
        in_log + self.forwards.accepted_bytes()
    }

    /// Bytes of entries that the log holds in memory.
    pub fn log_bytes(&self) -> usize {
        self.context.node.log_bytes()
    }

    /// Returns the number of this member's writes that are not yet applied.
    pub fn pending_writes(&self) -> usize {
        self.context.proposals.waiting_requests()
    }

    /// Returns whether writes wait for capacity in the leader's log.
    pub fn has_backlog(&self) -> bool {
        self.context.proposals.waiting_bytes() > 0 && self.status().leader.is_some()
    }

    /// How many requests wait for something.
    pub fn waiting(&self) -> usize {
        self.context.proposals.waiting_requests()
            + self.reads.len()
            + self.leases.renewals.len()
            + usize::from(self.waiter.is_some())
            + self.after_sweep.len()
            + self.checkpoints.reclaiming.requests()
            + self.member_changes.requests()
            + usize::from(self.transfer.is_some())
    }

    fn check(&mut self) {
        self.context.proposals.assert_invariants(self.context.state.applied().term);
        self.forwards.assert_invariants();
        self.committed.assert_invariants();
        self.checkpoints.assert_invariants(&self.context);
        self.member_changes.assert_invariants(&self.context);
        self.histories.assert_invariants(&self.context);
        self.health.assert_invariants(&self.context);
        self.space.assert_invariants(&self.context);
        let following = &self.context.state.cluster().following;
        let now = Facts {
            handed_out: self.context.node.status().applied,
            applied: self.context.state.applied().index,
            revision: self.context.state.revision(),
            waiting: self.waiting() as u64,
            has_followed: following.source != 0 || following.was_fenced,
            discarded_at: following.discarded_at,
        };
        self.context.invariants.check(now);
    }

    fn take(&mut self, input: Input, outbox: &mut Outbox) {
        match input {
            Input::Tick => self.tick(outbox),
            Input::Second(second) => self.record_time(second),
            Input::Archived(index) => self.archiving.archived = index,
            Input::CheckpointWanted => self.checkpoints.request_after(0, &self.context),
            Input::Peer(from, message) => self.on_peer(from, message, outbox),
            Input::Disconnected(peer) => {
                self.context.node.disconnected(peer);
                self.context.supported_levels.forget(peer);
                self.health.forget(peer);
            }
            Input::NotSent(peer, PeerMessage::Refused { boot_id, sequences }) => {
                self.context.proposals.not_sent(peer, boot_id, &sequences);
            }
            Input::NotSent(..) => {}
            Input::Connected(peer) => self.on_connected(peer, outbox),
            Input::Supports(peer, level) => {
                self.context.supported_levels.note(peer, level);
                self.health.on_supports(peer, level, outbox);
            }
            Input::Contact(peer) => {
                self.context.node.contact(peer);
                self.checkpoints.receiving.on_contact(&self.context, peer);
            }
            Input::Propose { request, .. } | Input::Read { request }
                if self.checkpoints.receiving.is_far_behind(&self.context) =>
            {
                self.context.invariants.taken += 1;
                self.context.reply(outbox, request, Reply::CatchingUp);
            }
            Input::Propose { request, proposal } => {
                self.context.invariants.taken += 1;
                self.member_changes.readiness.note_write(&self.context);
                self.space.admit(&mut self.context, request, proposal, outbox);
            }
            Input::Read { request } => {
                self.context.invariants.taken += 1;
                self.reads.push(request, self.context.deadline());
            }
            Input::Lease { request, lease, query } => {
                self.context.invariants.taken += 1;
                self.leases.renewals.push(request, lease, query, self.context.deadline());
            }
            Input::Persisted(ticket) => self.on_persisted(ticket),
            Input::Fetched(fetch, entries) => self.on_fetched(fetch, entries),
            Input::Defragment { request } => self.on_defragment(request),
            Input::Resized { space, admitted_bytes_max } => {
                self.context.limits.admitted_bytes_max = admitted_bytes_max;
                self.space.resize(&mut self.context, space);
            }
            Input::DiskSpace(space) => self.on_disk_space(space),
            Input::DiskProbed(took) => self.health.disk_speed.note(took),
            Input::Following(vitals) => self.health.following = vitals,
            Input::Declared(declared) => self.health.declared = declared,
            Input::Stopping => self.on_stopping(outbox),
            Input::Checkpoints(event) => self.on_checkpoint_event(event, outbox),
            Input::Damaged(what) => self.checkpoints.on_damage(&self.context, what),
            Input::ValuesRead(entry, values) => self.on_values_read(entry, values),
            Input::ChunkRead(peer, chunk) => outbox.peers.push((peer, PeerMessage::Chunk(chunk))),
            Input::Transfer { request, to } => self.on_transfer(request, to, outbox),
            Input::Cancel(request) => _ = self.cancelled.insert(request),
        }
    }

    fn on_stopping(&mut self, outbox: &mut Outbox) {
        let findings = self.findings();
        self.health.on_stopping(&mut self.context, findings, outbox);
    }

    fn on_defragment(&mut self, request: RequestId) {
        self.context.invariants.taken += 1;
        self.checkpoints.reclaiming.push(request);
    }

    fn on_persisted(&mut self, ticket: Ticket) {
        self.context.node.persisted(ticket);
        self.leases.durable.note_persisted(ticket);
        self.health.on_persisted(ticket, self.context.now);
    }

    fn on_disk_space(&mut self, space: wal::Space) {
        self.space.disk.note_space(space);
        self.health.on_disk_space(self.context.now);
    }

    fn on_checkpoint_event(&mut self, event: CheckpointEvent, outbox: &mut Outbox) {
        if let Some(received) = self.checkpoints.on_event(&mut self.context, event, outbox) {
            self.install(received, outbox);
        }
    }

    fn on_fetched(&mut self, fetch: Fetch, entries: Vec<Entry>) {
        self.checkpoints.on_fetched(&self.context, fetch);
        if let Some(entries) = self.fetches.admit(fetch, entries) {
            self.context.node.fetched(fetch, entries);
        }
    }

    fn tick(&mut self, outbox: &mut Outbox) {
        self.context.now += 1;
        self.context.node.tick();
        self.context.proposals.tick();
        for (request, reply) in self.context.proposals.take_expired(self.context.now) {
            self.context.reply(outbox, request, reply);
        }
        for request in self.reads.take_expired(self.context.now) {
            self.context.reply(outbox, request, Reply::TimedOut);
        }
        if let Some(transfer) =
            self.transfer.take_if(|transfer| transfer.deadline <= self.context.now)
        {
            self.context.reply(outbox, transfer.request, Reply::TimedOut);
        }
        self.member_changes.readiness.tick(&self.context, &self.space, outbox);
        self.member_changes.follow_list(&mut self.context, &self.leases, &self.health);
        self.announce_standing(outbox);
        self.member_changes.answer_requests(&mut self.context, outbox);
        self.leases.tick(&mut self.context, outbox);
        for (fetch, entries) in self.fetches.tick() {
            self.context.node.fetched(fetch, entries);
        }
        self.checkpoints.tick(&mut self.context, outbox);
        self.tick_values(outbox);
        self.tend_archive();
        self.space.tick(&mut self.context, &mut self.checkpoints, outbox);
        let findings = self.findings();
        self.health.tick(&mut self.context, findings, self.transfer.is_some(), outbox);
    }

    fn findings(&self) -> Findings {
        Findings {
            disk: self.space.disk.level(),
            is_undersized: self.space.shortage(&self.context, &self.checkpoints).is_some(),
            has_checkpoint_failed: self.checkpoints.failure.is_some(),
            is_entry_blocked: self.is_entry_blocked(),
        }
    }

    fn announce_standing(&mut self, outbox: &mut Outbox) {
        for peer in self.histories.tick(&mut self.context) {
            outbox.peers.push((peer, PeerMessage::Standing(Box::new(self.standing(peer)))));
        }
    }

    /// Returns the standing in the middle of a round, when the log may be ahead of the marks that
    /// were last published.
    fn standing(&mut self, peer: NodeId) -> Standing {
        self.histories.note_logs(&mut self.context);
        Standing::of(&self.read_state(), peer)
    }

    fn on_peer(&mut self, from: NodeId, message: PeerMessage, outbox: &mut Outbox) {
        match message {
            PeerMessage::Raft(message) if self.has_no_memory_for(&message) => {}
            // Who speaks was settled when the stream was opened.
            PeerMessage::Raft(message) if message.from == from => {
                self.context.node.step(message);
                self.leases.on_raft_message(&self.context, from);
            }
            PeerMessage::Raft(_) => {}
            PeerMessage::Forward { term, proposals } => {
                self.on_forward(from, term, proposals, outbox);
            }
            PeerMessage::Refused { boot_id, sequences } => {
                self.context.proposals.refused(from, boot_id, &sequences);
            }
            PeerMessage::Offer(index) => {
                let members = self.context.known_members();
                self.checkpoints.receiving.on_offer(&self.context, (from, index), members, outbox);
            }
            PeerMessage::ChunkRequest(chunk) => {
                self.checkpoints.on_chunk_request(&self.context, from, chunk, outbox)
            }
            PeerMessage::Chunk(chunk) => {
                self.checkpoints.receiving.on_chunk(&self.context, from, chunk, outbox)
            }
            PeerMessage::Renew(renew) => self.leases.on_renew(&self.context, from, renew, outbox),
            PeerMessage::Renewed(answer) => {
                self.leases.on_renewed(&mut self.context, from, answer, outbox)
            }
            PeerMessage::LeaseAgesRequest(request) => self.leases.on_ages_request(from, request),
            PeerMessage::LeaseAges(ages) => self.leases.on_ages(&self.context, from, &ages),
            PeerMessage::Standing(theirs) => {
                let own = self.standing(from);
                self.histories.on_standing(&mut self.context, from, (own, &theirs), outbox);
            }
            PeerMessage::ReadinessRequest(request) => {
                self.on_readiness_request(from, request, outbox)
            }
            PeerMessage::Readiness(readiness) => {
                self.member_changes.readiness.on_response(from, readiness)
            }
            PeerMessage::Vitals(vitals) => self.health.on_vitals(&self.context, from, vitals),
            PeerMessage::StateDigest(digest) => {
                self.skip_unreadable((from, digest.checkpoint), outbox);
                self.checkpoints.on_digest(&self.context, from, digest, outbox)
            }
        }
    }

    fn on_readiness_request(
        &mut self,
        from: NodeId,
        request: ReadinessRequest,
        outbox: &mut Outbox,
    ) {
        let Replica { context, checkpoints, space, member_changes, .. } = self;
        space.note_demand(context, checkpoints, from, request);
        let has_space = space.shortage(context, checkpoints).is_none();
        member_changes.readiness.on_request(context, (from, request), has_space, outbox);
    }

    /// Handles a new connection. Writes on their way to a leader whose connection broke may be lost, and so
    /// may their refusals. They are sent again: a leader tells by their numbers what it has decided about.
    fn on_connected(&mut self, peer: NodeId, outbox: &mut Outbox) {
        self.context.node.connected(peer);
        self.histories.on_connected(peer);
        self.member_changes.readiness.on_connected(peer);
        self.resend(peer, outbox);
    }

    /// Sends what this leader was given and has not decided about, if it leads.
    fn resend(&mut self, peer: NodeId, outbox: &mut Outbox) {
        let Status { leader, term, .. } = self.status();
        if leader == Some(peer) && peer != self.context.id {
            let pending = self.context.proposals.resend(peer, term);
            if !pending.is_empty() {
                forward(peer, term, pending, self.context.limits.forward_bytes_max, outbox);
            }
        }
    }

    fn on_transfer(&mut self, request: RequestId, to: Option<NodeId>, outbox: &mut Outbox) {
        self.context.invariants.taken += 1;
        match self
            .context
            .node
            .transfer(to.or_else(|| self.health.preferred_successor(&self.context)))
        {
            Ok(to) => {
                let deadline = self.context.deadline();
                let newer = Transfer { request, to, deadline };
                if let Some(older) = self.transfer.replace(newer) {
                    self.context.reply(outbox, older.request, Reply::TimedOut);
                }
            }
            Err(refusal) => self.context.reply(outbox, request, Reply::TransferRefused(refusal)),
        }
    }

    /// All at once: when a cluster hangs, thousands give up together.
    fn cancel(&mut self) {
        if self.cancelled.is_empty() {
            return;
        }
        let before = self.waiting();
        let cancelled = std::mem::take(&mut self.cancelled);
        self.context.proposals.cancel(&cancelled);
        self.reads.cancel(&cancelled);
        self.checkpoints.reclaiming.cancel(&cancelled);
        self.leases.renewals.cancel(&cancelled);
        self.waiter.take_if(|waiter| cancelled.contains(&waiter.request));
        self.after_sweep.retain(|(waiter, _)| !cancelled.contains(waiter));
        self.member_changes.cancel(&cancelled);
        self.transfer.take_if(|transfer| cancelled.contains(&transfer.request));
        self.context.invariants.answered += (before - self.waiting()) as u64;
    }

    fn update_disk(&mut self) {
        let lacks_space = self.checkpoint_lacks_space();
        self.space.update_disk(&mut self.context, &self.checkpoints, lacks_space);
        self.leases.is_log_full = self.space.disk.level() == DiskLevel::Exhausted;
    }

    /// Lets consensus act until nothing is left to do.
    fn settle(&mut self, outbox: &mut Outbox) {
        let mut room = self.context.limits.round;
        self.apply_committed(&mut room, outbox);
        while self.unsupported.is_none() {
            self.on_leadership_change(outbox);
            self.raise_feature_level();
            self.checkpoints.propose_if_needed(&mut self.context);
            self.propose(outbox);
            self.health.measure_lag(&mut self.context);
            self.reads.ask(&mut self.context.node);
            self.leases.tend(&mut self.context, outbox);
            // No more than what is applied soon is taken out of the log.
            self.context.node.pause_apply(!self.committed.is_empty());
            let ready = self.context.node.ready();
            if ready.is_empty() {
                return;
            }
            self.carry_out(ready, &mut room, outbox);
        }
    }

    /// A change of leader decides what was given to the one before.
    fn on_leadership_change(&mut self, outbox: &mut Outbox) {
        let Status { leader, term, .. } = self.status();
        let is_news = self.context.proposals.lead(leader, term, self.context.after_elections(1));
        if is_news && let Some(leader) = leader {
            // It may be the one of before, whom we gave up while we were not connected.
            self.resend(leader, outbox);
        }
        let leads = |of: Term| of == term && leader == Some(self.context.id);
        self.forwards.refuse_deposed(leads, outbox);
        self.leases.on_leader(&self.context, leader, term);
        if let Some(done) = self.transfer.take_if(|transfer| leader == Some(transfer.to)) {
            self.context.reply(outbox, done.request, Reply::Transferred(done.to));
        }
    }

    /// Proposes a higher feature level if this member leads and all members support one.
    fn raise_feature_level(&mut self) {
        let (current, applied) = (self.context.state.feature_level(), self.context.state.applied());
        // Before an entry of its own term is applied a leader may not know the level of its log.
        if self.context.supported_levels.is_latest(current) || !self.context.leads(applied.term) {
            return;
        }
        let members = self.context.state.members();
        // One that never comes could not even be removed otherwise.
        let is_early = self.context.now < self.context.limits.request_ticks_max;
        let is_waited_for = |id| is_early || self.context.node.admitted().contains_key(&id);
        let next = self.context.supported_levels.next(
            current,
            applied.term,
            self.context.id,
            &members,
            is_waited_for,
        );
        let Some(FeatureLevel(level)) = next else { return };
        let request = wire::log::RaiseFeatureLevel { level };
        let entry = Proposal::new(RequestKind::RaiseFeatureLevel, &request);
        if self
            .context
            .node
            .propose(vec![entry.encode(self.context.proposals.next_origin())])
            .is_ok()
        {
            self.context.supported_levels.note_proposed(applied.term, FeatureLevel(level));
        }
    }

    fn carry_out(&mut self, ready: Ready, room: &mut RoundBudget, outbox: &mut Outbox) {
        let messages = ready.messages.into_iter();
        outbox.peers.extend(messages.map(|message| (message.to, PeerMessage::Raft(message))));
        if let Some(persist) = ready.persist {
            self.checkpoints.note_write(&persist.entries);
            self.leases.durable.note_write(&persist);
            self.health.on_write(&persist, self.context.now);
            outbox.persists.push(persist);
        }
        outbox.fetches.extend(ready.fetches.into_iter().map(FetchThrottle::shorten));
        for notice in ready.notices {
            match notice {
                Notice::Contradicted { .. } => {
                    self.histories.exclude(&mut self.context, Exclusion::Diverged)
                }
                Notice::NeedsCheckpoint { .. } => self.checkpoints.offer(&self.context, outbox),
                Notice::Replaced { .. } | Notice::LostEntries { .. } => {}
            }
            outbox.notices.push(notice);
        }
        self.committed.extend(ready.committed);
        self.apply_committed(room, outbox);
        for read in ready.reads {
            match read.id {
                Lag::READ => self.health.lag.on_confirmed(read.index),
                _ => self.reads.confirmed(read),
            }
        }
        for read in ready.reads_lost {
            match read {
                Lag::READ => self.health.lag.on_lost(),
                _ => self.reads.lost(read),
            }
        }
        self.serve_reads(outbox);
    }

    fn serve_reads(&mut self, outbox: &mut Outbox) {
        for request in self.reads.take_served(self.context.state.applied().index) {
            self.context.reply(outbox, request, Reply::Readable);
        }
    }

    /// Replaces this member's state by that of another member's checkpoint.
    fn install(&mut self, received: RestoredState, outbox: &mut Outbox) {
        let RestoredState { base, state, .. } = received;
        if let Err(unsupported) = self.context.supported_levels.check(state.feature_level()) {
            self.unsupported = Some(unsupported);
            return;
        }
        if !self.context.node.install(base) {
            return;
        }
        let replaced = std::mem::replace(&mut self.context.state, state);
        self.context.state.succeed(&replaced);
        outbox.checkpoints.push(CheckpointWork::Discard(Box::new(replaced)));
        self.context.state.set_cost_limits(self.context.limits.cost_limits);
        self.committed.clear();
        self.value_wait = ValueWait::default();
        self.checkpoints.on_installed(&self.context);
        self.member_changes.note_counted(&mut self.context, &mut self.leases);
        self.leases.restore(&self.context);
        // The checkpoint may already include these proposals, so their outcome is unknown.
        let unfinished = self.waiter.take().map(|waiter| waiter.request);
        for request in self.context.proposals.take_pending().into_iter().chain(unfinished) {
            self.context.reply(outbox, request, Reply::OutcomeUnknown);
        }
        self.serve_reads(outbox);
    }

    fn publish(&mut self, outbox: &mut Outbox) {
        let (state, contact) = (&self.context.state, self.context.leader_contact());
        let now = (self.status(), state.revision(), state.is_sweeping(), contact);
        if contact == LeaderContact::Present {
            self.context.led_at = self.context.now;
        }
        self.histories.note_logs(&mut self.context);
        if self.published == Some(now) && !self.context.has_news {
            return;
        }
        self.published = Some(now);
        self.context.has_news = false;
        self.date_applied();
        outbox.published = Some(self.read_state());
    }

    /// Returns the state as readers may see it now.
    pub fn read_state(&self) -> ReadState {
        let (state, whole) = (&self.context.state, self.context.state.whole_view());
        ReadState {
            view: whole.cloned().unwrap_or_else(|| state.view()),
            is_view_whole: whole.is_some(),
            partial_copy: state.cluster().following.partial.map(|_| Box::new(state.view())),
            status: self.status(),
            has_quorum: self.context.has_quorum(),
            leader_contact: self.context.leader_contact(),
            connected: Arc::clone(&self.histories.connected),
            dated: self.time_records.dated,
            disk: self.space.disk.level(),
            shortage: self.space.shortage(&self.context, &self.checkpoints),
            health: Arc::clone(&self.health.seen),
            repair_waits_for_archive: self.archiving.repair_waits,
            last_handover: self.health.last_handover,
            is_pacing: self.health.pacing.is_active(),
            exclusion: self.histories.exclusion,
            cluster: Arc::clone(self.context.state.cluster()),
            known_members: self.context.known_members().clone(),
            membership: Arc::clone(&self.member_changes.counted),
            // A replay may pass an earlier time at which this member was alone.
            is_alone: self.context.node.is_alone_since(state.applied().index),
            logs: self.logs(),
        }
    }
}

/// The members as consensus counts them.
fn membership(members: &[Member]) -> Membership {
    let ids = |learners| {
        let of_kind = members.iter().filter(move |member| member.is_learner == learners);
        of_kind.map(|member| member.id)
    };
    Membership::joint(ids(false), [], ids(true))
}

//! One member: inputs in, effects out.

mod applying;
mod archiving;
mod inputs;
mod proposing;
mod publishing;
mod time_records;
mod values;

use crate::backup::meeting;
use crate::checkpoint::coordinator::Checkpoints;
use crate::checkpoint::work::{CheckpointWork, RestoredState};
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
use crate::peer::log_identities::LogIdentities;
use crate::peer::message::PeerMessage;
use crate::peer::supported_levels::SupportedLevels;
use crate::peer::timelines::Timelines;
use crate::read_state::{Exclusion, LeaderContact};
use crate::reply::{Reply, RequestId};
use crate::requests::forwards::Forwards;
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
use bytes::Bytes;
use raft::{Membership, Node, NodeId, Notice, Ready, Status, Term};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use store::Revision;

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
    /// See [`Config::spare_key`].
    spare_key: Bytes,
    /// Requests of this round that nobody waits for any more.
    cancelled: BTreeSet<RequestId>,
    /// The request whose entry is being applied; between rounds, that of a long command.
    waiter: Option<Waiter>,
    /// The store's revision before that entry.
    revision_before: store::Revision,
    /// The revision up to which compacted ones may leave memory now.
    sweep_until: Option<i64>,
    /// Responses that wait until all compacted revisions have left memory.
    after_sweep: Vec<(RequestId, Reply)>,
    /// The parts of the last published state that change without [`Context::has_news`].
    published: Option<(Status, Revision, bool, LeaderContact)>,
    timelines: Timelines,
    space: Space,
    time_records: TimeRecords,
    archiving: Archiving,
    value_wait: ValueWait,
    /// The last [`Input::MemoryForValues`].
    memory_for_values: u64,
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
        let supported_levels = SupportedLevels::new(config.support);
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
            spare_key: config.spare_key,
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
            timelines: Timelines::default(),
            space: Space::new(config.space, config.tick),
            time_records: TimeRecords::default(),
            archiving: Archiving::default(),
            value_wait: ValueWait::default(),
            memory_for_values: u64::MAX,
            unsupported,
        };
        replica.timelines.note_logs(&mut replica.context);
        replica.timelines.supports = Arc::new([(id, config.support)].into());
        replica.member_changes.planned = config.planned_members;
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
        !self.committed.is_empty() && !self.waits_for_values() && !self.waits_for_sweep()
    }

    /// Returns whether the next entry is not applied until the sweep has freed memory.
    pub(crate) fn waits_for_sweep(&self) -> bool {
        self.committed.front().is_some_and(|next| self.space.waits_for_sweep(&self.context, next))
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
        Arc::clone(&self.timelines.logs)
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
        self.timelines.assert_invariants(&self.context);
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
            is_revision_due: self.context.state.cluster().is_revision_due,
        };
        self.context.invariants.check(now);
    }

    /// See [`ReadState::is_restoring`](crate::ReadState::is_restoring).
    fn is_restoring(&self) -> bool {
        self.context.state.cluster().is_revision_due || self.lacks_majority()
    }

    fn lacks_majority(&self) -> bool {
        meeting::lacks_majority(self.member_changes.planned, &self.member_changes.counted)
    }

    fn findings(&self) -> Findings {
        Findings {
            lacks_members: self.lacks_majority()
                || self.context.known_members().all.len() < self.member_changes.planned,
            capacity: self.space.capacity(&self.context),
            disk: self.space.disk.level(),
            is_undersized: self.space.shortage(&self.context, &self.checkpoints).is_some(),
            has_checkpoint_failed: self.checkpoints.failure.is_some(),
            is_entry_blocked: self.is_entry_blocked(),
        }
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
            if self.context.state.feature_level() >= FeatureLevel::FAST_PATHS {
                self.context.node.use_fast_paths();
            }
            self.propose_time_records();
            self.checkpoints.propose_if_needed(&mut self.context);
            self.propose(outbox);
            self.health.measure_lag(&mut self.context);
            self.reads.ask(&mut self.context.node);
            self.leases.note_restoring(&self.context, self.is_restoring());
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

    /// Proposes a higher feature level if this member leads and all members support one. The same
    /// entry sets the members' key, which a restore or an operator's request leaves unset.
    fn raise_feature_level(&mut self) {
        let (current, applied) = (self.context.state.feature_level(), self.context.state.applied());
        let lacks_key = self.context.state.cluster().member_key.is_empty();
        let sets_key_at =
            |level| lacks_key && level >= FeatureLevel::SAFE_DEFAULTS && !self.spare_key.is_empty();
        let is_done = self.context.supported_levels.is_latest(current) && !sets_key_at(current);
        // The previous release may be the operator's way out of an outage. A peer's handshake
        // precedes its health report, so a peer without a report holds the level too.
        let ids = self.context.state.cluster().members.all.iter().map(|member| member.id);
        let pending = ids.take_while(|_| !is_done);
        let may_be_unprotected =
            |id: &_| self.health.is_unprotected(&self.context, *id) != Some(false);
        self.context.supported_levels.unprotected = pending.filter(may_be_unprotected).collect();
        // Before an entry of its own term is applied a leader may not know the level of its log.
        if is_done || !self.context.leads(applied.term) {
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
        let is_new = |level: &_| !self.context.supported_levels.has_proposed(applied.term, *level);
        let level = next.or(sets_key_at(current).then_some(current)).filter(is_new);
        let Some(level) = level else { return };
        let member_key = if sets_key_at(level) { self.spare_key.clone() } else { Bytes::new() };
        let request = wire::log::RaiseFeatureLevel { level: level.0, member_key };
        let entry = Proposal::new(RequestKind::RaiseFeatureLevel, &request);
        if self
            .context
            .node
            .propose(vec![entry.encode(self.context.proposals.next_origin())])
            .is_ok()
        {
            self.context.supported_levels.note_proposed(applied.term, level);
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
                    self.timelines.exclude(&mut self.context, Exclusion::Diverged)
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
                TimeRecords::READ => self.bound_time_records(read.index),
                _ => self.reads.confirmed(read),
            }
        }
        for read in ready.reads_lost {
            match read {
                Lag::READ => self.health.lag.on_lost(),
                TimeRecords::READ => self.time_records.on_read_lost(),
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
}

/// The members as consensus counts them.
fn membership(members: &[Member]) -> Membership {
    let ids = |learners| {
        let of_kind = members.iter().filter(move |member| member.is_learner == learners);
        of_kind.map(|member| member.id)
    };
    Membership::joint(ids(false), [], ids(true))
}

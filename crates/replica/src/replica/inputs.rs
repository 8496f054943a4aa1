//! Routes each input to the part of the member that handles it.

use super::{Replica, Transfer};
use crate::checkpoint::work::CheckpointEvent;
use crate::config::SpaceLimits;
use crate::input::Input;
use crate::outbox::Outbox;
use crate::peer::message::PeerMessage;
use crate::peer::supported_levels::Support;
use crate::reply::{Reply, RequestId};
use crate::requests::forwards::forward;
use crate::state::entry::Proposal;
use raft::{Entry, Fetch, NodeId, Status, Ticket};
use wire::peer::ReadinessRequest;

impl Replica {
    pub(super) fn take(&mut self, input: Input, outbox: &mut Outbox) {
        match input {
            Input::Tick => self.tick(outbox),
            Input::Resumed => self.context.node.resumed(),
            Input::Second(second) => self.record_time(second),
            Input::Archived(index) => self.archiving.archived = index,
            Input::CheckpointWanted => self.checkpoints.request_after(0, &self.context),
            Input::Peer(from, message) => self.on_peer(from, message, outbox),
            Input::Disconnected(peer) => self.on_disconnected(peer),
            Input::NotSent(peer, PeerMessage::Refused { boot_id, sequences }) => {
                self.context.proposals.not_sent(peer, boot_id, &sequences);
            }
            Input::NotSent(..) => {}
            Input::Connected(peer) => self.on_connected(peer, outbox),
            Input::Supports(peer, support) => self.on_supports(peer, support, outbox),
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
            Input::Propose { request, proposal } => self.on_propose(request, proposal, outbox),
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
            Input::Resized { space, admitted_bytes_max } => self.resize(space, admitted_bytes_max),
            Input::MemoryForValues(bytes) => self.memory_for_values = bytes,
            Input::DiskSpace(space) => self.on_disk_space(space),
            Input::DiskProbed(took) => self.health.disk_speed.note(took),
            Input::ProbeDisk => self.health.disk_probes.request(),
            Input::Following(report) => self.health.following = report,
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

    fn on_propose(&mut self, request: RequestId, proposal: Proposal, outbox: &mut Outbox) {
        self.context.invariants.taken += 1;
        if self.is_restoring() && proposal.is_change() {
            return self.context.reply(outbox, request, Reply::Restoring);
        }
        self.member_changes.readiness.note_write(&self.context);
        self.space.admit(&mut self.context, request, proposal, outbox);
    }

    fn on_disconnected(&mut self, peer: NodeId) {
        self.context.node.disconnected(peer);
        self.context.supported_levels.forget(peer);
        self.health.forget(peer);
    }

    fn on_supports(&mut self, peer: NodeId, support: Support, outbox: &mut Outbox) {
        self.context.supported_levels.note(peer, support);
        self.health.on_supports(peer, outbox);
    }

    fn resize(&mut self, space: SpaceLimits, admitted_bytes_max: usize) {
        self.context.limits.admitted_bytes_max = admitted_bytes_max;
        self.space.resize(&mut self.context, space);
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
        self.reads.tick(self.context.limits.heartbeat);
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
        self.announce_log_summary(outbox);
        self.member_changes.respond_to_requests(&mut self.context, outbox);
        self.leases.tick(&mut self.context, outbox);
        for (fetch, entries) in self.fetches.tick() {
            self.context.node.fetched(fetch, entries);
        }
        self.checkpoints.tick(&mut self.context, outbox);
        self.tick_values(outbox);
        self.tend_archive();
        self.space.tick(&mut self.context, &mut self.checkpoints, &self.health, outbox);
        let findings = self.findings();
        self.health.tick(&mut self.context, findings, self.transfer.is_some(), outbox);
        self.leases.clock.is_stopped = self.health.are_all_unprotected(&self.context);
    }

    fn on_peer(&mut self, from: NodeId, message: PeerMessage, outbox: &mut Outbox) {
        match message {
            PeerMessage::Raft(ref message) if self.has_no_memory_for(message) => {}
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
            PeerMessage::LogSummary(theirs) => {
                let own = self.log_summary(from);
                self.timelines.on_log_summary(&mut self.context, from, (own, &theirs), outbox);
            }
            PeerMessage::ReadinessRequest(request) => {
                self.on_readiness_request(from, request, outbox)
            }
            PeerMessage::Readiness(readiness) => {
                self.member_changes.readiness.on_response(from, readiness)
            }
            PeerMessage::HealthReport(report) => {
                self.context.node.alive(from);
                self.health.on_health_report(&self.context, from, report)
            }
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
        self.timelines.on_connected(peer);
        self.member_changes.readiness.on_connected(peer);
        self.resend(peer, outbox);
    }

    /// Sends what this leader was given and has not decided about, if it leads.
    pub(super) fn resend(&mut self, peer: NodeId, outbox: &mut Outbox) {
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
    pub(super) fn cancel(&mut self) {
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
        self.context.invariants.responded += (before - self.waiting()) as u64;
    }
}

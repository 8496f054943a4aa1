//! Gathers a member's symptoms, exchanges health reports with its peers, and acts on them as the
//! leader.

use super::Times;
use crate::config::HistoryRetention;
use crate::context::Context;
use crate::health::agreement::{Agreement, Retention};
use crate::health::cluster::{ClusterHealth, Observations, judge_cluster};
use crate::health::disk_probes::DiskProbes;
use crate::health::disk_speed::DiskSpeed;
use crate::health::impairment::{Impairment, Impairments};
use crate::health::lag::Lag;
use crate::health::member::{Ailment, Symptoms, judge_member};
use crate::health::pacing::Pacing;
use crate::health::priority::Priorities;
use crate::health::report::{Capacity, Declared, FollowingHealth, HealthReport};
use crate::outbox::Outbox;
use crate::peer::message::PeerMessage;
use crate::read_state::LeaderContact;
use crate::reply::AlarmKind;
use crate::space::disk::DiskLevel;
use crate::state::cluster::alarms::{Alarm, AlarmCause};
use raft::{Index, NodeId, Persist, Term, Ticket};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Everything about health that a member tracks. Times are ticks.
#[derive(Debug)]
pub(crate) struct Health {
    times: Times,
    priority: u32,
    pub(crate) following: FollowingHealth,
    pub(crate) declared: Declared,
    agreement: Agreement,
    is_stopping: bool,
    pub(crate) lag: Lag,
    pub(crate) pacing: Pacing,
    priorities: Priorities,
    pub(crate) last_handover: Option<(Term, NodeId)>,
    pub(crate) disk_speed: DiskSpeed,
    pub(crate) disk_probes: DiskProbes,
    /// The last report of the disk's thread, which measures the space several times a second.
    disk_heard_at: u64,
    /// The last write in flight, and the time since which no write has completed.
    writing: Option<(Ticket, u64)>,
    /// The commit index, and the time since which this leader has waited to raise it.
    committing: (Index, u64),
    /// The last health report of each peer, and the time of its arrival.
    peers: BTreeMap<NodeId, (u64, HealthReport)>,
    /// The capacity of each peer. It stays while the peer is down, because it counts when that returns.
    capacities: BTreeMap<NodeId, Capacity>,
    send_at: u64,
    /// The state that is published.
    pub(crate) seen: Arc<Observations>,
}

/// The faults that the other parts of a member have found.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Findings {
    pub(crate) disk: DiskLevel,
    /// This member's capacity, which its health report includes.
    pub(crate) capacity: Capacity,
    /// Whether this member lacks the space to become a voter.
    pub(crate) is_undersized: bool,
    pub(crate) has_checkpoint_failed: bool,
    /// Whether the restored cluster waits for planned members.
    pub(crate) lacks_members: bool,
    /// Whether the values of the next entry cannot be read.
    pub(crate) is_entry_blocked: bool,
}

impl Health {
    pub(crate) fn new(times: Times, election: Duration, priority: u32) -> Health {
        let own = HealthReport {
            ailment: Some(Ailment::NoLeader),
            lacks_quorum: true,
            priority,
            ..HealthReport::default()
        };
        Health {
            times,
            priority,
            following: FollowingHealth::default(),
            declared: Declared::default(),
            agreement: Agreement::default(),
            is_stopping: false,
            lag: Lag::default(),
            pacing: Pacing::default(),
            priorities: Priorities::default(),
            last_handover: None,
            disk_speed: DiskSpeed::new(election),
            disk_probes: DiskProbes::default(),
            disk_heard_at: 0,
            writing: None,
            committing: (Index(0), 0),
            peers: BTreeMap::new(),
            capacities: BTreeMap::new(),
            send_at: 0,
            seen: Arc::new(Observations { own, ..Observations::default() }),
        }
    }

    pub(crate) fn on_write(&mut self, persist: &Persist, now: u64) {
        self.disk_speed.on_write(persist);
        self.writing = Some((persist.ticket, self.writing.map_or(now, |(_, since)| since)));
    }

    pub(crate) fn on_persisted(&mut self, ticket: Ticket, now: u64) {
        self.disk_heard_at = now;
        if self.disk_speed.on_persisted(ticket) {
            self.disk_probes.note_sync(now);
        }
        self.writing = self.writing.filter(|(last, _)| *last > ticket).map(|(last, _)| (last, now));
    }

    pub(crate) fn on_disk_space(&mut self, now: u64) {
        self.disk_heard_at = now;
    }

    pub(crate) fn is_stopping(&self) -> bool {
        self.is_stopping
    }

    /// Converts a second of this member's clock to that of the majority.
    pub(crate) fn agreed_second(&self, second: u64) -> u64 {
        if second == 0 { 0 } else { second.saturating_add_signed(self.seen.clock_offset) }
    }

    /// See [`Agreement::history`].
    pub(crate) fn agreed_history(&self, own: HistoryRetention) -> Option<HistoryRetention> {
        self.agreement.history(own)
    }

    /// Iterates over the capacities that the other voters have reported.
    pub(crate) fn capacities_of_voters(
        &self,
        context: &Context,
    ) -> impl Iterator<Item = (NodeId, Capacity)> {
        let voters = context.node.membership().voters();
        voters.filter_map(|id| Some((id, *self.capacities.get(&id)?)))
    }

    /// Discards a peer's health report, because its process may have ended.
    pub(crate) fn forget(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
    }

    /// Returns the last entry that a peer has reported as applied and durable.
    pub(crate) fn reached_by(&self, peer: NodeId) -> Index {
        self.peers.get(&peer).map_or(Index(0), |(_, report)| report.reached)
    }

    /// Iterates over the peers that report an impairment.
    pub(crate) fn peers_with(&self, impairment: Impairment) -> impl Iterator<Item = NodeId> {
        self.peers
            .iter()
            .filter(move |(_, (_, it))| it.impairments.contains(impairment))
            .map(|(id, _)| *id)
    }

    /// Returns whether there are connected voters, and all of them report an impairment.
    pub(crate) fn all_peers_have(
        &self,
        membership: &raft::Membership,
        impairment: Impairment,
    ) -> bool {
        let mut voters = self.peers.iter().filter(|(id, _)| membership.is_voter(**id)).peekable();
        voters.peek().is_some() && voters.all(|(_, (_, it))| it.impairments.contains(impairment))
    }

    /// Returns whether a member is [unprotected](Ailment::Unprotected); `None` if that depends on a
    /// health report which this member lacks.
    pub(crate) fn is_unprotected(&self, context: &Context, member: NodeId) -> Option<bool> {
        let cluster = context.state.cluster();
        // A primary refuses clients for the sake of following only while it is about to follow.
        let is_primary = cluster.following.is_primary() && !self.following.refuses_clients;
        if cluster.auth.is_enabled() || !is_primary {
            Some(false)
        } else if member == context.id {
            Some(self.declared.has_root_password)
        } else {
            self.peers.get(&member).map(|(_, report)| report.declared.has_root_password)
        }
    }

    /// Returns whether the leader and all other voters that this member hears are unprotected.
    pub(crate) fn are_all_unprotected(&self, context: &Context) -> bool {
        let is_unprotected = |id| self.is_unprotected(context, id);
        context.status().leader.and_then(is_unprotected) == Some(true)
            && context.node.membership().voters().all(|id| is_unprotected(id) != Some(false))
    }

    fn is_slow(&self, peer: NodeId) -> bool {
        self.peers_with(Impairment::DiskSlow).any(|id| id == peer)
    }

    fn is_disk_stalled(&self, now: u64) -> bool {
        let since = self.writing.map_or(now, |(_, since)| since).min(self.disk_heard_at);
        now - since > self.times.timeout
    }

    pub(crate) fn on_health_report(
        &mut self,
        context: &Context,
        from: NodeId,
        mut report: HealthReport,
    ) {
        let seconds = [std::mem::take(&mut report.second), context.next_second];
        self.agreement.note(from, report.declared, seconds, context.now);
        // A report from before the peer's first tick has no capacity.
        if report.capacity.quotas.size > 0 && report.capacity.quotas.memory > 0 {
            self.capacities.insert(from, report.capacity);
        }
        self.peers.insert(from, (context.now, report));
    }

    pub(crate) fn on_stopping(
        &mut self,
        context: &mut Context,
        findings: Findings,
        outbox: &mut Outbox,
    ) {
        self.is_stopping = true;
        self.observe(context, findings, outbox);
    }

    /// Sends this member's health report to a new peer connection, so that it precedes its votes.
    pub(crate) fn on_supports(&self, peer: NodeId, outbox: &mut Outbox) {
        // Before the first tick, the last report lacks the settings.
        let report = HealthReport { declared: self.declared, ..self.seen.own.clone() };
        outbox.peers.push((peer, PeerMessage::HealthReport(report)));
    }

    /// Begins the next measurement of the lag, if it is due and there is a leader.
    pub(crate) fn measure_lag(&mut self, context: &mut Context) {
        let now = context.now;
        if self.lag.is_due(now) && context.node.read(Lag::READ).is_ok() {
            self.lag.on_asked(now, self.times);
        }
    }

    /// Notes a round's progress. Returns whether it may end an ailment.
    pub(crate) fn note_progress(&mut self, context: &Context) -> bool {
        self.lag.advance(reached(context)) && self.seen.own.ailment.is_some()
    }

    /// Runs at each tick. No transfer of leadership begins while a requested one `is_transferring`.
    pub(crate) fn tick(
        &mut self,
        context: &mut Context,
        findings: Findings,
        is_transferring: bool,
        outbox: &mut Outbox,
    ) {
        let (now, times, status) = (context.now, self.times, context.status());
        let leads = status.leader == Some(status.id);
        let is_committing = leads && status.last.index > status.commit;
        if !is_committing || status.commit != self.committing.0 {
            self.committing = (status.commit, now);
        }
        self.peers.retain(|_, (at, _)| now - *at <= times.timeout);
        self.agreement.retain(|id| !context.known_members().removed.contains(&id));
        self.capacities.retain(|id, _| !context.known_members().removed.contains(id));
        self.observe(context, findings, outbox);
        outbox.probes_disk |= self.begins_probe(now, status.leader);
        let peers = self.peers.iter().filter(|_| leads);
        let behind = peers.filter(|(_, (_, report))| report.ailment == Some(Ailment::Behind));
        let behind = behind.map(|(id, (_, report))| (*id, report.reached)).collect();
        self.pacing.tick(now, times, status, &behind);
        let own_rank = self.seen.own.rank();
        let is_outranked = self.peers.values().any(|(_, it)| it.rank() > own_rank);
        let mut fit = if is_outranked { self.fit_to_lead(context) } else { BTreeMap::new() };
        // A slow disk outweighs any priority, but not a leader that copies nothing from its source.
        let lacks_source = self.following.lacks_source;
        fit.retain(|id, rank| *rank > own_rank && (lacks_source || !self.is_slow(*id)));
        if leads && self.seen.own.ailment == Some(Ailment::CannotCommit) {
            fit.extend(self.better_connected(context));
        }
        self.priorities.note_leader(status.leader);
        let is_ready = |id| !is_transferring && context.node.keeps_up(id);
        if let Some(to) = self.priorities.tick(now, times, &fit, is_ready) {
            // It fails only for a member that is no voter after a pending change of members.
            let _ = context.node.transfer(Some(to));
            (self.last_handover, context.has_news) = (Some((status.term, to)), true);
        }
    }

    fn begins_probe(&mut self, now: u64, leader: Option<NodeId>) -> bool {
        let healthy = self.peers.values().filter(|(_, report)| report.ailment.is_none());
        self.disk_probes.note_cluster(leader, healthy.count());
        if self.disk_speed.is_in_doubt() {
            self.disk_probes.request();
        }
        self.writing.is_none()
            && self.disk_probes.begins(now, self.times, self.disk_speed.is_slow())
    }

    /// Returns the member that should follow this leader, unless disks and ranks make no difference.
    pub(crate) fn preferred_successor(&self, context: &Context) -> Option<NodeId> {
        let mut fit = self.fit_to_lead(context);
        fit.retain(|id, _| context.node.keeps_up(*id));
        let merit = |id: &NodeId| (!self.is_slow(*id), self.peers[id].1.rank());
        let best = fit.into_keys().max_by_key(merit)?;
        self.peers.keys().any(|id| merit(id) < merit(&best)).then_some(best)
    }

    /// Returns this member's verdict on the cluster.
    pub(crate) fn of_cluster(&self, context: &Context) -> ClusterHealth {
        judge_cluster(context.id, &self.seen, context.known_members(), Index(0))
    }

    /// Returns the rank of each peer that could take over from this leader, and would reach
    /// every member that this one reaches.
    pub(crate) fn fit_to_lead(&self, context: &Context) -> BTreeMap<NodeId, u64> {
        let (node, peers) = (&context.node, &self.peers);
        let leads = node.status().leader == Some(context.id);
        let hears = |one: &HealthReport, other: NodeId| one.heard.contains_key(&other);
        let reaches_all = |id: NodeId, report: &HealthReport| {
            let mut others = peers.iter().filter(|(other, _)| **other != id);
            others.all(|(other, (_, theirs))| hears(report, *other) && hears(theirs, id))
        };
        let is_of_disk = |id, alarm: Alarm| alarm.member == id && alarm.cause == AlarmCause::Disk;
        let is_fit = |id: NodeId, report: &HealthReport| {
            report.ailment.is_none()
                && context.alarms().iter().all(|alarm| !is_of_disk(id, alarm))
                && node.membership().is_voter(id)
                && !node.is_changing_members()
                && !context.known_members().removed.contains(&id)
                && reaches_all(id, report)
        };
        let fit = peers.iter().filter(|(id, (_, report))| leads && is_fit(**id, report));
        fit.map(|(id, (_, report))| (*id, report.rank())).collect()
    }

    /// Returns the rank of each voter that may reach a quorum with working disks, if this leader
    /// reaches none. No election would replace this leader, because members with failed disks
    /// still respond to its heartbeats.
    fn better_connected(&self, context: &Context) -> BTreeMap<NodeId, u64> {
        if self.reaches_working_quorum(context) {
            return BTreeMap::new();
        }
        let membership = context.node.membership();
        let has_failed = |id: NodeId| {
            let ailment = self.peers.get(&id).and_then(|(_, report)| report.ailment);
            ailment.is_some_and(Ailment::prevents_acknowledging)
        };
        let is_better = |peer: NodeId, report: &HealthReport| {
            let counts =
                |id: NodeId| id == peer || report.heard.contains_key(&id) && !has_failed(id);
            // The peer reports this ailment only if it has a leader and its own disk works.
            report.ailment == Some(Ailment::CannotCommit)
                && membership.is_voter(peer)
                && membership.is_quorum(counts)
        };
        let better = self.peers.iter().filter(|(id, (_, report))| is_better(**id, report));
        better.map(|(id, (_, report))| (*id, report.rank())).collect()
    }

    /// Judges this member. Sends and publishes the result at each interval, and when it changes.
    pub(crate) fn observe(
        &mut self,
        context: &mut Context,
        findings: Findings,
        outbox: &mut Outbox,
    ) {
        let (symptoms, now, seen) = (self.symptoms(context, findings), context.now, &self.seen);
        let (ailment, lacks_quorum) = (judge_member(symptoms), symptoms.lacks_quorum);
        let peers = &self.peers;
        let has_news = (ailment, lacks_quorum) != (seen.own.ailment, seen.own.lacks_quorum)
            || self.following != seen.own.following
            || self.declared != seen.own.declared
            || !peers.keys().eq(seen.own.heard.keys());
        let is_due = has_news || self.send_at <= now;
        let was_seen =
            |(id, (_, report)): (&NodeId, &(u64, HealthReport))| seen.peers.get(id) == Some(report);
        if !is_due && peers.iter().all(was_seen) {
            return;
        }
        let heard = peers.iter().map(|(id, (_, report))| (*id, report.reached)).collect();
        let (reached, priority) = (reached(context), self.priority);
        let (following, declared) = (self.following, self.declared);
        let impairments = Impairments::of(|impairment| self.has(context, findings, impairment));
        let own = HealthReport {
            ailment,
            impairments,
            lacks_quorum,
            reached,
            priority,
            following,
            heard,
            capacity: findings.capacity,
            declared,
            second: 0,
        };
        let peers = peers.iter().map(|(id, (_, report))| (*id, report.clone())).collect();
        if is_due {
            self.send_at = now + self.times.interval;
            let receivers = context.supported_levels.connected();
            let sent = || HealthReport { second: context.next_second, ..own.clone() };
            outbox.peers.extend(receivers.map(|peer| (peer, PeerMessage::HealthReport(sent()))));
        }
        let (membership, retention) =
            (context.node.membership().clone(), self.longest_retention(context));
        let clock_offset = self.agreement.clock_offset(now, self.times);
        let password_holder =
            declared.has_root_password.then_some(context.id).or(self.agreement.password_holder());
        let seen =
            Observations { own, peers, membership, retention, clock_offset, password_holder };
        if seen != *self.seen {
            (self.seen, context.has_news) = (Arc::new(seen), true);
        }
    }

    /// Returns whether all voters have declared their settings since this member's start.
    pub(crate) fn knows_settings(&self, context: &Context) -> bool {
        context.node.membership().voters().all(|id| id == context.id || self.agreement.knows(id))
    }

    /// A voter that this member has not heard since its start may keep everything.
    fn longest_retention(&self, context: &Context) -> Retention {
        let longest = self.agreement.retention(self.declared.retention);
        if self.knows_settings(context) {
            longest
        } else {
            Retention { seconds: u64::MAX, ..longest }
        }
    }

    fn has(&self, context: &Context, findings: Findings, impairment: Impairment) -> bool {
        let Health { agreement, declared: own, times, .. } = self;
        match impairment {
            Impairment::ClockDiffers => agreement.is_clock_different(context.now, *times),
            Impairment::RetentionDiffers => {
                own.retention.seconds > 0 && agreement.retention(own.retention) != own.retention
            }
            Impairment::CompactionDiffers => agreement.is_compaction_different(own.compaction),
            Impairment::JoinDiffers => own.is_split,
            Impairment::RestoreWaits => findings.lacks_members,
            Impairment::HistoryDiffers => own.is_contested,
            Impairment::DiskSlow => self.disk_speed.is_slow(),
            Impairment::CheckpointsFail => findings.has_checkpoint_failed,
            Impairment::ValuesLost => context.state.store().as_view().cache().has_lost(),
            Impairment::EntryBlocked => findings.is_entry_blocked,
        }
    }

    fn symptoms(&mut self, context: &Context, findings: Findings) -> Symptoms {
        let (now, node) = (context.now, &context.node);
        let is_behind = self.lag.is_behind(now, self.times);
        let lacks_leader = match context.leader_contact() {
            LeaderContact::Present => false,
            // A quick election is no ailment, unless the quorum was missing before it.
            LeaderContact::Electing => is_behind || self.seen.own.lacks_quorum,
            LeaderContact::Absent | LeaderContact::LongAbsent => true,
        };
        let alarm = context.alarms().get(context.id, AlarmKind::Corrupt);
        Symptoms {
            is_stopping: self.is_stopping,
            is_disk_full: findings.disk == DiskLevel::Exhausted,
            is_disk_stalled: self.is_disk_stalled(now),
            lacks_leader,
            is_repairing: node.lacks_entries()
                || alarm.is_some_and(|alarm| alarm.cause == AlarmCause::Outvoted),
            is_undersized: findings.is_undersized,
            lacks_quorum: lacks_leader || self.leader_lacks_quorum(context),
            // A member that the log has not admitted yet counts for no quorum.
            is_behind: is_behind || !node.is_admitted(),
            is_unprotected: self.is_unprotected(context, context.id) == Some(true),
        }
    }

    /// Returns whether the leader commits nothing, or would not if it had a write.
    fn leader_lacks_quorum(&self, context: &Context) -> bool {
        let (own, now) = (context.id, context.now);
        let Some(leader) = context.status().leader else { return false };
        if leader != own {
            // A new leader's last health report may date from the election. One that has stepped
            // down sends the same, but has lacked its quorum before.
            let has_lacked = self.seen.own.ailment == Some(Ailment::CannotCommit);
            let shows_fault = |it: &HealthReport| {
                it.lacks_quorum && (has_lacked || it.ailment != Some(Ailment::NoLeader))
            };
            return self.peers.get(&leader).is_some_and(|(_, report)| shows_fault(report));
        }
        now - self.committing.1 > self.times.timeout || !self.reaches_working_quorum(context)
    }

    /// Returns whether this member reaches a quorum that can acknowledge entries.
    fn reaches_working_quorum(&self, context: &Context) -> bool {
        let (own, now) = (context.id, context.now);
        let acknowledges = |id: NodeId| match self.peers.get(&id) {
            Some((_, report)) => !report.ailment.is_some_and(Ailment::prevents_acknowledging),
            None => id == own && !self.is_disk_stalled(now),
        };
        context.node.membership().is_quorum(acknowledges)
    }

    pub(crate) fn assert_invariants(&self, context: &Context) {
        assert!(self.send_at >= context.now, "health reports are sent at each interval");
        assert!(
            self.peers.values().all(|(at, _)| context.now - at <= self.times.timeout),
            "a peer's health report expires after the timeout"
        );
        assert!(
            self.is_stopping == (self.seen.own.ailment == Some(Ailment::Stopping)),
            "a member reports that it is stopping exactly if it is"
        );
        assert!(
            !self.pacing.holds_writes() || self.pacing.is_active(),
            "writes are held only for a member that is behind"
        );
    }
}

/// Returns the last entry that is both applied and synced.
fn reached(context: &Context) -> Index {
    let status = context.status();
    status.applied.min(status.durable)
}

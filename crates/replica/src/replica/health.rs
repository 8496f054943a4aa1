//! Gathers a member's symptoms, exchanges vitals with its peers, and acts on them as the leader.

use super::Replica;
use crate::health::Times;
use crate::health::agreement::{Agreement, Retention};
use crate::health::cluster::{ClusterHealth, Observations, judge_cluster};
use crate::health::disk_speed::DiskSpeed;
use crate::health::impairment::{Impairment, Impairments};
use crate::health::lag::Lag;
use crate::health::member::{Ailment, Symptoms, judge_member};
use crate::health::pacing::Pacing;
use crate::health::priority::Priorities;
use crate::health::vitals::{Declared, FollowingVitals, Vitals};
use crate::outbox::Outbox;
use crate::peer::message::PeerMessage;
use crate::read_state::LeaderContact;
use crate::reply::AlarmKind;
use crate::space::disk::DiskLevel;
use crate::state::cluster::alarms::{Alarm, AlarmCause};
use crate::state::feature_level::FeatureLevel;
use raft::{Index, NodeId, Persist, Term, Ticket};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Everything about health that a member tracks. Times are ticks.
#[derive(Debug)]
pub(super) struct Health {
    times: Times,
    priority: u32,
    pub(super) following: FollowingVitals,
    pub(super) declared: Declared,
    agreement: Agreement,
    pub(super) is_stopping: bool,
    pub(super) lag: Lag,
    pub(super) pacing: Pacing,
    priorities: Priorities,
    pub(super) last_handover: Option<(Term, NodeId)>,
    pub(super) disk_speed: DiskSpeed,
    /// The last report of the disk's thread, which measures the space several times a second.
    disk_heard_at: u64,
    /// The last write in flight, and the time since which no write has completed.
    writing: Option<(Ticket, u64)>,
    /// The commit index, and the time since which this leader has waited to raise it.
    committing: (Index, u64),
    /// The last vitals of each peer, and the time of their arrival.
    peers: BTreeMap<NodeId, (u64, Vitals)>,
    send_at: u64,
    /// The state that is published.
    pub(super) seen: Arc<Observations>,
}

impl Health {
    pub(super) fn new(times: Times, election: Duration, priority: u32) -> Health {
        let own = Vitals {
            ailment: Some(Ailment::NoLeader),
            lacks_quorum: true,
            priority,
            ..Vitals::default()
        };
        Health {
            times,
            priority,
            following: FollowingVitals::default(),
            declared: Declared::default(),
            agreement: Agreement::default(),
            is_stopping: false,
            lag: Lag::default(),
            pacing: Pacing::default(),
            priorities: Priorities::default(),
            last_handover: None,
            disk_speed: DiskSpeed::new(election),
            disk_heard_at: 0,
            writing: None,
            committing: (Index(0), 0),
            peers: BTreeMap::new(),
            send_at: 0,
            seen: Arc::new(Observations { own, ..Observations::default() }),
        }
    }

    pub(super) fn on_write(&mut self, persist: &Persist, now: u64) {
        self.disk_speed.on_write(persist);
        self.writing = Some((persist.ticket, self.writing.map_or(now, |(_, since)| since)));
    }

    pub(super) fn on_persisted(&mut self, ticket: Ticket, now: u64) {
        self.disk_heard_at = now;
        self.disk_speed.on_persisted(ticket);
        self.writing = self.writing.filter(|(last, _)| *last > ticket).map(|(last, _)| (last, now));
    }

    pub(super) fn on_disk_space(&mut self, now: u64) {
        self.disk_heard_at = now;
    }

    /// Converts a second of this member's clock to that of the majority.
    pub(super) fn agreed_second(&self, second: u64) -> u64 {
        if second == 0 { 0 } else { second.saturating_add_signed(self.seen.clock_offset) }
    }

    /// Discards a peer's vitals, because its process may have ended.
    pub(super) fn forget(&mut self, peer: NodeId) {
        self.peers.remove(&peer);
    }

    /// Returns the last entry that a peer has reported as applied and durable.
    pub(super) fn reached_by(&self, peer: NodeId) -> Index {
        self.peers.get(&peer).map_or(Index(0), |(_, vitals)| vitals.reached)
    }

    /// Iterates over the peers that report an impairment.
    pub(super) fn peers_with(&self, impairment: Impairment) -> impl Iterator<Item = NodeId> {
        self.peers
            .iter()
            .filter(move |(_, (_, it))| it.impairments.contains(impairment))
            .map(|(id, _)| *id)
    }

    /// Returns whether there are connected voters, and all of them report an impairment.
    pub(super) fn all_peers_have(
        &self,
        membership: &raft::Membership,
        impairment: Impairment,
    ) -> bool {
        let mut voters = self.peers.iter().filter(|(id, _)| membership.is_voter(**id)).peekable();
        voters.peek().is_some() && voters.all(|(_, (_, it))| it.impairments.contains(impairment))
    }

    fn is_slow(&self, peer: NodeId) -> bool {
        self.peers_with(Impairment::DiskSlow).any(|id| id == peer)
    }

    fn is_disk_stalled(&self, now: u64) -> bool {
        let since = self.writing.map_or(now, |(_, since)| since).min(self.disk_heard_at);
        now - since > self.times.timeout
    }
}

impl Replica {
    pub(super) fn on_vitals(&mut self, from: NodeId, mut vitals: Vitals) {
        let seconds = [std::mem::take(&mut vitals.second), self.time_records.next_second];
        self.health.agreement.note(from, vitals.declared, seconds, self.context.now);
        self.health.peers.insert(from, (self.context.now, vitals));
    }

    pub(super) fn on_stopping(&mut self, outbox: &mut Outbox) {
        self.health.is_stopping = true;
        self.observe(outbox);
    }

    /// Notes the release of a peer that has just connected, and sends it this member's vitals, so
    /// that they precede its votes.
    pub(super) fn on_supports(&mut self, peer: NodeId, level: FeatureLevel, outbox: &mut Outbox) {
        self.context.supported_levels.note(peer, level);
        if level >= FeatureLevel::VITALS {
            outbox.peers.push((peer, PeerMessage::Vitals(self.health.seen.own.clone())));
        }
    }

    /// Begins the next measurement of the lag, if it is due and there is a leader.
    pub(super) fn measure_lag(&mut self) {
        let now = self.context.now;
        if self.health.lag.is_due(now) && self.context.node.read(Lag::READ).is_ok() {
            self.health.lag.on_asked(now, self.health.times);
        }
    }

    /// Notes a round's progress. A recovery is published at once, because a start waits for it.
    pub(super) fn note_progress(&mut self, outbox: &mut Outbox) {
        if self.health.lag.advance(self.reached()) && self.health.seen.own.ailment.is_some() {
            self.observe(outbox);
        }
    }

    /// Runs at each tick.
    pub(super) fn tend_health(&mut self, outbox: &mut Outbox) {
        let (now, times, status) = (self.context.now, self.health.times, self.status());
        let leads = status.leader == Some(status.id);
        let is_committing = leads && status.last.index > status.commit;
        if !is_committing || status.commit != self.health.committing.0 {
            self.health.committing = (status.commit, now);
        }
        self.health.peers.retain(|_, (at, _)| now - *at <= times.timeout);
        let mut agreement = std::mem::take(&mut self.health.agreement);
        let is_member = |id| !self.known_members().removed.contains(&id);
        agreement.retain(is_member);
        self.health.agreement = agreement;
        self.observe(outbox);
        let peers = self.health.peers.iter().filter(|_| leads);
        let behind = peers.filter(|(_, (_, vitals))| vitals.ailment == Some(Ailment::Behind));
        let behind = behind.map(|(id, (_, vitals))| (*id, vitals.reached)).collect();
        self.health.pacing.tick(now, times, status, &behind);
        let own_rank = self.health.seen.own.rank();
        let is_outranked = self.health.peers.values().any(|(_, it)| it.rank() > own_rank);
        let mut fit = if is_outranked { self.fit_to_lead() } else { BTreeMap::new() };
        // A slow disk outweighs any priority, but not a leader that copies nothing from its source.
        let lacks_source = self.health.following.lacks_source;
        fit.retain(|id, rank| *rank > own_rank && (lacks_source || !self.health.is_slow(*id)));
        self.health.priorities.note_leader(status.leader);
        let is_ready = |id| self.transfer.is_none() && self.context.node.keeps_up(id);
        if let Some(to) = self.health.priorities.tick(now, times, &fit, is_ready) {
            // It fails only for a member that is no voter, and those are not fit.
            let _ = self.context.node.transfer(Some(to));
            (self.health.last_handover, self.published) = (Some((status.term, to)), None);
        }
    }

    /// Returns the member that should follow this leader, unless disks and ranks make no difference.
    pub(super) fn preferred_successor(&self) -> Option<NodeId> {
        let mut fit = self.fit_to_lead();
        fit.retain(|id, _| self.context.node.keeps_up(*id));
        let merit = |id: &NodeId| (!self.health.is_slow(*id), self.health.peers[id].1.rank());
        let best = fit.into_keys().max_by_key(merit)?;
        self.health.peers.keys().any(|id| merit(id) < merit(&best)).then_some(best)
    }

    /// Returns this member's verdict on the cluster.
    pub(super) fn cluster_health(&self) -> ClusterHealth {
        judge_cluster(self.context.id, &self.health.seen, self.known_members(), Index(0))
    }

    /// Returns the rank of each peer that could take over from this leader, and would reach
    /// every member that this one reaches.
    pub(super) fn fit_to_lead(&self) -> BTreeMap<NodeId, u64> {
        let (node, peers) = (&self.context.node, &self.health.peers);
        let leads = node.status().leader == Some(self.context.id);
        let hears = |one: &Vitals, other: NodeId| one.heard.contains_key(&other);
        let reaches_all = |id: NodeId, vitals: &Vitals| {
            let mut others = peers.iter().filter(|(other, _)| **other != id);
            others.all(|(other, (_, theirs))| hears(vitals, *other) && hears(theirs, id))
        };
        let is_of_disk = |id, alarm: Alarm| alarm.member == id && alarm.cause == AlarmCause::Disk;
        let is_fit = |id: NodeId, vitals: &Vitals| {
            vitals.ailment.is_none()
                && self.context.state.cluster().alarms.iter().all(|alarm| !is_of_disk(id, alarm))
                && node.membership().is_voter(id)
                && !node.is_changing_members()
                && !self.known_members().removed.contains(&id)
                && reaches_all(id, vitals)
        };
        let fit = peers.iter().filter(|(id, (_, vitals))| leads && is_fit(**id, vitals));
        fit.map(|(id, (_, vitals))| (*id, vitals.rank())).collect()
    }

    /// Judges this member. Sends and publishes the result at each interval, and when it changes.
    fn observe(&mut self, outbox: &mut Outbox) {
        let (symptoms, now, seen) = (self.symptoms(), self.context.now, &self.health.seen);
        let (ailment, lacks_quorum) = (judge_member(symptoms), symptoms.lacks_quorum);
        let peers = &self.health.peers;
        let has_news = (ailment, lacks_quorum) != (seen.own.ailment, seen.own.lacks_quorum)
            || self.health.following != seen.own.following
            || self.health.declared != seen.own.declared
            || !peers.keys().eq(seen.own.heard.keys());
        let is_due = has_news || self.health.send_at <= now;
        let was_seen = |(id, (_, vitals)): (&NodeId, &(u64, Vitals))| {
            seen.peers.get(id).is_some_and(|seen| seen.as_ref() == Some(vitals))
        };
        if !is_due && peers.iter().all(was_seen) {
            return;
        }
        let heard = peers.iter().map(|(id, (_, vitals))| (*id, vitals.reached)).collect();
        let (reached, priority) = (self.reached(), self.health.priority);
        let (following, declared) = (self.health.following, self.health.declared);
        let impairments = Impairments::of(|impairment| self.has(impairment));
        let own = Vitals {
            ailment,
            impairments,
            lacks_quorum,
            reached,
            priority,
            following,
            heard,
            declared,
            second: 0,
        };
        let reported = peers.iter().map(|(id, (_, vitals))| (*id, Some(vitals.clone())));
        let peers = self.older_peers().map(|id| (id, None)).chain(reported).collect();
        if is_due {
            self.health.send_at = now + self.health.times.interval;
            let receivers = self.context.supported_levels.supporting(FeatureLevel::VITALS);
            let sent = || Vitals { second: self.time_records.next_second, ..own.clone() };
            outbox.peers.extend(receivers.map(|peer| (peer, PeerMessage::Vitals(sent()))));
        }
        let (membership, retention) = (self.membership().clone(), self.longest_retention());
        let clock_offset = self.health.agreement.clock_offset(now, self.health.times);
        let seen = Observations { own, peers, membership, retention, clock_offset };
        if seen != *self.health.seen {
            (self.health.seen, self.published) = (Arc::new(seen), None);
        }
    }

    /// A voter that this member has not heard since its start may keep everything.
    fn longest_retention(&self) -> Retention {
        let Health { agreement, declared, .. } = &self.health;
        let longest = agreement.retention(declared.retention);
        let knows_all =
            self.membership().voters().all(|id| id == self.context.id || agreement.knows(id));
        if knows_all { longest } else { Retention { seconds: u64::MAX, ..longest } }
    }

    fn has(&self, impairment: Impairment) -> bool {
        let Health { agreement, declared: own, times, .. } = &self.health;
        match impairment {
            Impairment::ClockDiffers => agreement.is_clock_different(self.context.now, *times),
            Impairment::RetentionDiffers => {
                own.retention.seconds > 0 && agreement.retention(own.retention) != own.retention
            }
            Impairment::CompactionDiffers => agreement.is_compaction_different(own.compaction),
            Impairment::JoinDiffers => own.is_split,
            Impairment::DiskSlow => self.health.disk_speed.is_slow(),
            Impairment::CheckpointsFail => self.checkpoints.failure.is_some(),
            Impairment::ValuesLost => self.context.state.store().as_view().cache().has_lost(),
            Impairment::EntryBlocked => self.is_entry_blocked(),
        }
    }

    fn symptoms(&mut self) -> Symptoms {
        let (now, node) = (self.context.now, &self.context.node);
        let is_behind = self.health.lag.is_behind(now, self.health.times);
        let lacks_leader = match self.leader_contact() {
            LeaderContact::Present => false,
            // A quick election is no ailment, unless the quorum was missing before it.
            LeaderContact::Electing => is_behind || self.health.seen.own.lacks_quorum,
            LeaderContact::Absent | LeaderContact::LongAbsent => true,
        };
        let alarm = self.context.state.cluster().alarms.get(self.context.id, AlarmKind::Corrupt);
        Symptoms {
            is_stopping: self.health.is_stopping,
            is_disk_full: self.space.disk.level() == DiskLevel::Exhausted,
            is_disk_stalled: self.health.is_disk_stalled(now),
            lacks_leader,
            is_repairing: node.lacks_entries()
                || alarm.is_some_and(|alarm| alarm.cause == AlarmCause::Outvoted),
            is_undersized: self.shortage().is_some(),
            lacks_quorum: lacks_leader || self.leader_lacks_quorum(),
            // A member that the log has not admitted yet counts for no quorum.
            is_behind: is_behind || !node.is_admitted(),
        }
    }

    /// Returns whether the leader commits nothing, or would not if it had a write.
    fn leader_lacks_quorum(&self) -> bool {
        let (health, own, now) = (&self.health, self.context.id, self.context.now);
        let Some(leader) = self.status().leader else { return false };
        if leader != own {
            // A new leader's last vitals may date from the election. One that has stepped down
            // sends the same, but has lacked its quorum before.
            let has_lacked = health.seen.own.ailment == Some(Ailment::CannotCommit);
            let reports = |it: &Vitals| {
                it.lacks_quorum && (has_lacked || it.ailment != Some(Ailment::NoLeader))
            };
            return health.peers.get(&leader).is_some_and(|(_, vitals)| reports(vitals));
        }
        let acknowledges = |id: NodeId| match health.peers.get(&id) {
            Some((_, vitals)) => !vitals.ailment.is_some_and(Ailment::prevents_acknowledging),
            None if id == own => !health.is_disk_stalled(now),
            None => self.older_peers().any(|peer| peer == id),
        };
        now - health.committing.1 > health.times.timeout
            || !self.membership().is_quorum(acknowledges)
    }

    /// Iterates over the connected peers whose release sends no vitals.
    fn older_peers(&self) -> impl Iterator<Item = NodeId> {
        self.context.supported_levels.lacking(FeatureLevel::VITALS)
    }

    /// Returns the last entry that is both applied and synced.
    fn reached(&self) -> Index {
        let status = self.status();
        status.applied.min(status.durable)
    }
}

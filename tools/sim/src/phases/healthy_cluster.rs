//! Liveness rules for a cluster with fast disks and links and almost no load. Each rule introduces
//! a specific fault, and checks that leadership stays stable or moves where it must.

use crate::clients::pending::Purpose;
use crate::cluster::{Cluster, Event};
use crate::marks::Mark;
use crate::node::expected_log::Logged;
use crate::node::process::Death;
use crate::scenario::Micros;
use raft::{Index, NodeId, RoleName, Term};
use replica::{Header, Input, RequestKind};
use std::time::Duration;

/// Duration of a message or a write.
pub(crate) const FAST: Micros = 100;

impl Cluster {
    pub(crate) fn healthy_cluster(&mut self) {
        self.make_fast();
        self.keeps_leader_when_idle();
        self.keeps_lease_without_leader();
        self.connects_all();
        self.expires_lease_in_time();
        self.connects_all();
        self.serves_leases_under_constraints();
        self.connects_all();
        self.keeps_leader_during_long_message();
        self.keeps_leader_when_reconnected();
        self.connects_all();
        self.keeps_leader_when_follower_returns();
        self.connects_all();
        self.transfers_to_reachable_member();
        self.connects_all();
        self.replaces_isolated_leader();
        self.connects_all();
        self.replaces_entry_on_quorum();
        self.connects_all();
        self.recovers_forgetful_follower();
        self.connects_all();
        self.catches_up_by_checkpoint();
        self.writes_checkpoints();
    }

    fn make_fast(&mut self) {
        (self.scenario.delay, self.scenario.write) = (FAST, FAST);
        self.network.set_delay(FAST);
        // Delayed messages from the fault phase must not arrive during the checks.
        let now = self.events.now();
        for id in self.ids() {
            self.ids().into_iter().for_each(|to| self.network.reset((id, to), now));
        }
        for process in self.nodes.machines.iter_mut().filter_map(|machine| machine.process.as_mut())
        {
            process.streams.pace = 0;
            process.slice_takes = Duration::from_micros(20);
        }
    }

    /// Returns the leader, its term, and the last committed entry that no time record accounts for.
    /// Those follow other entries by up to two seconds, and their padding may bring a checkpoint.
    fn leadership(&self) -> Option<(NodeId, Term, Index)> {
        let status = self.leader().and_then(|leader| self.status(leader))?;
        let kind = |logged: &Logged| Header::decode(&logged.entry.payload).ok().map(|it| it.0.kind);
        let is_for_time = |pair: &[Logged]| {
            matches!(
                (kind(&pair[0]), kind(&pair[1])),
                (_, Some(RequestKind::TimeRecord))
                    | (Some(RequestKind::TimeRecord), Some(RequestKind::TakeCheckpoint))
            )
        };
        let last = self.oracle.committed.windows(2).rfind(|pair| !is_for_time(pair))?;
        Some((status.id, status.term, last[1].entry.at.index))
    }

    /// Checks that an idle cluster keeps its leader and appends nothing to its log.
    fn keeps_leader_when_idle(&mut self) {
        let election = self.scenario.members.election();
        // Lets the messages arrive that were in flight when the cluster became idle, and the two
        // checkpoints pass that follow a compaction.
        self.run_until(self.events.now() + 8 * election);
        let before = self.leadership();
        assert!(before.is_some(), "an idle cluster has no leader");
        self.run_until(self.events.now() + 4 * election);
        let after = self.leadership();
        assert!(before == after, "an idle cluster's leadership changed: {before:?} to {after:?}");
    }

    /// Checks that a leader stays while one of its messages takes longer than an election timeout:
    /// the bytes that arrive are signs of life.
    fn keeps_leader_during_long_message(&mut self) {
        let may_tell = self.scenario.size > 2 && self.faults.rng.one_in(2);
        let Some((leader, term, _)) = self.leadership().filter(|_| may_tell) else { return };
        let lasts = 4 * self.scenario.members.election();
        let asking = self.clients.put_long(leader, 4 << 10, self.events.now());
        self.set_pace(leader, lasts / 4);
        self.post(asking);
        self.disturb_until(self.events.now() + 2 * lasts);
        self.run_until(self.events.now() + lasts);
        let after = self.leadership().map(|(leader, term, _)| (leader, term));
        assert!(
            after == Some((leader, term)),
            "n{leader} sends a long message, and now {after:?} leads"
        );
        self.marks.sometimes(Mark::LongMessageArrives, true);
        self.set_pace(leader, 0);
        self.converges(&self.ids(), "everybody, after a long message,");
    }

    /// Sets the time that links from a member take for 1 KiB.
    fn set_pace(&mut self, id: NodeId, pace: Micros) {
        if let Some(process) = &mut self.machine(id).process {
            process.streams.pace = pace;
        }
    }

    /// Checks that a leader stays when all its connections break and all but one are there again at
    /// once: followers that have one protect it from the one that has none, though they have not
    /// heard from it yet.
    fn keeps_leader_when_reconnected(&mut self) {
        let settings = self.scenario.members.clone();
        let is_protected = settings.pre_vote && settings.check_quorum;
        // Where an election timeout is short, so is the time in which it matters.
        let may_tell = is_protected && settings.election_ticks >= 20 && self.scenario.size > 2;
        // A longer silence replaces the leader by itself, and a faster clock makes it look longer.
        let may_tell = may_tell
            && settings.silence_ticks_min() > Some(settings.heartbeat_ticks + 6)
            && !self.clocks_differ(120);
        let Some((leader, term, _)) = self.leadership().filter(|_| may_tell) else { return };
        let mut others = self.ids();
        others.retain(|id| *id != leader);
        // The one that asks first.
        let victim = others.remove(0);
        let silence = self.events.now() + 4 * settings.tick;
        for other in &others {
            self.network.clog((leader, *other), silence);
            self.reset(leader, *other);
        }
        self.is_healthy = true;
        self.run_until(self.events.now() + 30 * FAST);
        self.is_healthy = false;
        let is_open =
            |id: &NodeId| self.process(*id).is_some_and(|process| process.streams.is_open(leader));
        if !others.iter().all(is_open) {
            return self.converges(&self.ids(), "everybody, after a blip,");
        }
        let number = self.faults.next_cut();
        self.network.cut(number, vec![(victim, leader), (leader, victim)]);
        self.reset(leader, victim);
        self.run_until(silence + settings.election() / 4);
        let after = self.leadership().map(|(leader, term, _)| (leader, term));
        assert!(
            after == Some((leader, term)),
            "only n{victim} is cut off from n{leader}, which led term {term}; now {after:?} leads"
        );
        self.events.add(0, Event::HealCut(number));
        self.converges(&self.ids(), "everybody, after a blip,");
    }

    /// Checks that a follower whose disk silently lost acknowledged entries is reported to the
    /// operator, and receives the entries from the next leader.
    fn recovers_forgetful_follower(&mut self) {
        let settings = self.scenario.members.clone();
        let may_tell = self.scenario.size > 2 && self.faults.rng.one_in(2);
        let Some(leader) = self.leader().filter(|_| may_tell) else { return };
        let victim = self.a_follower_of(leader);
        let machine = self.machine(victim);
        machine.may_forget = true;
        machine.disk.schedule_silent_fault(wal::SilentFault::LostWrite, 0);
        let (request, proposal) = self.name_to_publish(leader);
        self.push(leader, Input::Propose { request, proposal });
        self.run_until(self.events.now() + settings.election());
        self.converges(&self.ids(), "everybody, while a disk lies,");
        self.die(victim, Death { of_power: true, operations: None });
        self.events.add(1, Event::Start(victim));
        self.run_until(self.events.now() + settings.election());
        if self.machine(victim).has_forgotten {
            self.marks.sometimes(Mark::Forgotten, true);
            self.run_until(self.events.now() + 4 * settings.election());
            let is_reported = self.activity.reported_lost_entries;
            assert!(is_reported, "n{victim} lost acknowledged entries, and no leader reported it");
            let others = self.ids();
            let to = others.into_iter().find(|id| *id != leader && *id != victim);
            let request = self.request(leader, Purpose::Transfer);
            self.push(leader, Input::Transfer { request, to });
        }
        self.converges(&self.ids(), "everybody, after a disk lost something,");
        self.machine(victim).has_forgotten = false;
    }

    /// Waits until all members are connected and have heard their leader since: a check that cuts one
    /// off would else take the quorum from a leader that another member does not reach yet.
    fn connects_all(&mut self) {
        let end = self.events.now() + self.good_time();
        while !self.are_all_connected() {
            assert!(self.events.now() < end, "without faults members are not connected");
            self.let_pass(16);
        }
        self.let_pass(1);
    }

    fn are_all_connected(&self) -> bool {
        let is_open = |from: NodeId, to: NodeId| {
            from == to || self.process(from).is_some_and(|process| process.streams.is_open(to))
        };
        let ids = self.ids();
        ids.iter().all(|from| ids.iter().all(|to| is_open(*from, *to)))
    }

    /// Checks that a follower that is cut off tells its clients so in time, and costs no leader
    /// when it is back.
    fn keeps_leader_when_follower_returns(&mut self) {
        let settings = self.scenario.members.clone();
        let Some(leadership) = self.leadership().filter(|_| self.scenario.size > 2) else { return };
        let victim = self.a_follower_of(leadership.0);
        let number = self.cut_off(victim);
        let begins = self.events.now();
        let asked_at = self.machine(victim).local_time(begins);
        let (request, proposal) = self.name_to_publish(victim);
        self.push(victim, Input::Propose { request, proposal });
        // What is late by less than this is late for the looks at it.
        let ticks = settings.request_ticks_max + 6;
        while self.requests.pending.contains_key(&request) {
            self.disturb_until(self.events.now() + settings.election());
            self.let_pass(16);
            let waits =
                self.nodes.machines[victim.0 as usize - 1].local_time(self.events.now()) - asked_at;
            let max = Duration::from_micros(settings.tick) * ticks;
            assert!(waits <= max, "n{victim} is cut off, and lets a client wait for {waits:?}");
        }
        self.run_until(self.events.now().max(begins + 3 * settings.election()));
        self.events.add(0, Event::HealCut(number));
        self.run_until(self.events.now() + 4 * settings.election());
        // Without them somebody who comes back may disturb.
        if settings.pre_vote && settings.check_quorum {
            let after = self.leadership();
            assert!(
                after == Some(leadership),
                "n{victim} is back; {leadership:?} led, now {after:?}"
            );
        }
        self.converges(&self.ids(), "everybody, after a cut,");
    }

    pub(crate) fn a_follower_of(&mut self, leader: NodeId) -> NodeId {
        let mut others = self.ids();
        others.retain(|id| *id != leader);
        self.faults.rng.pick(&others)
    }

    /// Cuts a member off from all others, until [`Event::HealCut`] with the returned number.
    pub(crate) fn cut_off(&mut self, victim: NodeId) -> u64 {
        let others = self.ids().into_iter().filter(|id| *id != victim);
        let links = others.flat_map(|other| [(victim, other), (other, victim)]).collect();
        let number = self.faults.next_cut();
        self.network.cut(number, links);
        number
    }

    /// Checks that a leader that transfers leadership to anybody chooses a member that it reaches.
    fn transfers_to_reachable_member(&mut self) {
        let election = self.scenario.members.election();
        let Some(leader) = self.leader().filter(|_| self.scenario.size > 2) else { return };
        let victim = self.a_follower_of(leader);
        let number = self.cut_off(victim);
        // At half the speed of ours its clock takes so long for two checks of who is there.
        self.run_until(self.events.now() + 4 * election);
        let request = self.request(leader, Purpose::Transfer);
        self.push(leader, Input::Transfer { request, to: None });
        self.run_until(self.events.now() + election / 2);
        let is_done = !self.requests.pending.contains_key(&request)
            && self.leader().is_some_and(|now| now != leader);
        assert!(is_done, "n{victim} is cut off, and n{leader} transfers leadership to nobody else");
        self.events.add(0, Event::HealCut(number));
        self.converges(&self.ids(), "everybody, after a transfer,");
    }

    /// Checks that a leader that is cut off steps down in time.
    fn replaces_isolated_leader(&mut self) {
        let settings = self.scenario.members.clone();
        let may_tell = settings.check_quorum && self.scenario.size > 2;
        let Some(leader) = self.leader().filter(|_| may_tell) else { return };
        let number = self.cut_off(leader);
        self.run_until(self.events.now() + 4 * settings.election());
        let leads = self.status(leader).is_some_and(|status| status.role == RoleName::Leader);
        assert!(!leads, "n{leader} is cut off, and believes that it leads");
        self.events.add(0, Event::HealCut(number));
        self.converges(&self.ids(), "everybody, after a leader was cut off,");
    }
}

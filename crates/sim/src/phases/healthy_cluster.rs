//! Rules for a healthy cluster of which little is asked: it does nothing by itself,
//! and at once what it is asked for. Disks, links and processors are fast then, so only the members
//! themselves can make anybody wait.

use crate::clients::pending::Purpose;
use crate::clients::workload::Probe;
use crate::cluster::{Cluster, Event};
use crate::marks::Mark;
use crate::node::process::Death;
use crate::scenario::Micros;
use raft::{Index, NodeId, RoleName, Term};
use replica::{Input, PIECE_BYTES_MAX};
use std::collections::BTreeSet;
use std::time::Duration;

/// Duration of a message or a write.
pub(crate) const FAST: Micros = 100;

/// Requests of one kind, at different times between two ticks: one answer may take longer.
pub(crate) const TRIES: u64 = 6;

impl Cluster {
    pub(crate) fn healthy_cluster(&mut self) {
        self.make_fast();
        self.stays_idle();
        self.answers_at_once();
        self.renews_at_once();
        self.keeps_lease_without_leader();
        self.connects_all();
        self.expires_lease_in_time();
        self.connects_all();
        self.keeps_leader_during_long_message();
        self.reads_overtake_long_messages();
        self.keeps_leader_when_reconnected();
        self.connects_all();
        self.keeps_leader_when_follower_returns();
        self.connects_all();
        self.transfers_to_reachable_member();
        self.connects_all();
        self.replaces_isolated_leader();
        self.connects_all();
        self.replaces_crashed_leader();
        self.connects_all();
        self.probes_forgetful_follower_slowly();
        self.connects_all();
        self.needs_one_checkpoint();
        self.writes_checkpoints();
    }

    fn make_fast(&mut self) {
        (self.scenario.delay, self.scenario.write) = (FAST, FAST);
        self.network.set_delay(FAST);
        // Old messages under way would arrive, and be answered, when nobody should say anything.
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

    /// Returns the leader, its term, and the end of its log.
    fn leadership(&self) -> Option<(NodeId, Term, Index)> {
        let status = self.leader().and_then(|leader| self.status(leader))?;
        Some((status.id, status.term, status.last.index))
    }

    /// Checks that an idle cluster sends heartbeats and their answers only, writes nothing, and
    /// keeps its leader.
    fn stays_idle(&mut self) {
        // What was on its way when they came to rest arrives.
        self.run_until(self.events.now() + self.scenario.members.election());
        let (leadership, before) = (self.leadership(), self.activity.work);
        let Some((leader, ..)) = leadership else {
            panic!("nobody asks for anything, and nobody leads");
        };
        let lasts = 4 * self.scenario.members.election();
        self.run_until(self.events.now() + lasts);
        let after = self.leadership();
        assert!(
            leadership == after,
            "nobody asks for anything; {leadership:?} leads, then {after:?}"
        );
        let writes = self.activity.work.writes - before.writes;
        assert!(writes == 0, "nobody asks for anything, and members write {writes} times");
        let messages = self.activity.work.messages - before.messages;
        let max = 2 * self.heartbeats(leader, lasts) * (self.scenario.size - 1);
        assert!(messages <= max, "nobody asks for anything, and members send {messages} messages");
    }

    /// Returns how many heartbeats a leader sends to each peer in this time, at most.
    fn heartbeats(&self, leader: NodeId, lasts: Micros) -> u64 {
        let settings = &self.scenario.members;
        let rate = self.nodes.machines[leader.0 as usize - 1].clock_rate();
        2 + lasts * rate / 1000 / (settings.tick * u64::from(settings.heartbeat_ticks))
    }

    /// Checks that answers wait for no tick.
    fn answers_at_once(&mut self) {
        let tick = self.scenario.members.tick;
        // Shorter ticks are not told from what the way takes.
        if tick < 25_000 {
            return;
        }
        let member = NodeId(1 + self.faults.rng.below(self.scenario.size));
        for probe in [Probe::Write, Probe::Read] {
            let mut sum = 0;
            for _ in 0..TRIES {
                let later = self.faults.rng.below(self.scenario.members.election());
                self.run_until(self.events.now() + later);
                let call = self.events.now();
                let asking = self.clients.probe(member, probe, call);
                let operation = asking.operation;
                self.post(asking);
                while self.clients.waits_for(operation) {
                    self.let_pass(16);
                }
                let end = self.clients.operation(operation).end;
                let end = end.unwrap_or_else(|| {
                    panic!("n{member} has nothing else to do, and does not answer a {probe:?}")
                });
                sum += end - call;
            }
            let mean = sum / TRIES;
            assert!(
                mean < tick / 4,
                "n{member} has nothing else to do, and a {probe:?} takes {mean} us"
            );
        }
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

    /// Checks that a read waits for a piece of a long message, not for all of it.
    fn reads_overtake_long_messages(&mut self) {
        // It costs more than all others of these.
        let may_tell = self.scenario.size > 2 && self.faults.rng.one_in(4);
        let Some(leader) = self.leader().filter(|_| may_tell) else { return };
        let piece = self.scenario.members.election() / 8;
        let asking = self.clients.put_long(leader, 8 * PIECE_BYTES_MAX, self.events.now());
        self.set_pace(leader, piece * 1024 / PIECE_BYTES_MAX as Micros);
        self.post(asking);
        self.disturb_until(self.events.now() + 16 * piece);
        self.run_until(self.events.now() + piece / 2);
        let call = self.events.now();
        let read = self.clients.probe(leader, Probe::Read, call);
        let operation = read.operation;
        self.post(read);
        while self.clients.waits_for(operation) {
            self.let_pass(16);
        }
        let took = self.clients.operation(operation).end.map(|end| end - call);
        assert!(
            took.is_some_and(|took| took < 3 * piece),
            "n{leader} sends a long message, a piece of which takes {piece} us, and a read {took:?}"
        );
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

    /// Checks that a follower whose disk lost acknowledged entries, and cannot tell, is probed no
    /// more often than others, and gets the entries from the next leader.
    fn probes_forgetful_follower_slowly(&mut self) {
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
            let before = self.activity.work.messages;
            let lasts = 4 * settings.election();
            self.run_until(self.events.now() + lasts);
            let messages = self.activity.work.messages - before;
            // Its leader asks it with each heartbeat, and it answers that it does not know.
            let max = 2 * self.heartbeats(leader, lasts) * self.scenario.size;
            assert!(
                messages <= max,
                "n{victim} forgot something, and members send {messages} messages"
            );
            let mut notices = self.activity.notices.keys().map(|(_, notice)| notice);
            let is_told = notices.any(|notice| notice.starts_with("LostEntries"));
            assert!(is_told, "n{victim} forgot something, and no operator is told");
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

    /// Checks that followers notice a crashed leader at once, as their connections break.
    fn replaces_crashed_leader(&mut self) {
        let settings = self.scenario.members.clone();
        // Where an election timeout is short, so is the difference.
        let may_tell = settings.pre_vote && settings.election_ticks >= 20 && self.scenario.size > 2;
        let Some(leader) = self.leader().filter(|_| may_tell) else { return };
        // Heartbeats that are still under way would be taken for signs of life.
        let mut messages = 0;
        while std::mem::replace(&mut messages, self.activity.work.messages)
            != self.activity.work.messages
        {
            self.run_until(self.events.now() + 10 * FAST);
        }
        self.faults.hold_down(BTreeSet::from([leader]));
        self.die(leader, Death { of_power: false, operations: None });
        self.run_until(self.events.now() + settings.election() / 2);
        let states: Vec<_> = self.ids().into_iter().filter_map(|id| self.status(id)).collect();
        // Two may have campaigned at once, and then it takes as long as ever.
        let is_missed = states.iter().any(|status| status.role != RoleName::Follower);
        assert!(is_missed, "n{leader} is dead, and nobody campaigns: {states:?}");
        self.faults.hold_down(BTreeSet::new());
        self.events.add(0, Event::Start(leader));
        self.converges(&self.ids(), "everybody, after a death,");
    }
}

//! Runs in which members come and go while all faults happen.

use crate::clients::auth::Write;
use crate::clients::pending::Purpose;
use crate::clients::workload::Probe;
use crate::cluster::{Cluster, Event};
use crate::marks::Mark;
use crate::node::process::Death;
use raft::NodeId;
use replica::{FeatureLevel, Members, RequestKind};
use wire::log::member_change::Change;
use wire::log::{AddMember, MemberChange, PromoteMember, RemoveMember};

/// Members that join in one run, and members at one time, at most.
const JOINING_MAX: u64 = 5;
const MEMBERS_MAX: usize = 6;

/// The changes that an operator asks for until the list has them. Both may be under way at once.
#[derive(Default)]
struct Operator {
    adds: Option<NodeId>,
    removes: Option<NodeId>,
}

impl Cluster {
    /// Has members added, promoted, replaced and removed until the faults end. Then every change that was begun must be
    /// completed, and all that are left must serve.
    pub(crate) fn churn(&mut self, voters_min: usize) {
        let mut operator = Operator::default();
        while self.events.now() < self.scenario.fault_time {
            self.follow_members(&mut operator);
            if self.faults.rng.one_in(4) {
                self.plan(&mut operator, voters_min);
                self.ask_for_changes(&operator);
            }
        }
        // The last step above can run past the planned end, with faults still active.
        self.scenario.fault_time = self.events.now();
        self.faults.end();
        self.network.heal_except(Vec::new());
        self.ids().into_iter().for_each(|id| self.make_well(id));
        // A delayed forward may still bring a change whose request has timed out.
        let delayed_until = self.network.last_arrival.max(self.events.now());
        let end = delayed_until + 4 * self.good_time();
        while self.events.now() <= delayed_until || !self.has_completed_changes() {
            let (list, counted) = (self.newest_members(), self.oracle.committed_membership());
            assert!(
                self.events.now() < end,
                "without faults consensus counts {counted}, not {list:?}"
            );
            self.follow_members(&mut operator);
        }
        self.follow_members(&mut operator);
        let left: Vec<NodeId> = self.oracle.committed_membership().members().collect();
        self.marks
            .sometimes(Mark::AllMembersReplaced, left.iter().all(|id| id.0 > self.scenario.size));
        self.gets_done(&left, &Probe::ALL, "everybody who is left");
        self.leases_expire();
        self.check_hashes();
    }

    /// Returns the newest list that any member has known; an empty one if it has never changed.
    pub(crate) fn newest_members(&self) -> Members {
        let lists = self.nodes.machines.iter().map(|machine| &machine.known_members);
        lists.max_by_key(|list| list.version).cloned().unwrap_or_default()
    }

    /// Switches a member off for good.
    ///
    /// # Panics
    /// If consensus still counts it.
    pub(crate) fn retire(&mut self, id: NodeId) {
        let counted = self.oracle.committed_membership();
        assert!(!counted.contains(id), "n{id} is said to be gone, and consensus counts {counted}");
        self.machine(id).is_retired = true;
        self.faults.held_down.insert(id);
        if self.is_alive(id) {
            self.die(id, Death { of_power: false, operations: None });
        }
    }

    /// Lets some time pass. Starts a member that was added, and has those end that are gone.
    fn follow_members(&mut self, operator: &mut Operator) {
        self.disturb_until(self.events.now());
        self.let_pass(4);
        self.oracle.check_quorums_overlap(&self.nodes.machines, &mut self.marks);
        let list = self.newest_members();
        if let Some(id) = operator.adds.take_if(|id| list.get(*id).is_some()) {
            self.machine(id).known_members = list.clone();
            self.faults.held_down.remove(&id);
            self.events.add(1, Event::Start(id));
        }
        operator.removes.take_if(|id| list.removed.contains(id));
        for id in self.ids().into_iter().filter(|id| list.is_gone(*id)) {
            if self.knows_of_removal(id) {
                self.retire(id);
            } else if self.faults.rng.one_in(8) {
                // Servers end the streams of a member that is gone, after a moment.
                self.ids()
                    .into_iter()
                    .filter(|peer| *peer != id)
                    .for_each(|peer| self.reset(id, peer));
            }
        }
    }

    /// Draws whom the operator adds and removes next.
    fn plan(&mut self, operator: &mut Operator, voters_min: usize) {
        let counted = self.oracle.committed_membership().members();
        let members: Vec<NodeId> = counted.filter(|id| !self.oracle.has_removed(*id)).collect();
        let has_room =
            members.len() < MEMBERS_MAX && self.nodes.count() < self.scenario.size + JOINING_MAX;
        if operator.adds.is_none() && has_room && self.faults.rng.one_in(6) {
            operator.adds = Some(self.nodes.add());
            self.faults.held_down.extend(operator.adds);
            self.clients.members = self.nodes.count();
        }
        if operator.removes.is_none() && !members.is_empty() && self.faults.rng.one_in(4) {
            let id = self.faults.rng.pick(&members);
            let mut left = self.oracle.settled_voters();
            left.retain(|voter| *voter != id && members.contains(voter));
            operator.removes =
                (left.len() >= voters_min && operator.adds != Some(id)).then_some(id);
        }
    }

    fn ask_for_changes(&mut self, operator: &Operator) {
        if let Some(id) = operator.adds {
            let replaces =
                operator.removes.filter(|_| self.faults.rng.one_in(2)).map_or(0, |id| id.0);
            let (peer_urls, is_learner) =
                (vec![format!("http://n{id}")], self.faults.rng.one_in(3));
            self.ask_anybody(
                id,
                Change::Add(AddMember { peer_urls, is_learner, replaces, ..AddMember::default() }),
            );
        }
        if let Some(id) = operator.removes {
            self.ask_anybody(id, Change::Remove(RemoveMember {}));
        }
        for learner in self.newest_members().all.iter().filter(|member| member.is_learner) {
            if self.faults.rng.one_in(4) {
                self.ask_anybody(learner.id, Change::Promote(PromoteMember {}));
            }
        }
    }

    fn ask_anybody(&mut self, about: NodeId, change: Change) {
        let asked = NodeId(1 + self.faults.rng.below(self.nodes.count()));
        let process = self.process(asked).filter(|process| process.takes_requests());
        if process
            .is_some_and(|process| process.published.cluster.feature_level >= FeatureLevel::MEMBERS)
        {
            let is_strict = self.faults.rng.one_in(4);
            let change = MemberChange { member_id: about.0, is_strict, change: Some(change) };
            let write = Write::new(RequestKind::MemberChange, &change);
            self.propose(asked, Purpose::MemberChange, &self.auth.root(), write);
        }
    }

    /// Returns whether consensus counts the members that the list has, the others have ended, and no change is on its way.
    fn has_completed_changes(&self) -> bool {
        let Some(leader) = self.leader().and_then(|id| self.process(id)) else { return false };
        let (state, counted) = (&leader.published, self.oracle.committed_membership());
        let role = |id| counted.contains(id).then(|| !counted.is_voter(id));
        let has_ended = |id: &NodeId| self.nodes.machines[id.0 as usize - 1].is_retired;
        let follows = |id| {
            self.status(id).is_some_and(|status| {
                (status.term, status.applied) == (state.status.term, state.status.last.index)
            })
        };
        !counted.is_joint()
            && counted.members().all(follows)
            && state
                .cluster
                .members
                .all
                .iter()
                .all(|member| role(member.id) == Some(member.is_learner))
            && state.known_members.removed.iter().all(has_ended)
            && self.requests.pending.values().all(|asked| asked.what != Purpose::MemberChange)
    }
}

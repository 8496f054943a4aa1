//! Rules about whom consensus counts.

use crate::check::oracle::Oracle;
use crate::marks::{Mark, Marks};
use crate::node::machine::Machine;
use raft::{Membership, NodeId, Position};
use replica::Members;

impl Oracle {
    /// Returns the members that the last committed entry names which names any.
    pub(crate) fn committed_membership(&self) -> &Membership {
        self.last_membership(|at| {
            self.committed.get(at.index.0 as usize - 1).is_some_and(|it| it.entry.at == at)
        })
    }

    /// Returns the voters; none while the committed membership is joint.
    pub(crate) fn settled_voters(&self) -> Vec<NodeId> {
        let membership = self.committed_membership();
        membership.voters().filter(|_| !membership.is_joint()).collect()
    }

    /// Checks that a member's list leaves out no removed member that consensus still counts.
    pub(crate) fn check_listed(&self, at: NodeId, members: &Members) {
        for id in members.removed.iter() {
            assert!(
                members.listed().iter().any(|member| member.id == *id)
                    || !self.committed_membership().is_voter(*id),
                "n{at} no longer lists n{id}, and consensus counts {}",
                self.committed_membership()
            );
        }
    }

    /// Checks that no two members could be elected without a vote in common, if all started now from their disks.
    pub(crate) fn check_quorums_overlap(&self, machines: &[Machine], marks: &mut Marks) {
        let whole = || machines.iter().filter(|machine| machine.incomplete_since.is_none());
        // Sets of members are bits.
        let is_quorum =
            |members: &Membership, set: u64| members.is_quorum(|id| set >> id.0 & 1 == 1);
        let candidate = |machine: &Machine| {
            let log = machine.own_log();
            let voters = whole().filter(|voter| voter.own_log().last() <= log.last());
            let votes: u64 = voters.map(|voter| 1 << voter.id.0).sum();
            let members = self.last_membership(|at| log.holds(at));
            is_quorum(members, votes).then_some((machine.id, members, votes))
        };
        let candidates: Vec<_> = whole().filter_map(candidate).collect();
        for (at, (one, ours, our_votes)) in candidates.iter().enumerate() {
            for (other, theirs, their_votes) in candidates[..at].iter().filter(|it| it.1 != *ours) {
                marks.sometimes(Mark::TwoMembershipsMayDecide, true);
                let parts = |set: u64| {
                    is_quorum(ours, our_votes & set) && is_quorum(theirs, their_votes & !set)
                };
                assert!(
                    !(0..=*our_votes).any(parts),
                    "n{one} could be elected by {ours}, and n{other} by {theirs}, without a vote in common"
                );
            }
        }
    }

    fn last_membership(&self, is_held: impl Fn(Position) -> bool) -> &Membership {
        let last =
            self.memberships.iter().rfind(|(at, _)| **at == Position::ORIGIN || is_held(**at));
        last.expect("the origin has one").1
    }
}

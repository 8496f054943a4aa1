//! Members of the cluster, quorums, and the entries that change who the members are.
//!
//! The log itself says who the members are. An entry of its own kind holds a whole [`Membership`],
//! which counts from the moment the entry is in a member's log, committed or not, until the next
//! one. When the entry is replaced, the one before counts again.
//!
//! A change of voters takes two such entries (joint consensus, section 6). The first holds the old
//! and the new voters, and every decision needs a majority of each. It must be committed before the
//! second follows, which holds the new ones alone. So two memberships that follow each other always
//! have a set of voters in common, and no two sets of members can decide without each other.

use crate::entry::{Index, NodeId, Position};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use std::collections::BTreeMap;
use std::fmt;

/// The members of a cluster. In a joint membership (section 6) there are two sets of voters,
/// and every decision needs a majority of each; learners receive the log and decide nothing.
///
/// Each list is ascending. All are short, and looked at for every input.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Membership {
    voters: Vec<NodeId>,
    /// The voters that are being replaced; empty outside of a change of voters.
    outgoing: Vec<NodeId>,
    learners: Vec<NodeId>,
}

/// The memberships of a log, each with the position of its entry. The last one counts.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Memberships {
    /// The cluster's first members, who count while no entry has named others.
    first: Membership,
    /// The memberships that entries have named, ascending. The first of them may stand for entries
    /// before the base of the log.
    named: Vec<(Position, Membership)>,
}

/// The result of an election so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VoteResult {
    /// A quorum granted its votes.
    Won,
    /// A quorum cannot be reached any more.
    Lost,
    /// Neither is decided yet.
    Pending,
}

impl Membership {
    /// Creates a configuration with these voters and nobody else.
    pub fn new(voters: impl IntoIterator<Item = NodeId>) -> Membership {
        Membership { voters: ascending(voters), ..Membership::default() }
    }

    /// Creates a joint membership: decisions need a majority of `voters` and one of `outgoing`.
    pub fn joint(
        voters: impl IntoIterator<Item = NodeId>,
        outgoing: impl IntoIterator<Item = NodeId>,
        learners: impl IntoIterator<Item = NodeId>,
    ) -> Membership {
        Membership {
            voters: ascending(voters),
            outgoing: ascending(outgoing),
            learners: ascending(learners),
        }
    }

    /// Iterates over the voters of both sets, ascending.
    pub fn voters(&self) -> impl Iterator<Item = NodeId> + '_ {
        ascending(self.voters.iter().chain(&self.outgoing).copied()).into_iter()
    }

    /// Iterates over all members that receive the log, ascending.
    pub fn members(&self) -> impl Iterator<Item = NodeId> + '_ {
        ascending(self.voters().chain(self.learners.iter().copied())).into_iter()
    }

    /// Returns whether `id` is a voter.
    pub fn is_voter(&self, id: NodeId) -> bool {
        self.voters.contains(&id) || self.outgoing.contains(&id)
    }

    /// Returns whether `id` is a voter, and is not being replaced.
    pub fn is_incoming(&self, id: NodeId) -> bool {
        self.voters.contains(&id)
    }

    /// Returns whether there are two sets of voters.
    pub fn is_joint(&self) -> bool {
        !self.outgoing.is_empty()
    }

    /// Returns the voter, if there is only one.
    pub fn only_voter(&self) -> Option<NodeId> {
        if let ([only], []) = (&self.voters[..], &self.outgoing[..]) { Some(*only) } else { None }
    }

    /// Returns whether `id` is a member.
    pub fn contains(&self, id: NodeId) -> bool {
        self.is_voter(id) || self.learners.contains(&id)
    }

    /// Counts the voters; in a joint membership, those of the smaller set.
    pub fn voter_count(&self) -> usize {
        self.voter_sets().map(<[NodeId]>::len).min().unwrap_or(0)
    }

    /// Returns whether the members for which `holds` is true are a quorum.
    pub fn is_quorum(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.voter_sets().all(|voters| {
            let count = voters.iter().filter(|id| holds(**id)).count();
            count > voters.len() / 2
        })
    }

    /// Returns how many of the members for which `holds` is true a quorum can do without, whichever
    /// they are; `None` if they are no quorum.
    pub fn spare_voters(&self, holds: impl Fn(NodeId) -> bool) -> Option<usize> {
        let spare = |voters: &[NodeId]| {
            voters.iter().filter(|id| holds(**id)).count().checked_sub(voters.len() / 2 + 1)
        };
        self.voter_sets().map(spare).min().flatten()
    }

    /// Returns whether `holds` is true of a member of every majority, of each set of voters.
    pub fn meets_every_majority(&self, holds: impl Fn(NodeId) -> bool) -> bool {
        self.voter_sets().all(|voters| {
            let others = voters.iter().filter(|id| !holds(**id)).count();
            others <= voters.len() / 2
        })
    }

    /// Returns the highest index that a quorum has reached, when each member has reached
    /// `reached(member)`.
    pub fn quorum_index(&self, reached: impl Fn(NodeId) -> Index) -> Index {
        let majority = |voters: &[NodeId]| {
            let mut all: Vec<Index> = voters.iter().map(|id| reached(*id)).collect();
            all.sort_unstable_by(|a, b| b.cmp(a));
            all[voters.len() / 2]
        };
        self.voter_sets().map(majority).min().unwrap_or_default()
    }

    /// Returns the result of an election after these votes.
    pub fn vote_result(&self, votes: &BTreeMap<NodeId, bool>) -> VoteResult {
        if self.is_quorum(|id| votes.get(&id) == Some(&true)) {
            VoteResult::Won
        } else if self.is_quorum(|id| votes.get(&id) != Some(&false)) {
            VoteResult::Pending
        } else {
            VoteResult::Lost
        }
    }

    /// Returns the membership with which a change to `next` begins. Other learners need no joint one:
    /// they decide nothing.
    pub(crate) fn toward(&self, next: Membership) -> Membership {
        if next.voters == self.voters {
            return next;
        }
        Membership { outgoing: self.voters.clone(), ..next }
    }

    /// Returns whether neither the old nor the new voters have a majority without this member.
    pub(crate) fn is_in_every_majority(&self, id: NodeId) -> bool {
        let needs = |voters: &[NodeId]| voters.len() <= 2 && voters.contains(&id);
        needs(&self.voters) && (self.outgoing.is_empty() || needs(&self.outgoing))
    }

    /// Returns the membership with which a change ends: without the voters that are being replaced.
    pub(crate) fn without_outgoing(&self) -> Membership {
        Membership { outgoing: Vec::new(), ..self.clone() }
    }

    /// Returns whether the cluster can have these members: there are voters, and none is a learner.
    pub(crate) fn is_valid(&self) -> bool {
        !self.voters.is_empty()
            && !self.learners.iter().any(|learner| self.voters.contains(learner))
            && !self.contains(NodeId(0))
    }

    /// Returns whether every quorum of the one shares a member with every quorum of the other,
    /// because both need a majority of the same voters.
    pub(crate) fn shares_voters(&self, other: &Membership) -> bool {
        self.voter_sets().any(|ours| other.voter_sets().any(|theirs| ours == theirs))
    }

    /// Iterates over the sets of voters that must all agree. An empty set agrees to everything.
    fn voter_sets(&self) -> impl Iterator<Item = &[NodeId]> {
        [&self.voters[..], &self.outgoing].into_iter().filter(|voters| !voters.is_empty())
    }
}

/// Sorts ids and leaves out those that repeat others.
fn ascending(ids: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
    let mut ids: Vec<NodeId> = ids.into_iter().collect();
    ids.sort_unstable();
    ids.dedup();
    ids
}

impl Memberships {
    /// Creates the memberships of a log that begins after `base`. `at_base` is the one that an entry
    /// up to there has named, if any did.
    pub(crate) fn new(
        first: Membership,
        base: Position,
        at_base: Option<Membership>,
    ) -> Memberships {
        Memberships {
            first,
            named: at_base.map(|membership| (base, membership)).into_iter().collect(),
        }
    }

    /// Returns the cluster's first members.
    pub(crate) fn first(&self) -> &Membership {
        &self.first
    }

    /// Records that the entry at this position names a membership.
    pub(crate) fn append(&mut self, at: Position, membership: Membership) {
        self.named.push((at, membership));
    }

    /// Forgets those from `from` on, whose entries were replaced.
    pub(crate) fn truncate(&mut self, from: Index) {
        self.named.retain(|(at, _)| at.index < from);
    }

    /// Forgets those that counted for no entry after `base`.
    pub(crate) fn purge(&mut self, base: Index) {
        let gone = self.count_up_to(base).saturating_sub(1);
        self.named.drain(..gone);
    }

    /// Returns the membership that counts now.
    pub(crate) fn latest(&self) -> &Membership {
        self.named.last().map_or(&self.first, |(_, membership)| membership)
    }

    /// Returns the position of the entry that named the latest one; the origin if none did.
    pub(crate) fn latest_at(&self) -> Position {
        self.named.last().map_or(Position::ORIGIN, |(at, _)| *at)
    }

    /// Returns the membership that entries up to `index` have named; `None` if none did.
    pub(crate) fn at(&self, index: Index) -> Option<&Membership> {
        let last = self.count_up_to(index).checked_sub(1)?;
        Some(&self.named[last].1)
    }

    /// Returns the membership that counted before the entry at `index`.
    pub(crate) fn before(&self, index: Index) -> &Membership {
        self.at(index.prev()).unwrap_or(&self.first)
    }

    /// Iterates over the membership at `index` and all later ones.
    pub(crate) fn since(&self, index: Index) -> impl Iterator<Item = &Membership> {
        let later = self.named[self.count_up_to(index)..].iter().map(|(_, membership)| membership);
        [self.before(index.next())].into_iter().chain(later)
    }

    /// Returns whether a committed entry has removed a member. A member that joins sees older entries
    /// that do not name it yet: they remove nobody.
    pub(crate) fn has_removed(&self, id: NodeId, committed: Index) -> bool {
        let earlier = self.named[..self.count_up_to(committed)].iter().map(|(_, earlier)| earlier);
        let was_member =
            [&self.first].into_iter().chain(earlier).any(|earlier| earlier.contains(id));
        was_member && !self.since(committed).any(|membership| membership.contains(id))
    }

    /// Returns whether a member is or was one, as far as the log tells.
    pub(crate) fn has_named(&self, id: NodeId) -> bool {
        self.first.contains(id) || self.named.iter().any(|(_, membership)| membership.contains(id))
    }

    fn count_up_to(&self, index: Index) -> usize {
        self.named.partition_point(|(at, _)| at.index <= index)
    }
}

/// The size of one member in an encoded membership, in bytes.
const MEMBER_BYTES: usize = 9;

/// The roles of a member in an encoded membership.
const VOTER: u8 = 1;
const OUTGOING: u8 = 2;
const LEARNER: u8 = 4;

/// Encodes a membership: for each member, ascending, its id as a little-endian number of 8 bytes, and
/// a byte with its roles: 1 for a voter, 2 for one that is being replaced, 4 for a learner.
pub fn encode_membership(membership: &Membership) -> Bytes {
    let mut bytes = BytesMut::new();
    for id in membership.members() {
        let role = |members: &[NodeId], role| if members.contains(&id) { role } else { 0 };
        bytes.put_u64_le(id.0);
        bytes.put_u8(
            role(&membership.voters, VOTER)
                | role(&membership.outgoing, OUTGOING)
                | role(&membership.learners, LEARNER),
        );
    }
    bytes.freeze()
}

/// Decodes a membership. Returns `None` if `bytes` are not one that a cluster can have.
pub fn decode_membership(mut bytes: &[u8]) -> Option<Membership> {
    if !bytes.len().is_multiple_of(MEMBER_BYTES) {
        return None;
    }
    let mut membership = Membership::default();
    let mut last = NodeId(0);
    while bytes.has_remaining() {
        let (id, roles) = (NodeId(bytes.get_u64_le()), bytes.get_u8());
        if id <= last || roles == 0 || roles > VOTER | OUTGOING | LEARNER {
            return None;
        }
        last = id;
        let Membership { voters, outgoing, learners } = &mut membership;
        for (role, members) in [(VOTER, voters), (OUTGOING, outgoing), (LEARNER, learners)] {
            if roles & role != 0 {
                members.push(id);
            }
        }
    }
    membership.is_valid().then_some(membership)
}

impl fmt::Display for Membership {
    /// Writes `1 2 4, outgoing 1 2 3, learners 5`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let list = |members: &[NodeId]| {
            members.iter().map(NodeId::to_string).collect::<Vec<_>>().join(" ")
        };
        write!(f, "{}", list(&self.voters))?;
        for (role, members) in [("outgoing", &self.outgoing), ("learners", &self.learners)] {
            if !members.is_empty() {
                write!(f, ", {role} {}", list(members))?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::entry::Term;

    fn ids(set: u64) -> impl Iterator<Item = NodeId> {
        (0..6).filter(move |bit| set >> bit & 1 == 1).map(|bit| NodeId(bit + 1))
    }

    fn at(index: u64) -> Position {
        Position::new(Term(1), Index(index))
    }

    /// Counts by hand what `is_quorum` decides.
    fn is_quorum_by_hand(voters: u64, outgoing: u64, yes: u64) -> bool {
        let majority = |set: u64| 2 * (set & yes).count_ones() > set.count_ones() || set == 0;
        majority(voters) && majority(outgoing)
    }

    #[test]
    fn quorums_equal_a_count_by_hand() {
        for voters in 1..64 {
            for outgoing in 0..64 {
                let membership = Membership::joint(ids(voters), ids(outgoing), []);
                for yes in 0..64 {
                    let holds = |id: NodeId| yes >> (id.0 - 1) & 1 == 1;
                    assert_eq!(
                        membership.is_quorum(holds),
                        is_quorum_by_hand(voters, outgoing, yes),
                        "{voters:b} {outgoing:b} {yes:b}"
                    );
                }
            }
        }
    }

    #[test]
    fn any_two_quorums_meet() {
        for voters in 1..32u64 {
            let membership = Membership::new(ids(voters));
            for a in 0..32u64 {
                for b in 0..32u64 {
                    let quorum = |set: u64| membership.is_quorum(|id| set >> (id.0 - 1) & 1 == 1);
                    assert!(!quorum(a) || !quorum(b) || a & b & voters != 0);
                }
            }
        }
    }

    #[test]
    fn the_quorum_index_is_the_highest_that_a_quorum_has_reached() {
        for voters in 1..16u64 {
            for outgoing in 0..16u64 {
                let membership = Membership::joint(ids(voters), ids(outgoing), []);
                for code in 0..256u64 {
                    // Two bits an index, for four members.
                    let reached = |id: NodeId| Index(code >> (2 * (id.0 - 1)) & 3);
                    let expected =
                        (0..=3).rev().find(|i| membership.is_quorum(|id| reached(id).0 >= *i));
                    assert_eq!(membership.quorum_index(reached).0, expected.unwrap());
                }
            }
        }
    }

    #[test]
    fn an_election_is_lost_when_no_quorum_is_left() {
        let membership = Membership::new(ids(0b111));
        let votes = |v: &[(u64, bool)]| v.iter().map(|(id, g)| (NodeId(*id), *g)).collect();
        assert_eq!(membership.vote_result(&votes(&[(1, true)])), VoteResult::Pending);
        assert_eq!(membership.vote_result(&votes(&[(1, true), (2, false)])), VoteResult::Pending);
        assert_eq!(membership.vote_result(&votes(&[(1, true), (2, true)])), VoteResult::Won);
        assert_eq!(
            membership.vote_result(&votes(&[(1, true), (2, false), (3, false)])),
            VoteResult::Lost
        );
    }

    #[test]
    fn learners_decide_nothing() {
        let membership = Membership::joint(ids(0b1), [], ids(0b110));
        assert!(membership.is_quorum(|id| id == NodeId(1)));
        assert!(!membership.is_quorum(|id| id != NodeId(1)));
        assert_eq!(membership.members().count(), 3);
    }
    #[test]
    fn a_membership_is_read_back_and_nothing_else_is_one() {
        let membership = Membership::joint(ids(0b111), ids(0b1_1001), ids(0b10_1000));
        let bytes = encode_membership(&membership);
        assert_eq!(decode_membership(&bytes), Some(membership));
        assert_eq!(decode_membership(&[]), None, "a cluster has voters");
        assert_eq!(decode_membership(&bytes[1..]), None);
        let descending = [&bytes[MEMBER_BYTES..], &bytes[..MEMBER_BYTES]].concat();
        assert_eq!(decode_membership(&descending), None);
        let member = |id: u64, roles: u8| [&id.to_le_bytes()[..], &[roles]].concat();
        assert_eq!(decode_membership(&member(1, VOTER)), Some(Membership::new(ids(1))));
        for (id, roles) in [(0, VOTER), (1, 0), (1, 8), (1, VOTER | LEARNER), (1, OUTGOING)] {
            assert_eq!(decode_membership(&member(id, roles)), None, "{id} {roles}");
        }
    }

    /// All pairs of small memberships, and all quorums of each.
    #[test]
    fn memberships_that_share_voters_decide_nothing_without_each_other() {
        let all = || (1..8u64).flat_map(|voters| (0..8u64).map(move |outgoing| (voters, outgoing)));
        for ((a, b), (c, d)) in all().flat_map(|one| all().map(move |other| (one, other))) {
            let one = Membership::joint(ids(a), ids(b), []);
            let other = Membership::joint(ids(c), ids(d), []);
            let decides = |m: &Membership, set: u64| m.is_quorum(|id| set >> (id.0 - 1) & 1 == 1);
            // Whoever is not in the one set is in the other.
            let part = (0..8).any(|set| decides(&one, set) && decides(&other, 7 & !set));
            assert!(!one.shares_voters(&other) || !part, "{one} and {other}");
        }
    }

    #[test]
    fn the_latest_membership_counts_until_its_entry_is_replaced() {
        let (one, two, three) = (ids(0b1), ids(0b11), ids(0b111));
        let [one, two, three] =
            [Membership::new(one), Membership::new(two), Membership::new(three)];
        let mut memberships = Memberships::new(one.clone(), Position::ORIGIN, None);
        assert_eq!((memberships.latest(), memberships.at(Index(9))), (&one, None));
        memberships.append(at(2), two.clone());
        memberships.append(at(5), three.clone());
        assert_eq!(memberships.latest(), &three);
        assert_eq!(memberships.since(Index(4)).collect::<Vec<_>>(), [&two, &three]);
        memberships.truncate(Index(5));
        assert_eq!(memberships.latest(), &two);
        memberships.append(at(7), three.clone());
        memberships.purge(Index(6));
        assert_eq!((memberships.at(Index(1)), memberships.at(Index(6))), (None, Some(&two)));
        memberships.purge(Index(7));
        assert_eq!((memberships.at(Index(6)), memberships.latest()), (None, &three));
    }

    #[test]
    fn only_a_committed_entry_removes_and_only_who_was_a_member() {
        let mut memberships = Memberships::new(Membership::new(ids(0b11)), Position::ORIGIN, None);
        memberships.append(at(3), Membership::new(ids(0b1)));
        let removed = |memberships: &Memberships, committed| {
            [1, 2, 3].map(|id| memberships.has_removed(NodeId(id), Index(committed)))
        };
        assert_eq!(removed(&memberships, 2), [false, false, false]);
        assert_eq!(removed(&memberships, 3), [false, true, false]);
        memberships.append(at(5), Membership::new(ids(0b11)));
        assert_eq!(removed(&memberships, 3), [false, false, false]);
    }
}

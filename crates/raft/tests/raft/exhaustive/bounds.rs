//! Bounds of a search. Within them it leaves out nothing.

use raft::*;

/// Voters and learners.
pub type Members = (&'static [u64], &'static [u64]);

/// The bounds of one search, with three members.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    /// The members that may campaign in each term. Nobody does after the last, unless a leader asks
    /// for it.
    pub candidates: &'static [&'static [u64]],
    /// The members with which the cluster begins, and those for which leaders are asked in turn.
    pub first: Members,
    pub changes: &'static [Members],
    /// The number of commands that clients propose, in all.
    pub proposals: usize,
    /// The number of reads that clients ask for, in all.
    pub reads: usize,
    /// The number of crashes and restarts, in all.
    pub crashes: usize,
    /// The number of broken connections that leaders hear of, in all.
    pub disconnects: usize,
    /// Whether leaders send heartbeats, as often as they like. For prompt disks only: a leader
    /// counts how long others are stuck, and time would not stand still.
    pub heartbeats: bool,
    /// Limit of the writes under way at a member. With 0, disks are prompt: a write is done at
    /// once.
    pub writes_max: usize,
    /// Limit of the inputs that a driver gives a node before it carries out the effects.
    pub inputs_max: usize,
    /// Whether members purge their logs, at any time. Unless there are `installs`, a peer that needs a
    /// checkpoint stays behind.
    pub purges: bool,
    /// Whether members go on from checkpoints of whatever was applied anywhere, at any time.
    pub installs: bool,
    /// Whether an append holds at most one entry.
    pub single_entries: bool,
    /// Whether pre-vote and check-quorum are on. A follower then hears its leader until its
    /// election timeout.
    pub pre_vote: bool,
    /// Whether followers commit by themselves, and read without a round. Clients then read at
    /// followers too.
    pub fast_paths: bool,
}

impl Bounds {
    /// Allows elections in these terms, and nothing else.
    pub fn elections(candidates: &'static [&'static [u64]]) -> Bounds {
        Bounds {
            candidates,
            first: (&[1, 2, 3], &[]),
            changes: &[],
            proposals: 0,
            reads: 0,
            crashes: 0,
            disconnects: 0,
            heartbeats: false,
            writes_max: 0,
            inputs_max: 1,
            purges: false,
            installs: false,
            single_entries: false,
            pre_vote: false,
            fast_paths: true,
        }
    }

    pub fn ids(&self) -> [NodeId; 3] {
        [1, 2, 3].map(NodeId)
    }

    pub fn first(&self) -> Membership {
        let (voters, learners) = self.first;
        Membership::joint(ids(voters), [], ids(learners))
    }

    pub fn last_term(&self) -> Term {
        Term(self.candidates.len() as u64)
    }

    pub fn may_campaign(&self, id: NodeId, term: Term) -> bool {
        let candidates = self.candidates.get(term.0 as usize - 1);
        candidates.is_some_and(|candidates| candidates.contains(&id.0))
    }

    pub fn prompt_disks(&self) -> bool {
        self.writes_max == 0
    }
}

pub fn ids(numbers: &[u64]) -> impl Iterator<Item = NodeId> {
    numbers.iter().copied().map(NodeId)
}

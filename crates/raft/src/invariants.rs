//! Invariants of a member, checked after every input, in release builds too. A member that finds
//! one broken stops: going on could lose committed entries.
//!
//! `check_state` has the invariants of one state. `check_change` has those of a step, and compares
//! with the state before.

use crate::core_state::Core;
use crate::entry::{HardState, Index, NodeId, Position, Term};
use crate::progress::Progress;
use crate::role::Role;
use crate::status::RoleName;
use std::hash::{Hash, Hasher};

/// The part of the state before the last input with which the next one is compared.
#[derive(Clone, Debug)]
pub(crate) struct Invariants {
    hard_state: HardState,
    role: RoleName,
    last: Position,
    committed: Position,
    applied: Index,
    /// The position of the entry that named the members.
    membership: Position,
    /// The latest term whose leader is known, and that leader.
    known_leader: Option<(Term, NodeId)>,
}

/// See [`crate::Node`]. The other fields repeat the node's own state, and the leader of an earlier
/// term forbids nothing any more.
impl Hash for Invariants {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.known_leader.filter(|(term, _)| *term == self.hard_state.term).hash(state);
    }
}

impl Invariants {
    pub(crate) fn new(core: &Core, role: &Role) -> Invariants {
        Invariants {
            hard_state: core.hard_state,
            role: role.name(),
            last: core.log.last(),
            committed: committed(core),
            applied: core.log.applied(),
            membership: core.log.memberships().latest_at(),
            known_leader: None,
        }
    }

    /// Checks all invariants, then remembers this state.
    pub(crate) fn check(&mut self, core: &Core, role: &Role) {
        check_state(core, role);
        self.check_change(core, role);
        self.remember(core, role);
    }

    fn remember(&mut self, core: &Core, role: &Role) {
        self.hard_state = core.hard_state;
        self.role = role.name();
        self.last = core.log.last();
        // If the index is the same, so is the term: it was just checked.
        if core.log.committed() != self.committed.index {
            self.committed = committed(core);
        }
        self.applied = core.log.applied();
        self.membership = core.log.memberships().latest_at();
        if let Some(leader) = role.leader(core) {
            self.known_leader = Some((core.hard_state.term, leader));
        }
    }

    fn check_change(&self, core: &Core, role: &Role) {
        let now = core.hard_state;
        let log = &core.log;
        assert!(self.hard_state.term <= now.term, "terms never go back");
        if self.hard_state.term == now.term {
            let kept = self.hard_state.vote.is_none() || self.hard_state.vote == now.vote;
            assert!(kept, "one vote a term");
            let led = self.role == RoleName::Leader && role.name() == RoleName::Leader;
            assert!(!led || log.contains(self.last), "a leader never rewrites its own log");
        }
        assert!(self.committed.index <= log.committed(), "the commit index never goes back");
        assert!(log.contains(self.committed), "committed entries stay");
        assert!(self.applied <= log.applied(), "what is applied stays applied");
        if role.name() == RoleName::Leader && log.memberships().latest_at() != self.membership {
            self.check_member_change(core);
        }
        if let (Some((term, before)), Some(leader)) = (self.known_leader, role.leader(core)) {
            assert!(term < now.term || before == leader, "at most one leader in a term");
        }
    }

    /// Checks the change of members that this leader has just made.
    fn check_member_change(&self, core: &Core) {
        let memberships = core.log.memberships();
        let now = memberships.latest();
        let before = memberships.before(memberships.latest_at().index);
        assert!(now.shares_voters(before), "no two sets of members decide without each other");
        // A joint one that is not committed may only be taken back.
        let is_return = before.is_joint() && memberships.before(self.membership.index) == now;
        let is_committed = self.membership.index <= core.log.committed();
        assert!(is_committed || is_return, "one change of members at a time");
    }
}

fn committed(core: &Core) -> Position {
    core.log.position(core.log.committed()).expect("what is committed exists")
}

fn check_state(core: &Core, role: &Role) {
    core.log.assert_invariants();
    let HardState { term, vote } = core.hard_state;
    assert!(core.log.last().term <= term, "the log is no newer than the term");
    let me = core.config.id;
    match role {
        Role::Follower(follower) => {
            assert!(follower.leader() != Some(me), "nobody follows itself");
        }
        Role::Candidate(candidate) => {
            assert!(
                candidate.is_pre_candidate() || vote == Some(me),
                "a candidate votes for itself"
            );
        }
        Role::Leader(leader) => {
            assert!(vote == Some(me), "a leader voted for itself");
            assert!(core.is_voter_still(), "a leader is a voter until its removal is committed");
            let term_start = Position::new(term, leader.term_start());
            assert!(core.log.contains(term_start), "a leader opened its term");
            assert!(core.log.last().term == term, "a leader's last entry is its own");
            for (_, progress) in leader.progress() {
                assert!(progress.matched() < progress.next(), "what is matched was sent");
                assert!(progress.matched() <= core.log.last().index, "peers match what exists");
                let sent = progress.next() <= core.log.last().index.next();
                assert!(sent, "only what exists is sent");
            }
            // A loss at a peer does not undo that an entry was committed.
            let committed = core.log.committed();
            let own = committed < leader.term_start();
            let on_quorum_of =
                |by| leader.is_on_quorum(core, by, committed, Progress::acknowledged);
            // Who the members were when it was committed is not known exactly.
            let on_quorum = || {
                on_quorum_of(core.membership())
                    || core.log.memberships().since(committed).any(on_quorum_of)
            };
            assert!(own || on_quorum(), "what is committed is on a quorum");
        }
    }
}

//! Entries of the log, their positions, and the numbers that name terms, indexes and members.

use bytes::Bytes;
use std::fmt;

/// The id of a member. Never 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u64);

/// Raft's logical clock: at most one leader is elected in each term. 0 before the first election.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Term(pub u64);

/// The index of an entry. The first entry has index 1; 0 is the place before it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Index(pub u64);

/// The term and index of an entry, which name it for ever. The derived order is Raft's "more up to
/// date" (section 5.4.1): the term comes first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    /// The term of the leader that made the entry.
    pub term: Term,
    /// The entry's index in the log.
    pub index: Index,
}

/// The purpose of an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum EntryKind {
    /// An entry without effect. A leader's first one carries its [`crate::Mark`].
    Noop,
    /// A command of the state machine, opaque to the core.
    Command,
    /// Incarnations of members' logs whose votes count from here on; see [`crate::Admission`].
    Admission,
    /// The members of the cluster from here on; see [`crate::Membership`].
    Membership,
}

impl EntryKind {
    /// Returns the number that stands for the kind on disk and on the wire.
    pub fn number(self) -> u8 {
        match self {
            EntryKind::Noop => 0,
            EntryKind::Command => 1,
            EntryKind::Admission => 2,
            EntryKind::Membership => 3,
        }
    }

    /// Returns the kind with this number; `None` if only a newer release knows it.
    pub fn of_number(number: u8) -> Option<EntryKind> {
        [EntryKind::Noop, EntryKind::Command, EntryKind::Admission, EntryKind::Membership]
            .into_iter()
            .find(|kind| kind.number() == number)
    }
}

/// One entry of the replicated log. The payload's bytes are shared, never copied: the same
/// buffer goes to the disk, to the peers and to the state machine.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Entry {
    /// The entry's term and index.
    pub at: Position,
    /// The entry's purpose.
    pub kind: EntryKind,
    /// The command, or the encoded admission, membership or mark.
    pub payload: Bytes,
}

/// The term and vote, which a member must remember across restarts besides its log (figure 2,
/// "persistent state").
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HardState {
    /// The latest term this member has seen.
    pub term: Term,
    /// The member it voted for in that term.
    pub vote: Option<NodeId>,
}

impl Position {
    /// The position before the first entry. Every log holds it.
    pub const ORIGIN: Position = Position { term: Term(0), index: Index(0) };

    /// Creates the position of `index` in `term`.
    pub fn new(term: Term, index: Index) -> Position {
        Position { term, index }
    }

    /// Returns whether an entry can have this position.
    pub(crate) fn is_valid(self) -> bool {
        (1..NUMBER_MAX).contains(&self.term.0) && (1..NUMBER_MAX).contains(&self.index.0)
    }
}

impl Index {
    /// Returns the index after this one. It saturates, because a peer may send any number.
    pub fn next(self) -> Index {
        Index(self.0.saturating_add(1))
    }

    /// Returns the index before this one; 0 for 0.
    pub fn prev(self) -> Index {
        Index(self.0.saturating_sub(1))
    }
}

impl Term {
    /// Returns the term after this one.
    pub fn next(self) -> Term {
        Term(self.0 + 1)
    }
}

impl Entry {
    /// Returns the entry's cost in memory and on the wire, in bytes: its payload and a flat rate
    /// for the rest.
    pub fn bytes(&self) -> usize {
        self.payload.len() + 32
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:x}", self.0)
    }
}

impl fmt::Display for Term {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for Index {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.index, self.term)
    }
}
/// Bounds the terms, indexes and incarnations that a peer may name. No correct cluster gets there;
/// larger ones would leave no room to count on.
pub(crate) const NUMBER_MAX: u64 = 1 << 62;

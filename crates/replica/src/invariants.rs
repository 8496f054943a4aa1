//! Rules that hold of a member after every round, in release builds too. The crate `raft` checks those of
//! consensus.
//!
//! This file has the rules about the member as a whole. Each part has its own in `assert_invariants`.
//! No input may be able to break a rule, and a check allocates nothing and is O(members) at most.

use raft::Index;
use store::Revision;

/// The facts about a member that the rules speak of.
#[derive(Debug, Default)]
pub(crate) struct Facts {
    /// The last entry that consensus has handed out to be applied.
    pub(crate) handed_out: Index,
    /// The last entry that was applied.
    pub(crate) applied: Index,
    pub(crate) revision: Revision,
    /// Requests that wait for a response.
    pub(crate) waiting: u64,
    /// Whether entries may have copied the revisions of another cluster, or skipped them.
    pub(crate) has_followed: bool,
    /// The last entry that has emptied a standby's store.
    pub(crate) discarded_at: u64,
    /// Whether an entry is yet to raise the revision of a restored cluster.
    pub(crate) is_revision_due: bool,
}

/// The facts after the round before, for some rules are about the change, and counts since the start.
#[derive(Debug, Default)]
pub(crate) struct Invariants {
    before: Facts,
    /// Requests that came in.
    pub(crate) taken: u64,
    /// Requests that got a response, or were given up by the client.
    pub(crate) responded: u64,
}

impl Invariants {
    /// Checks the facts after a round.
    ///
    /// # Panics
    /// When a rule is violated: the member must not go on.
    pub(crate) fn check(&mut self, now: Facts) {
        let before = &self.before;
        assert!(now.applied <= now.handed_out, "what is applied was handed out");
        assert!(before.applied <= now.applied, "what is applied stays applied");
        assert!(
            before.revision <= now.revision || before.discarded_at < now.discarded_at,
            "the revision never goes back"
        );
        let grown = now.applied.0 - before.applied.0;
        let risen = (now.revision.0 - before.revision.0) as u64;
        // The timeline of a restored cluster begins with a checkpoint at any revision.
        let is_beginning = before.applied == Index(0) || before.is_revision_due;
        assert!(
            is_beginning || now.has_followed || risen <= grown,
            "an entry makes one revision at most"
        );
        assert!(self.taken - self.responded == now.waiting, "every request is answered once");
        self.before = now;
    }
}

//! Members that tell another digest of their state than it has, as those do whose memory is faulty.

use crate::cluster::Cluster;
use crate::faults::kind::Fault;
use crate::marks::Mark;
use crate::node::process::Death;
use raft::{Index, NodeId};
use replica::{Divergence, StateDigest, Verdict};

/// The wrong digest of a member, from the fault on until its process has ended.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum WrongDigest {
    /// There is none.
    #[default]
    None,
    /// That of the next checkpoint will be.
    Next,
    /// That of the checkpoint after this entry was.
    Told(Index),
}

impl Cluster {
    /// Has a member tell a wrong digest of its next checkpoint, unless promises do not survive that it gives up what
    /// it has.
    pub(crate) fn falsify_digest(&mut self, fault: Fault, victim: NodeId) -> bool {
        let is_possible =
            fault == Fault::WrongDigest && self.is_alive(victim) && self.may_lack_promises(victim);
        if is_possible {
            self.machine(victim).wrong_digest = WrongDigest::Next;
        }
        is_possible
    }

    /// Changes the digest of a checkpoint that was just written, if it is to be wrong. A majority would be believed: what
    /// was told of it before counts, also if its member has started since.
    pub(crate) fn tell_digest(&mut self, id: NodeId, state: &mut StateDigest) {
        if self.machine(id).wrong_digest != WrongDigest::Next {
            return;
        }
        let told = self.faults.wrong_digests.entry(state.checkpoint).or_default();
        if 2 * (*told + 1) < self.scenario.churn.map_or(self.scenario.size, |voters| voters as u64)
        {
            *told += 1;
            state.digest ^= 1;
            self.machine(id).wrong_digest = WrongDigest::Told(state.checkpoint);
        }
    }

    /// Ends a member that a majority contradicts, as the server does.
    ///
    /// # Panics
    /// If nobody's state was wrong after this entry, or another member's.
    pub(crate) fn on_divergence(&mut self, id: NodeId, divergence: &Divergence) {
        let is_known = self.faults.wrong_digests.contains_key(&divergence.checkpoint);
        assert!(is_known, "n{id}: members differ: {divergence:?}");
        if divergence.verdict != Verdict::Undecided {
            let told = WrongDigest::Told(divergence.checkpoint);
            assert_eq!(self.machine(id).wrong_digest, told, "n{id} is outvoted: {divergence:?}");
            self.marks.sometimes(Mark::Outvoted, true);
            self.die(id, Death { of_power: false, operations: None });
        }
    }
}

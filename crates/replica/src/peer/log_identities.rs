//! The check of a peer's log when a connection is made: whether it is the one that the cluster admitted.

use raft::{Admission, Incarnation, NodeId};
use std::fmt;

/// The identities of all members' logs, as one member's log tells them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogIdentities {
    /// The incarnation of its own log.
    pub own: Incarnation,
    /// The incarnations that count for certain; empty before an admission is committed.
    pub admitted: Admission,
    /// Names the log that all of them share; 0 before its first entry is known to be committed.
    pub history: u64,
}

/// Why a peer's log is none that this member's log could go on with. `Display` is one line.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ForeignLog {
    /// The log is neither the incarnation that was admitted, nor a later one of the same log.
    Replaced {
        /// The member that presents the log.
        peer: NodeId,
        /// The incarnation that counts.
        admitted: Incarnation,
        /// The incarnation that is presented.
        presented: Incarnation,
    },
    /// The log begins with another entry.
    OtherHistory(NodeId),
}

impl LogIdentities {
    /// Checks what a peer presents.
    ///
    /// # Errors
    /// Why it must be kept out.
    pub fn check(
        &self,
        peer: NodeId,
        presented: Incarnation,
        history: u64,
    ) -> Result<(), ForeignLog> {
        // A peer that begins anew has neither; its log is the matter of the other rule.
        if self.history != 0 && history != 0 && self.history != history {
            return Err(ForeignLog::OtherHistory(peer));
        }
        match self.admitted.get(&peer) {
            Some(&admitted) if !presented.continues(admitted) => {
                Err(ForeignLog::Replaced { peer, admitted, presented })
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Display for ForeignLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ForeignLog::Replaced { peer, admitted, presented } => write!(
                f,
                "member {peer} has already been bootstrapped with another log (incarnation \
                 {admitted} was admitted, {presented} was presented): its data directory is \
                 empty, stale or the wrong one, so it is excluded from the cluster. Put its \
                 current directory back, or start it with an empty --data-dir and --join"
            ),
            ForeignLog::OtherHistory(peer) => write!(
                f,
                "member {peer} has a log from another history of this cluster: a new cluster was \
                 forced, or a majority was wiped and started again. Choose the history to keep, \
                 and start the other members with an empty --data-dir and --join"
            ),
        }
    }
}

impl std::error::Error for ForeignLog {}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_known_by_its_life_and_its_history() {
        let incarnation = |start, id| Incarnation { start, id };
        let peer = NodeId(2);
        let admitted = Admission::from([(peer, incarnation(3, 7))]);
        let names = LogIdentities { own: incarnation(1, 1), admitted, history: 9 };
        assert_eq!(names.check(peer, incarnation(3, 7), 9), Ok(()));
        assert_eq!(names.check(peer, incarnation(4, 8), 0), Ok(()));
        assert_eq!(names.check(NodeId(3), incarnation(1, 5), 0), Ok(()), "nobody knows it yet");
        for presented in [incarnation(3, 8), incarnation(1, 7), incarnation(0, 0)] {
            let told = names.check(peer, presented, 9).unwrap_err();
            assert_eq!(told, ForeignLog::Replaced { peer, admitted: incarnation(3, 7), presented });
        }
        assert_eq!(names.check(peer, incarnation(3, 7), 8), Err(ForeignLog::OtherHistory(peer)));
        assert_eq!(LogIdentities::default().check(peer, incarnation(1, 1), 8), Ok(()));
    }
}

//! Checks the claims that messages make about the disks of their senders and receivers.

use super::{Oracle, Seen};
use crate::node::expected_log::LogState;
use crate::node::machine::Machine;
use raft::{Body, HardState, Index, Message, Position, RoleName};

impl Oracle {
    /// Checks a message that claims something about its sender's disk when it leaves.
    pub fn check_claim(&self, machines: &[Machine], message: &Message) {
        let disk = &machines[message.from.0 as usize - 1].expected_log.disk;
        let HardState { term, vote } = disk.hard_state;
        if message.body == Body::TimeoutNow {
            let leader = &machines[message.from.0 as usize - 1].expected_log.memory;
            let target = machines[message.to.0 as usize - 1].own_log();
            let last = leader.last().index;
            // A later leader may have replaced what it had; it then ignores this message.
            let overtaken = target.hard_state.term > message.term;
            // One whose log is damaged refuses, and the leader may not know yet.
            let refuses = machines[message.to.0 as usize - 1].incomplete_since.is_some();
            let whole = refuses || target.prefix(last) == leader.prefix(last);
            assert!(overtaken || whole, "{message}: on its disk it has not got all up to {last}");
        }
        let claims = matches!(
            message.body,
            Body::Vote { .. } | Body::VoteReply { granted: true, .. } | Body::Appended { .. }
        );
        if !claims || term > message.term {
            return;
        }
        assert!(term == message.term, "{message}: the term is not on disk, but {term}");
        match message.body {
            Body::VoteReply { .. } => {
                assert!(vote == Some(message.to), "{message}: the vote on disk is {vote:?}");
            }
            Body::Vote { last, .. } => {
                assert!(vote == Some(message.from), "{message}: the vote on disk is {vote:?}");
                let memory = &machines[message.from.0 as usize - 1].expected_log.memory;
                let has =
                    |kept: &LogState| kept.get(last.index).is_some_and(|l| l.entry.at == last);
                // Another won this term meanwhile, and replaced it.
                let held = last == Position::ORIGIN || has(disk) || !has(memory);
                assert!(held, "{message}: the log on disk ends with {}", disk.last());
            }
            Body::Appended { matched } => self.check_appended(machines, message, matched),
            _ => {}
        }
    }

    /// Checks that the receiver of a leader's message has what the leader calls committed.
    pub fn check_told(&self, machines: &[Machine], message: &Message) {
        let (Body::Heartbeat { commit, .. } | Body::Commit { commit }) = message.body else {
            return;
        };
        let log = &machines[message.to.0 as usize - 1].expected_log.memory;
        assert!(
            log.prefix(commit) == self.prefix(commit),
            "{message}: its receiver's log is another one, and ends with {}",
            log.last()
        );
    }

    /// Checks that an acknowledged log is on disk, and is the leader's.
    fn check_appended(&self, machines: &[Machine], message: &Message, matched: Index) {
        let disk = &machines[message.from.0 as usize - 1].expected_log.disk;
        let own = disk.prefix(matched);
        assert!(own.is_some(), "{message}: the log on disk ends with {}", disk.last());
        let leads =
            |seen: &Seen| seen.status.role == RoleName::Leader && seen.status.term == message.term;
        let leader = &machines[message.to.0 as usize - 1];
        if leader.process.is_some() && self.seen.get(&leader.id).is_some_and(leads) {
            let leaders = leader.expected_log.memory.prefix(matched);
            assert!(own == leaders, "{message}: the leader's log is another one");
        }
    }
}

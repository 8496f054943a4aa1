//! Looks at a member after each turn: what it is now, and whether it may be that.

use crate::check::linearizability::Request;
use crate::cluster::Cluster;
use crate::marks::Mark;
use crate::node::machine::Machine;
use raft::{Entry, Index, NodeId, RoleName, Status};
use replica::Header;

impl Cluster {
    pub(crate) fn observe(&mut self, id: NodeId) {
        self.check_held_level();
        let before = self.oracle.seen(id);
        self.oracle.observe(&self.nodes.machines, id, &mut self.marks);
        if self.oracle.seen(id).is_some_and(|it| it.leader == Some(id) && it.applied < it.commit) {
            self.requests.leader_behind_at = self.events.now();
        }
        let Some(status) = self.status(id) else { return };
        let shown = self.process(id).map(|process| process.published.status);
        assert!(shown == Some(status), "n{id} is {status:?}, and shows {shown:?}");
        let last = status.last.index.0;
        self.trace.note(&[id.0, status.term.0, last, status.durable.0, status.applied.0]);
        let now = self.events.now();
        if let Some(process) = &mut self.machine(id).process
            && before.is_none_or(|before| before.applied < process.found)
        {
            process.replayed_at = now;
        }
        let led_by = |status: Status| (status.leader, status.term);
        if before.is_some_and(|before| led_by(before) != led_by(status)) {
            let local = self.machine(id).local_time(now);
            let asked = self.requests.pending.values_mut().filter(|asked| asked.member == id);
            asked.for_each(|asked| _ = asked.leader_changed.get_or_insert(local));
            self.disturb_until(now);
        }
        if before.is_none_or(|before| before.role != status.role) {
            self.trace.line(now, || format!("n{id}@{} becomes {:?}", status.term, status.role));
            self.ambush(id, status.role != RoleName::Follower);
        }
        if status.role == RoleName::Leader && self.has_replaceable_quorum_entry(id, status) {
            self.ambush_surely(id);
        }
        let applied = before.map_or(0, |before| before.applied.0);
        if self.trace.is_kept() {
            for index in applied + 1..=status.applied.0 {
                let entry = &self.machine(id).expected_log.memory.get(Index(index));
                let line = entry.map(|logged| applied_line(id, &logged.entry));
                self.trace.line(now, || line.unwrap_or_default());
            }
        }
    }

    /// Returns whether a leader has an entry of an earlier term on a quorum of disks, and none of
    /// its own: the entry is not committed, and may be replaced if the leader dies now (figure 8).
    pub(crate) fn has_replaceable_quorum_entry(&self, id: NodeId, status: Status) -> bool {
        let log = &self.nodes.machines[id.0 as usize - 1].expected_log.memory;
        let next = log.get(status.commit.next());
        next.is_some_and(|next| {
            let has = |machine: &&Machine| {
                machine.expected_log.disk.prefix(next.entry.at.index) == Some(next.prefix)
            };
            let holders = || self.nodes.machines.iter().filter(has).count();
            next.entry.at.term < status.term && holders() > self.nodes.machines.len() / 2
        })
    }

    pub(crate) fn note_replaced(&mut self, id: NodeId, persist: &raft::Persist) {
        let expected_log = &self.machine(id).expected_log;
        let replaced = expected_log.replaced_by(persist);
        self.marks.sometimes(Mark::Conflict, replaced > 0);
        self.marks.sometimes(Mark::LongConflict, replaced > 2);
        if let Some(first) = persist.entries.first().filter(|_| replaced > 0) {
            let prefix = self.machine(id).expected_log.memory.prefix(first.at.index);
            let term = self.machine(id).expected_log.memory.hard_state.term;
            self.oracle.check_replaced(id, term, first.at.index, prefix);
            let has =
                |machine: &&Machine| machine.expected_log.disk.prefix(first.at.index) == prefix;
            let holders = self.nodes.machines.iter().filter(has).count();
            self.marks.sometimes(Mark::Figure8, holders > self.nodes.machines.len() / 2);
        }
    }
}

/// `n1 apply 2@1 put "k"="v"`
fn applied_line(id: NodeId, entry: &Entry) -> String {
    let what = match Header::decode(&entry.payload) {
        Ok((header, body)) => match header.kind.decode_command(body) {
            Ok(command) => Request::Command(command).to_string(),
            Err(_) => format!("{:?}", header.kind),
        },
        Err(_) => "nothing".to_owned(),
    };
    format!("n{id} apply {} {what}", entry.at)
}

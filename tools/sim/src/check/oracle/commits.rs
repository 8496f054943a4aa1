//! Checks each entry when it is committed, and applies it to the models.

use super::Oracle;
use crate::marks::{Mark, Marks};
use crate::node::expected_log::{LogState, Logged};
use crate::node::machine::Machine;
use bytes::Bytes;
use raft::{EntryKind, Index, NodeId, Position, RoleName, Status, decode_admission};
use replica::{Actor, Header, RequestKind};
use std::collections::BTreeSet;
use store::Command;
use wire::log::member_change::Change;
use wire::log::{MemberAttributes, MemberChange};

impl Oracle {
    pub(super) fn note_commit(
        &mut self,
        machines: &[Machine],
        machine: &Machine,
        status: Status,
        marks: &mut Marks,
    ) {
        let (id, commit) = (status.id, status.commit);
        let log = &machine.expected_log.memory;
        let leads = status.role == RoleName::Leader;
        while self.committed() < commit {
            let index = self.committed().next();
            let logged =
                log.get(index).unwrap_or_else(|| panic!("n{id} commits nothing at {index}"));
            let is_follower = status.leader.is_some_and(|leader| leader != id);
            marks.sometimes(Mark::FollowerCommitsFirst, is_follower);
            if leads || is_follower {
                let at = log.get(commit).map_or(Position::ORIGIN, |logged| logged.entry.at);
                assert!(
                    at.term == status.term,
                    "n{id} is in term {} and commits {at} by counting",
                    status.term
                );
            }
            self.commit(machines, status, log, logged.clone(), marks);
        }
        assert!(
            log.prefix(commit) == self.prefix(commit),
            "n{id} commits another log up to {commit}"
        );
        marks.sometimes(Mark::CommitBeforeOwnDisk, leads && status.durable < commit);
    }

    /// Notes that an entry is committed, and checks that a quorum has it on disk.
    fn commit(
        &mut self,
        machines: &[Machine],
        by: Status,
        log: &LogState,
        logged: Logged,
        marks: &mut Marks,
    ) {
        let id = by.id;
        let at = logged.entry.at;
        // What is on a disk that was taken away is there when it is put back.
        let counts = |id| self.admitted.is_empty() || self.admitted.contains(&id);
        let has = |machine: &&Machine| counts(machine.id) && machine.keeps(&logged);
        let holders: BTreeSet<NodeId> =
            machines.iter().filter(has).map(|machine| machine.id).collect();
        // It may have been committed before a later entry named others.
        // A follower may lack the entry by which its leader has counted.
        let is_known = |named_at: Position| log.holds(named_at) || named_at.term == by.term;
        let named = self.memberships.iter().filter(|(named_at, _)| is_known(**named_at));
        let (before, later): (Vec<_>, Vec<_>) = named.partition(|(named_at, _)| **named_at <= at);
        let mut counted = before.last().into_iter().chain(&later).map(|(_, members)| *members);
        assert!(
            counted.any(|members| members.is_quorum(|id| holders.contains(&id))),
            "n{id} counts {at} as committed; only {holders:?} have it on disk and count"
        );
        if logged.entry.kind == EntryKind::Admission {
            let admission = decode_admission(&logged.entry.payload);
            self.admitted.extend(admission.unwrap_or_default().into_keys());
        }
        if logged.entry.kind == EntryKind::Command {
            let (Header { kind, origin, .. }, body) = Header::decode(&logged.entry.payload)
                .unwrap_or_else(|unknown| panic!("{at}: {unknown}"));
            assert!(self.origins.insert(origin), "{at} is the second entry of {origin:?}");
            let actor = Actor::of_entry(&logged.entry.payload, &body);
            if self.admits((at.index, origin.member), (&actor, kind, &body), marks) {
                self.execute(at, kind, body);
            }
        }
        if let Some(record) = replica::time_record(&logged.entry) {
            let revision = self.states.get(record.index as usize).map(|state| state.revision.0);
            assert!(revision == Some(record.revision), "{at} records a state that never was");
        }
        self.committed.push(logged);
        // Terms in which things become known need not ascend; what they bound does.
        let known = self.committed_by.last().copied().unwrap_or_default();
        self.committed_by.push(by.term.max(known));
        self.states.push(self.state());
    }

    /// Returns whether the model of users and roles lets a committed request take effect.
    fn admits(
        &mut self,
        entry: (Index, NodeId),
        request @ (actor, kind, body): (&Actor, RequestKind, &Bytes),
        marks: &mut Marks,
    ) -> bool {
        let was_enabled = self.auth.model().is_enabled();
        if self.auth.judge(entry, request, &self.model).is_err() {
            if let Ok(Command::LeaseRevoke(revoke)) = kind.decode_command(body.clone()) {
                self.leases.note_denied(revoke.id, self.now);
            }
            return false;
        }
        let mut mark = |mark, condition: bool| marks.sometimes(mark, was_enabled && condition);
        let is_internal = *actor == Actor::Member;
        let is_ordinary = matches!(actor, Actor::User { name, .. } if name != replica::ROOT);
        mark(Mark::UserWrites, is_ordinary && kind == RequestKind::Txn);
        mark(Mark::AuthDisabled, !self.auth.model().is_enabled());
        mark(Mark::LeaseExpiresWithAuth, is_internal && kind == RequestKind::LeaseRevoke);
        mark(Mark::AlarmWithAuth, is_internal && kind == RequestKind::AlarmChange);
        mark(Mark::MembersChangeWithAuth, kind == RequestKind::MemberChange);
        true
    }

    fn execute(&mut self, at: Position, kind: RequestKind, body: Bytes) {
        if kind == RequestKind::MemberAttributes {
            let publish: MemberAttributes =
                prost::Message::decode(body).expect("members publish messages");
            let id = NodeId(publish.member_id);
            if !self.removed.contains(&id.0) {
                self.names.insert(id, publish);
            }
            *self.unanswered_names.entry(id).or_default() += 1;
            return;
        }
        if kind == RequestKind::MemberChange {
            let MemberChange { member_id, change, .. } =
                prost::Message::decode(body).expect("clients send messages");
            let removed = match change {
                Some(Change::Remove(_)) => member_id,
                Some(Change::Add(add)) if add.replaces != 0 => add.replaces,
                _ => return,
            };
            self.removed.insert(removed);
            self.names.remove(&NodeId(removed));
            self.alarms.forget(NodeId(removed));
            return;
        }
        if kind == RequestKind::AlarmChange {
            let change = prost::Message::decode(body).expect("members propose messages");
            return self.alarms.apply(change, |member| self.removed.contains(&member));
        }
        if !kind.is_of_store() {
            return;
        }
        let command = kind.decode_command(body).expect("clients send messages");
        if self.alarms.refuses(&command) {
            return;
        }
        let before = self.model.revision();
        // Refused or not: the model says what the state is.
        let outcome = self.model.apply(&command);
        let made = Some(self.model.revision()).filter(|made| *made > before);
        if let Ok(outcome) = outcome {
            self.leases.note_done(at, &command, &outcome, made, self.now);
        }
        if let Some(revision) = made {
            self.made.insert(revision, command);
        }
    }
}

//! The state that readers at a member see, compared with the model.

use crate::check::linearizability::Response;
use crate::check::oracle::{Oracle, State, digest, lease_digest, quota_digest};
use crate::node::machine::Machine;
use bytes::Bytes;
use raft::{NodeId, Status};
use replica::{KvHash, ReadState};
use store::{Change, KeyValue, Range, Refusal, Revision, View};

impl Oracle {
    /// Checks that a member applied the committed entries, and that its state is the model's.
    pub(crate) fn note_applied(&self, machine: &Machine, status: Status, published: &ReadState) {
        let (id, applied) = (status.id, status.applied);
        assert!(
            machine.expected_log.memory.prefix(applied) == self.prefix(applied),
            "n{id} applies another log up to {applied}"
        );
        assert!(published.status == status, "n{id}: readers see the latest status");
        let view = &published.view;
        let names = published.cluster.members.all.iter().filter(|member| !member.name.is_empty());
        let names = names.map(|member| (member.id, &member.name, &member.client_urls));
        let state = State {
            revision: view.revision(),
            compacted: view.compacted(),
            names: digest(names),
            leases: lease_digest(view.leases().map(|lease| (lease.id, lease.ttl))),
            quotas: quota_digest(view.quotas()),
        };
        let expected = self.states[applied.0 as usize];
        assert!(
            state == expected,
            "n{id} after {applied} is at {state:?}, the model at {expected:?}"
        );
        self.check_listed(id, &published.cluster.members);
        self.auth.check_state(id, applied, &published.cluster.auth);
        self.check_contents(id, view, view.revision());
    }

    /// Checks that a member's keys at a revision are the model's.
    pub(crate) fn check_contents(&self, id: NodeId, view: &View, revision: Revision) {
        let own = everything(view, revision);
        let model = || self.model.contents(revision);
        if own.len() == model().count()
            && own.iter().zip(model()).all(|(own, model)| is_same_kv(own, model))
        {
            return;
        }
        match own.iter().zip(model()).find(|(own, model)| !is_same_kv(own, model)) {
            Some((own, model)) => {
                panic!("n{id} at {revision} has {own:?}, and should have {model:?}")
            }
            None => panic!(
                "n{id} at {revision} has {} keys, and should have {}",
                own.len(),
                model().count()
            ),
        }
    }

    /// Checks that a member's changes after a revision are the model's.
    pub(crate) fn check_changes(&self, id: NodeId, view: &View, after: Revision) {
        let from = Revision((after.0 + 1).max(view.compacted()));
        let mut own = view
            .changes(from)
            .unwrap_or_else(|refusal| panic!("n{id} refuses the changes from {from}: {refusal}"));
        let is_there = |change: &&Change| change.revision() <= view.revision();
        let mut model = self.model.all_changes(from).take_while(is_there);
        loop {
            match (own.next(), model.next()) {
                (None, None) => return,
                (own, model) => assert!(
                    own.as_ref().zip(model).is_some_and(|(own, model)| is_same(own, model)),
                    "n{id} says that after {after} there was {own:?}, and it was {model:?}"
                ),
            }
        }
    }

    /// Checks that all history that a member can show is the model's.
    pub fn check_history(&self, id: NodeId, view: &View) {
        let compacted = view.compacted().max(1);
        self.check_changes(id, view, Revision(compacted - 1));
        for revision in compacted..=view.revision().0 {
            self.check_contents(id, view, Revision(revision));
        }
    }

    /// Checks that a member's hash of its keys and their history is the model's, however far it has swept. One
    /// that is behind the model is not checked.
    pub fn check_hash(&self, id: NodeId, view: &View) {
        if view.revision() != self.model.revision() || view.compacted() != self.model.compacted() {
            return;
        }
        let is_there = "the current revision can be read";
        let own = KvHash::of_view(view, 0, &|| true).ok().flatten().expect(is_there);
        let model = KvHash::of(self.model.versions(0).expect(is_there).into_iter());
        assert!(
            own == model.value(),
            "n{id} hashes its keys to {:08x} at {}, compacted at {}; the model to {:08x}",
            own,
            view.revision(),
            view.compacted(),
            model.value()
        );
    }

    /// Checks that a member which says that nothing is left to be swept holds just what can be read, and
    /// says so: with keys as short as these its index holds nothing besides.
    pub fn check_swept(&self, id: NodeId, view: &View) {
        let compacted = Revision(view.compacted().max(1));
        let len = |kv: &KeyValue| kv.key.len() + kv.value.len();
        let at_first: usize = self.model.contents(compacted).map(len).sum();
        let changes = self.model.all_changes(Revision(compacted.0 + 1));
        let changes = changes.take_while(|change| change.revision() <= view.revision());
        let later: usize = changes
            .map(|change| match change {
                Change::Put(kv) => len(kv),
                Change::Delete { key, .. } => key.len(),
            })
            .sum();
        let bytes = view.bytes();
        assert!(
            bytes == (at_first + later) as u64,
            "n{id} holds {bytes} bytes after it swept up to {compacted}; {at_first} then, {later} since"
        );
    }

    /// Checks that a read of a member's state shows a state of the past, whole; or is refused
    /// because that state does not have the revision that is asked for.
    pub fn check_local_range(&self, range: &Range, response: &Response, view: &View) {
        let revision = view.revision();
        assert!(
            revision <= self.model.revision(),
            "a read of revision {revision}, which is to come"
        );
        let expected = if range.revision > revision.0 {
            Response::Refused(Refusal::FutureRevision)
        } else if range.revision > 0 && range.revision < view.compacted() {
            Response::Refused(Refusal::Compacted)
        } else {
            let at = if range.revision > 0 { Revision(range.revision) } else { revision };
            Response::Range(self.model.read_at(at, range), revision)
        };
        assert!(
            *response == expected,
            "a read of {range:?} at {revision} gave {response:?}, and was {expected:?}"
        );
    }
}

/// Returns whether a member's change is the `expected` one. A value that is not in memory is compared
/// by its checksum, so that a check changes no cache.
pub(crate) fn is_same(own: &Change, expected: &Change) -> bool {
    match (own, expected) {
        (Change::Put(own), Change::Put(expected)) => is_same_kv(own, expected),
        _ => own == expected,
    }
}

fn is_same_kv(own: &KeyValue, expected: &KeyValue) -> bool {
    let Some(unread) = own.value.unread() else { return own == expected };
    unread.stub.matches(&expected.value.clone().into_bytes())
        && KeyValue { value: expected.value.clone(), ..own.clone() } == *expected
}

fn everything(view: &View, revision: Revision) -> Vec<KeyValue> {
    let all = Bytes::from_static(b"\0");
    let range =
        Range { key: all.clone(), range_end: all, revision: revision.0, ..Range::default() };
    view.range(&range).map(|result| result.kvs).unwrap_or_default()
}

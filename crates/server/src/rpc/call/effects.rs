//! The effects of a write, for its audit record. They are read from the store's history, so they are the
//! same for a put, a transaction, a lock and the end of a lease.

use crate::base::limits::AUDIT_CHANGES_MAX;
use bytes::Bytes;
use replica::Reply;
use store::{Change, LazyOutcome, OpOutcome, Outcome, Revision, TxnOutcome, View};

/// The effects of the writes of one call.
#[derive(Default)]
pub struct Effects {
    /// Whether the compares of a transaction held.
    pub(super) succeeded: Option<bool>,
    /// The first revision that the call has made.
    pub(super) revision: Option<i64>,
    /// The changed keys, each with the lease of its put, or `None` for a delete.
    pub(super) changes: Vec<(Bytes, Option<i64>)>,
    /// The number of changes, including those beyond the list.
    pub(super) count: usize,
    /// Whether a compaction may have removed changes before they were counted.
    pub(super) is_compacted: bool,
}

impl Effects {
    /// Returns the effects of a revision, which the view must have.
    pub fn of_revision(revision: Option<Revision>, view: &View) -> Effects {
        let mut effects = Effects::default();
        revision.inspect(|revision| effects.add(*revision, view));
        effects
    }

    /// Adds the changes of a write. Returns false if it was refused, or is of a kind that changes no key.
    pub(super) fn note(&mut self, reply: &Reply, view: &View) -> bool {
        let (has_changed, succeeded, revision) = match reply {
            Reply::Applied { outcome: Ok(outcome), revision } => match outcome {
                Outcome::Put { .. } => (true, None, revision),
                Outcome::DeleteRange { deleted, .. } | Outcome::LeaseRevoke { deleted } => {
                    (*deleted > 0, None, revision)
                }
                Outcome::Txn(txn) => (has_changed(txn), Some(txn.succeeded), revision),
                Outcome::Compact | Outcome::LeaseGrant(_) | Outcome::SetQuota(_) => return false,
            },
            Reply::AppliedLazily { outcome, revision } => {
                let succeeded =
                    if let LazyOutcome::Txn(it, _) = **outcome { Some(it) } else { None };
                (has_changed_lazily(outcome), succeeded, revision)
            }
            _ => return false,
        };
        self.succeeded = succeeded;
        if has_changed {
            self.add(*revision, view);
        }
        true
    }

    fn add(&mut self, revision: Revision, view: &View) {
        self.revision.get_or_insert(revision.0);
        self.is_compacted |= view.compacted() >= revision.0;
        let first = view.change(view.address(revision));
        let changes = std::iter::successors(first, |it| view.change(it.next()));
        for change in changes.take_while(|it| it.revision() == revision) {
            self.count += 1;
            if self.changes.len() == AUDIT_CHANGES_MAX {
                continue;
            }
            self.changes.push(match change.change() {
                Change::Put(kv) => (kv.key, Some(kv.lease.0)),
                Change::Delete { key, .. } => (key, None),
            });
        }
    }
}

fn has_changed(txn: &TxnOutcome) -> bool {
    txn.responses.iter().any(|response| match response {
        OpOutcome::Range { .. } => false,
        OpOutcome::Put { .. } => true,
        OpOutcome::DeleteRange { deleted, .. } => *deleted > 0,
        OpOutcome::Txn(txn) => has_changed(txn),
    })
}

fn has_changed_lazily(outcome: &LazyOutcome) -> bool {
    match outcome {
        LazyOutcome::Range(..) => false,
        LazyOutcome::Put(..) => true,
        LazyOutcome::DeleteRange(_, deleted, _) => *deleted > 0,
        LazyOutcome::Txn(_, outcomes) => outcomes.iter().any(has_changed_lazily),
    }
}

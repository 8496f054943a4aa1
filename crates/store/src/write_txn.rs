//! The changes that one command makes.

use std::ops::ControlFlow;

use bytes::Bytes;
use values::Value;

use crate::command::{DeleteRange, KeyValue, LeaseId, Op, Put, Revision, Txn};
use crate::command_values::CommandValues;
use crate::history::{History, Sizes};
use crate::outcome::{OpOutcome, TxnOutcome};
use crate::record::{Address, KeyPointer, NewRecord, Record};
use crate::span::Span;
use crate::tree::{MakeTombstone, Tree};
use crate::view::View;

/// A write transaction: the changes of one command, all at one revision. Nothing in it can fail.
pub(crate) struct WriteTxn<'a> {
    view: &'a mut View,
    values: &'a CommandValues,
    /// The revision of its changes.
    revision: i64,
    /// Number of its changes so far.
    changes: u64,
    /// Whether somebody waits for the response.
    wants_result: bool,
}

impl<'a> WriteTxn<'a> {
    pub(crate) fn begin(
        view: &'a mut View,
        values: &'a CommandValues,
        wants_result: bool,
    ) -> WriteTxn<'a> {
        WriteTxn { revision: view.revision + 1, view, values, changes: 0, wants_result }
    }

    /// Continues a command that has made so many changes, and was not committed.
    pub(crate) fn resume(
        view: &'a mut View,
        values: &'a CommandValues,
        changes: u64,
    ) -> WriteTxn<'a> {
        WriteTxn { changes, ..WriteTxn::begin(view, values, true) }
    }

    /// Returns the number of changes so far.
    pub(crate) fn changes(&self) -> u64 {
        self.changes
    }

    /// Moves the view to the revision of the changes, if there were any.
    pub(crate) fn commit(self) {
        self.view.revision = self.current();
    }

    /// Returns the store's revision, counting what was changed so far.
    fn current(&self) -> i64 {
        if self.changes > 0 { self.revision } else { self.view.revision }
    }

    pub(crate) fn put(&mut self, put: &Put) -> Option<KeyValue> {
        let sub_revision = self.changes;
        self.changes += 1;
        self.view.tally.puts += 1;
        let View { tree, history, live, compacted, leases, quotas, cost_limits, .. } =
            &mut *self.view;
        let at = history.end();
        let before = tree.put(history, &put.key, KeyPointer::new(at, true));
        let before = before.and_then(|newest| history.get(newest.at()));
        let prev = before.filter(|record| !record.is_tombstone());
        let response =
            prev.filter(|_| put.prev_kv && self.wants_result).map(|prev| prev.key_value());
        // `check` lets no transaction delete a key and then keep its value. Were one to get here all
        // the same, there is nothing to keep.
        let kept = prev.filter(|_| put.ignore_value).map(|prev| self.values.kept(&prev));
        let lease = if put.ignore_lease { prev.map_or(0, |prev| prev.lease) } else { put.lease.0 };
        if let Some(prev) = &prev {
            leases.detach(prev);
            live.subtract(Sizes::of(prev));
        }
        if lease != 0 {
            leases.attach(LeaseId(lease), at);
        }
        // A tombstone that a sweep removes is none, whether it is still there or not.
        let is_compacted =
            |before: &Record<'_>| before.is_tombstone() && before.mod_revision <= *compacted;
        let linked = before.filter(|before| !is_compacted(before));
        let new = NewRecord {
            key: &put.key,
            value: if let Some(Value::Read(kept)) = &kept { kept } else { &put.value },
            kept: kept.as_ref().filter(|_| prev.is_some_and(|prev| prev.is_long)),
            long_value_bytes_min: cost_limits.long_value_bytes_min,
            mod_revision: self.revision,
            sub_revision,
            version: prev.map_or(0, |prev| prev.version).saturating_add(1),
            create_revision: prev.map_or(self.revision, |prev| prev.create_revision),
            lease,
            link: linked.map(|before| history.link(&before, *compacted)),
        };
        live.add(Sizes::of_new(&new));
        quotas.note(new.key, prev.map(|prev| prev.value_len()), Some(new.value_len()));
        if let Some(at) = prev.filter(|prev| prev.is_long).map(|prev| prev.at) {
            history.supersede(at);
        }
        history.push(&new);
        response
    }

    pub(crate) fn delete(&mut self, delete: &DeleteRange) -> (i64, Vec<KeyValue>) {
        let mut prevs = Vec::new();
        let span = Span::new(&delete.key, &delete.range_end);
        if delete.prev_kv && self.wants_result {
            self.view.scan_live(&span, &mut |record| {
                prevs.push(record.key_value());
                ControlFlow::Continue(())
            });
        }
        (self.delete_span(&span), prevs)
    }

    /// Deletes all keys of a range. Returns their number.
    pub(crate) fn delete_span(&mut self, span: &Span<'_>) -> i64 {
        self.delete_with(|tree, history, tombstone| tree.delete_live(history, span, tombstone))
            as i64
    }

    /// Deletes the keys of a lease in their order, and removes it. Returns the number of keys.
    pub(crate) fn revoke(&mut self, lease: LeaseId) -> i64 {
        let keys = self.view.sorted_keys(self.view.leases.keys(lease, Address::default()));
        self.delete_keys(&keys);
        self.view.leases.remove(lease);
        keys.len() as i64
    }

    /// Deletes live keys, given in ascending order with the addresses of their newest versions.
    pub(crate) fn delete_keys(&mut self, keys: &[(Bytes, Address)]) {
        if !keys.is_empty() {
            self.delete_with(|tree, history, tombstone| tree.delete_each(history, keys, tombstone));
        }
    }

    /// Deletes the keys for which `delete` has a tombstone made. Returns their number.
    fn delete_with(
        &mut self,
        delete: impl FnOnce(&mut Tree, &mut History, MakeTombstone<'_>) -> u64,
    ) -> u64 {
        let View { tree, history, live, compacted, leases, quotas, .. } = &mut *self.view;
        let (revision, compacted) = (self.revision, *compacted);
        let (mut key, mut sub_revision) = (Vec::new(), self.changes);
        let deleted = delete(tree, history, &mut |history, newest| {
            let at = history.end();
            key.clear();
            let mut is_long = false;
            let link = history.get(newest.at()).map(|before| {
                is_long = before.is_long;
                key.extend_from_slice(before.key);
                leases.detach(&before);
                live.subtract(Sizes::of(&before));
                quotas.note(before.key, Some(before.value_len()), None);
                history.link(&before, compacted)
            });
            if is_long {
                history.supersede(newest.at());
            }
            history.push(&NewRecord::tombstone(&key, revision, sub_revision, link));
            sub_revision += 1;
            at
        });
        self.changes += deleted;
        self.view.tally.deletes += deleted;
        deleted
    }

    /// Carries out the branches that `path` has, which was decided before the first change.
    pub(crate) fn txn(&mut self, txn: &Txn, path: &mut impl Iterator<Item = bool>) -> TxnOutcome {
        let succeeded = path.next().unwrap_or(false);
        let steps = if succeeded { &txn.success } else { &txn.failure };
        let mut responses = Vec::with_capacity(steps.len());
        for op in steps {
            responses.push(match op {
                Op::Range(_) if !self.wants_result => continue,
                Op::Range(range) => {
                    let result = self.read(range);
                    OpOutcome::Range { revision: Revision(self.current()), result }
                }
                Op::Put(put) => {
                    let prev = self.put(put);
                    OpOutcome::Put { revision: Revision(self.current()), prev }
                }
                Op::DeleteRange(delete) => {
                    let (deleted, prevs) = self.delete(delete);
                    let revision = Revision(self.current());
                    OpOutcome::DeleteRange { revision, deleted, prevs }
                }
                Op::Txn(txn) => OpOutcome::Txn(self.txn(txn, path)),
                // Refused by `check`.
                Op::Empty => continue,
            });
        }
        TxnOutcome { succeeded, responses }
    }

    /// Reads a range among the changes of its own transaction: "the current revision" includes them,
    /// and the revision before them is the past.
    fn read(&mut self, range: &crate::Range) -> crate::RangeResult {
        let before = self.view.revision;
        self.view.revision = self.current();
        let result = self.view.read(range).expect("an order by long values makes a long command");
        self.view.revision = before;
        result
    }
}

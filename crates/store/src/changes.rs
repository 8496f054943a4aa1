//! The history as watchers read it: change by change, from any one on.

use std::ops::ControlFlow;

use crate::command::{KeyValue, Revision};
use crate::history::History;
use crate::outcome::Change;
use crate::record::{Address, KeyPointer, Record};
use crate::span::Span;
use crate::view::{View, change};

/// The work of [`View::seek`] for a key that has changed, as a multiple of that for any other key.
const CHANGED_KEY_WORK: usize = 16;

/// The changes of a view without its index of keys, for a reader that keeps them for long.
#[derive(Clone, Debug)]
pub struct Changes(History);

impl Changes {
    /// Returns the change at an address, as [`View::change`] does.
    pub fn get(&self, at: Address) -> Option<ChangeRef<'_>> {
        ChangeRef::at(&self.0, at)
    }
}

/// A change as it lies in the history: nothing of it is copied before somebody asks for it.
#[derive(Clone, Copy, Debug)]
pub struct ChangeRef<'a> {
    history: &'a History,
    record: Record<'a>,
}

impl<'a> ChangeRef<'a> {
    fn at(history: &'a History, at: Address) -> Option<ChangeRef<'a>> {
        let record = history.get(at).filter(|_| at >= history.first())?;
        Some(ChangeRef { history, record })
    }

    /// Returns the key that changed.
    pub fn key(&self) -> &'a [u8] {
        self.record.key
    }

    /// Returns the revision of the change.
    pub fn revision(&self) -> Revision {
        Revision(self.record.mod_revision)
    }

    /// Returns whether the key was deleted.
    pub fn is_delete(&self) -> bool {
        self.record.is_tombstone()
    }

    /// Returns the address of the change after this one, whether that was made already or not.
    pub fn next(&self) -> Address {
        self.history.next(self.record.at)
    }

    /// Returns the change with its key and value.
    pub fn change(&self) -> Change {
        change(&self.record)
    }

    /// Returns the key as it was before the revision of the change. There is nothing if the change created the key, and
    /// may be nothing if the revision before was compacted.
    pub fn prev(&self) -> Option<KeyValue> {
        let Record { mod_revision, create_revision, .. } = self.record;
        if create_revision == mod_revision {
            return None;
        }
        let mut prev = self.record;
        while prev.mod_revision == mod_revision {
            prev = self.history.get(prev.link?.prev)?;
        }
        (!prev.is_tombstone()).then(|| prev.key_value())
    }
}

impl View {
    /// Returns the address that the next change will get.
    pub fn end(&self) -> Address {
        self.history.end()
    }

    /// Returns the address of the first change at or after a revision that was not compacted.
    pub fn address(&self, revision: Revision) -> Address {
        self.history.find(revision.0)
    }

    /// Returns the change at an address before [`View::end`]; nothing if it was compacted and swept. So who reads the
    /// newest changes misses none of them when one is compacted at once.
    pub fn change(&self, at: Address) -> Option<ChangeRef<'_>> {
        ChangeRef::at(&self.history, at)
    }

    /// Returns the oldest change that was not swept.
    pub fn first_change(&self) -> Option<ChangeRef<'_>> {
        self.change(self.history.first())
    }

    /// Returns the changes of this view. O(1).
    pub fn keep_changes(&self) -> Changes {
        Changes(self.history.clone())
    }

    /// Looks for the first change of these keys from an address on, without a look at the changes of
    /// other keys. Returns `from` if that needs more `work`: a few nanoseconds for each unit.
    pub fn seek(&self, span: &Span<'_>, from: Address, mut work: usize) -> Address {
        // Later versions are not linked to deletions up to the compacted revision.
        let is_linked = |record: Record<'_>| record.mod_revision > self.compacted;
        if !self.history.get(from).is_some_and(is_linked) {
            return from;
        }
        let mut first = self.end();
        let mut visit = |newest: KeyPointer| {
            let has_changed = newest.at() >= from;
            if has_changed {
                first = first.min(self.history.first_version_from(newest.at(), from));
            }
            work = work.saturating_sub(if has_changed { CHANGED_KEY_WORK } else { 1 });
            if work > 0 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        match *span {
            Span::One(key) => {
                let _only_one = self.tree.get(&self.history, key).map(visit);
            }
            Span::From(start, end) => {
                self.tree.scan(&self.history, start, end, false, &mut visit);
            }
        }
        if work > 0 { first } else { from }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::command::{Command, Compact};
    use crate::model::Model;
    use crate::store::Store;
    use crate::store::tests::command;

    /// Returns the key as it was before a change, as etcd finds it: it reads the revision before. `model` was never
    /// compacted.
    fn expected_prev(model: &Model, change: &Change) -> Option<KeyValue> {
        let revision = change.revision().0 - 1;
        let (key, is_creation) = match change {
            Change::Put(kv) => (kv.key.clone(), kv.create_revision == kv.mod_revision),
            Change::Delete { key, .. } => (key.clone(), false),
        };
        let range = crate::Range { key, revision, ..crate::Range::default() };
        model.range(&range).ok().filter(|_| !is_creation)?.kvs.pop()
    }

    fn check(view: &View, model: &Model) {
        let all: Vec<_> = model.changes(Revision(1)).unwrap().cloned().collect();
        let mut at = view.history.first();
        let is_all = at == Address::default();
        let count = view.records(at).count();
        let expected = &all[all.len() - count..];
        assert!(all.iter().filter(|change| change.revision().0 >= view.compacted).count() <= count);
        let spans = [("key of many 2", ""), ("key of many 1", "key of many 4"), ("a", "\0")];
        for (nth, change) in expected.iter().enumerate() {
            let found = view.change(at).unwrap();
            assert_eq!(&found.change(), change);
            let (prev, known) = (found.prev(), expected_prev(model, change));
            // What a compacted revision replaced may have gone already.
            let may_be_gone = change.revision().0 <= view.compacted && prev.is_none();
            assert!(prev == known || may_be_gone, "{change:?}: {prev:?}");
            for (key, range_end) in spans {
                let span = Span::new(key.as_bytes(), range_end.as_bytes());
                let sought = view.seek(&span, at, 1000);
                let mut skipped = expected[nth..].iter();
                let mut next = at;
                while next < sought {
                    let change = view.change(next).unwrap();
                    assert!(!span.contains(change.key()), "{:?} is skipped", skipped.next());
                    next = change.next();
                }
                let is_exact = sought == view.end()
                    || span.contains(view.change(sought).unwrap().key())
                    || change.revision().0 <= view.compacted;
                assert!(next == sought && is_exact);
            }
            at = found.next();
        }
        assert_eq!(at, view.end());
        assert!(view.change(at).is_none());
        assert_eq!(view.change(Address::default()).is_some(), is_all && !all.is_empty());
    }

    proptest! {
        #![proptest_config(crate::seeded_cases(300))]
        #[test]
        fn changes_are_found_by_address_with_what_was_before(
            steps in prop::collection::vec((command(), 0u8..12, any::<prop::sample::Index>()), 1..80),
        ) {
            let (mut store, mut model) = (Store::new(), Model::new());
            for (command, what, pick) in &steps {
                prop_assert_eq!(store.apply(command).is_ok(), model.apply(command).is_ok());
                match what {
                    0 => {
                        let revision = pick.index(store.revision().0 as usize) as i64 + 1;
                        let compact = Command::Compact(Compact { revision });
                        let _may_be_compacted_already = store.apply(&compact);
                    }
                    1..4 => drop(store.sweep(3)),
                    4 => check(&store.view(), &model),
                    _ => {}
                }
            }
            check(&store.view(), &model);
        }
    }
}

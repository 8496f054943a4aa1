//! The versions that a backup would have, in the order in which they were made.

use std::ops::ControlFlow;

use values::Stub;

use crate::command::{KeyValue, Refusal, Revision};
use crate::export::Version;
use crate::outcome::Change;
use crate::record::{Address, Record};
use crate::view::{View, change};

impl View {
    /// Returns the versions that etcd's hash of a store at a revision (0: the current one) is made of, in the
    /// order in which they were made, each with the number of changes before it at its own revision.
    ///
    /// These are all changes after the compacted revision, and what was compacted as far as keys still had it at
    /// the revision asked for. If no key existed then, it is all that keys had at the compacted revision: there
    /// etcd hashes whatever it has. It follows from the commands that were applied, however far the store was
    /// swept. Takes 8 bytes for each key that has not changed since the compaction. The record of a
    /// [bump](View::bump_revision) is a put without a key.
    ///
    /// # Errors
    /// [`Refusal::Compacted`] or [`Refusal::FutureRevision`]. There is nothing at a negative revision.
    pub fn versions(
        &self,
        revision: i64,
    ) -> Result<impl Iterator<Item = (u64, Change)> + '_, Refusal> {
        let of_record = |it: Record<'_>| (self.history.sub_revision(it.at), change(&it));
        let of_bump = |bump| KeyValue { mod_revision: Revision(bump), ..KeyValue::default() };
        self.map_versions(revision, of_record, move |bump| (0, Change::Put(of_bump(bump))))
    }

    /// Returns the same versions without touching the cache of values. A long value is empty, and its
    /// length and checksum stand beside the version.
    ///
    /// # Errors
    /// Those of [`View::versions`].
    pub fn unread_versions(
        &self,
        revision: i64,
    ) -> Result<impl Iterator<Item = (Version<'_>, Option<Stub>)>, Refusal> {
        let of_record = |record| {
            let Record { at, key, mod_revision, create_revision, version, lease, .. } = record;
            let value = record.inline_value().unwrap_or_default().into();
            let sub_revision = self.history.sub_revision(at);
            let version =
                Version { key, value, mod_revision, sub_revision, create_revision, version, lease };
            (version, record.stub())
        };
        self.map_versions(revision, of_record, |mod_revision| {
            (Version { mod_revision, ..Version::default() }, None)
        })
    }

    fn map_versions<'a, T>(
        &'a self,
        revision: i64,
        of_record: impl Fn(Record<'a>) -> T,
        of_bump: impl Fn(i64) -> T,
    ) -> Result<impl Iterator<Item = T>, Refusal> {
        if revision > self.revision {
            return Err(Refusal::FutureRevision);
        }
        if revision > 0 && revision < self.compacted {
            return Err(Refusal::Compacted);
        }
        let revision = if revision == 0 { self.revision } else { revision };
        let changes = self.history.find(self.compacted.saturating_add(1));
        let compacted = if revision < 0 || self.compacted <= 0 {
            Vec::new()
        } else {
            // For etcd, the record of a bump is a key that always exists.
            let bump = (self.bump_revision != 0).then(Vec::new);
            self.existing(revision, changes)
                .or(bump)
                .or_else(|| self.existing(self.compacted, changes))
                .unwrap_or_default()
        };
        let compacted = compacted.into_iter().filter_map(|at| self.history.get(at));
        let later = self.records(changes).take_while(move |record| record.mod_revision <= revision);
        let mut records = compacted.chain(later).peekable();
        let mut bump = Some(self.bump_revision).filter(|bump| (1..=revision).contains(bump));
        Ok(std::iter::from_fn(move || {
            let is_next = |bump: &mut i64| records.peek().is_none_or(|it| *bump < it.mod_revision);
            bump.take_if(is_next).map(&of_bump).or_else(|| records.next().map(&of_record))
        }))
    }

    /// Returns those versions of all keys at a revision that were made before `end`, ascending; `None` if no key
    /// existed.
    fn existing(&self, revision: i64, end: Address) -> Option<Vec<Address>> {
        let bound = self.history.find(revision.saturating_add(1));
        let (mut exists, mut found) = (false, Vec::new());
        self.tree.scan(&self.history, b"", None, false, &mut |newest| {
            let then = if newest.at() < bound {
                Some(newest.at()).filter(|_| newest.is_live())
            } else {
                let then = self.history.version_before(newest.at(), bound);
                then.filter(|record| !record.is_tombstone()).map(|record| record.at)
            };
            exists |= then.is_some();
            found.extend(then.filter(|at| *at < end));
            ControlFlow::Continue(())
        });
        found.sort_unstable();
        exists.then_some(found)
    }
}

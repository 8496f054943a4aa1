//! The versions that a backup would have, in the order in which they were made.

use std::ops::ControlFlow;

use crate::command::{KeyValue, Refusal, Revision};
use crate::outcome::Change;
use crate::record::Address;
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
        if revision > self.revision {
            return Err(Refusal::FutureRevision);
        }
        if revision > 0 && revision < self.compacted {
            return Err(Refusal::Compacted);
        }
        let revision = if revision == 0 { self.revision } else { revision };
        let changes = self.history.find(self.compacted.saturating_add(1));
        let compacted = if revision < 0 {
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
        let mut versions = compacted
            .chain(later)
            .map(|record| (self.history.sub_revision(record.at), change(&record)))
            .peekable();
        let mut bump = Some(self.bump_revision).filter(|bump| (1..=revision).contains(bump));
        Ok(std::iter::from_fn(move || {
            let next = versions.peek().map_or(i64::MAX, |(_, change)| change.revision().0);
            let Some(bump) = bump.take_if(|bump| *bump < next) else { return versions.next() };
            Some((0, Change::Put(KeyValue { mod_revision: Revision(bump), ..KeyValue::default() })))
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

//! The changes that make a store a copy of another one. Unlike commands, they name their revisions.

#[cfg(test)]
mod tests;

use crate::command::{LeaseGrant, LeaseId};
use crate::export::Version;
use crate::history::Sizes;
use crate::import::{ImportError, NUMBER_MAX, is_valid};
use crate::record::{Address, KeyPointer, NewRecord, Record};
use crate::store::Store;
use crate::view::View;

impl View {
    /// Returns whether a command could have made this version of its key next.
    pub fn is_next_version(&self, new: &Version<'_>) -> bool {
        match (self.live_version(new.key), new.version) {
            (live, 0) => live.is_some(),
            (None, version) => (version, new.create_revision) == (1, new.mod_revision),
            (Some(live), version) => {
                (live.version.checked_add(1), live.create_revision)
                    == (Some(version), new.create_revision)
            }
        }
    }

    /// Returns the revision of the empty record that etcd keeps after `--bump-revision`, or 0. No
    /// read sees it, but hashes and snapshots include it.
    pub fn bump_revision(&self) -> i64 {
        self.bump_revision
    }

    /// Moves the lease, the size and the quotas of a key from one of its versions to another.
    fn replace_live(&mut self, key: &[u8], old: Option<Address>, new: Option<Address>) {
        let View { history, live: sizes, leases, quotas, .. } = self;
        let live = |at: Option<Address>| history.get(at?).filter(|it| !it.is_tombstone());
        let (old, new) = (live(old), live(new));
        old.inspect(|old| leases.detach(old));
        old.inspect(|old| sizes.subtract(Sizes::of(old)));
        new.inspect(|new| sizes.add(Sizes::of(new)));
        if let Some(new) = new.filter(|new| new.lease != 0) {
            // etcd never expires a key whose lease is missing.
            leases.add(LeaseId(new.lease), LeaseGrant::TTL_MAX);
            leases.attach(LeaseId(new.lease), new.at);
        }
        quotas.note(key, old.map(|it| it.value_len()), new.map(|it| it.value_len()));
    }

    fn push(&mut self, new: &Version<'_>) {
        let View { tree, history, compacted, cost_limits, .. } = self;
        let at = history.end();
        let before = tree.put(history, new.key, KeyPointer::new(at, new.version != 0));
        let record = before.and_then(|newest| history.get(newest.at()));
        // A tombstone that a sweep removes is none, whether it is still there or not.
        let is_compacted = |it: &Record<'_>| it.is_tombstone() && it.mod_revision <= *compacted;
        let link = record.filter(|it| !is_compacted(it)).map(|it| history.link(&it, *compacted));
        if let Some(at) = record.filter(|it| it.is_long).map(|it| it.at) {
            history.supersede(at);
        }
        history.push(&NewRecord::of(new, link, cost_limits.long_value_bytes_min));
        self.revision = new.mod_revision;
        self.tally.puts += u64::from(new.version != 0);
        self.tally.deletes += u64::from(new.version == 0);
        self.replace_live(new.key, before.map(KeyPointer::at), Some(at));
    }

    /// Makes a change unreachable. The first one of a key also restores the version before it.
    fn undo(&mut self, at: Address) {
        let Some(record) = self.history.get(at) else { return };
        let (key, before) = (record.key.to_vec(), record.link.map(|link| link.prev));
        let View { tree, history, .. } = self;
        if let Some(newest) = tree.get(history, &key).filter(|newest| newest.at() >= at) {
            match before.and_then(|before| history.get(before)) {
                Some(it) => _ = tree.put(history, &key, KeyPointer::new(it.at, !it.is_tombstone())),
                None => _ = tree.remove(history, &key),
            }
            self.replace_live(&key, Some(newest.at()), before);
        }
        self.history.discard(at);
    }
}

impl Store {
    /// Adds a version at the current revision or a later one, which becomes the current one.
    ///
    /// # Errors
    /// When it is invalid, earlier or compacted. Nothing was added.
    pub fn append(&mut self, new: &Version<'_>) -> Result<(), ImportError> {
        if !is_valid(new) {
            return Err(ImportError::InvalidVersion(new.mod_revision));
        }
        if new.mod_revision < self.revision().0 || new.mod_revision <= self.compacted() {
            return Err(ImportError::OutOfOrder(new.mod_revision));
        }
        self.change_view(|view| view.push(new));
        Ok(())
    }

    /// Removes all keys, history, leases and quotas, and returns to revision 1.
    pub fn clear(&mut self) {
        assert!(!self.is_applying(), "a copy changes between commands");
        let View { ref history, cost_limits, tally, .. } = *self.as_view();
        let empty = Store::with_cache(history.cache()).view();
        let total_cost = self.total_cost;
        *self = Store::restored(View { history: history.emptied(), cost_limits, tally, ..empty });
        self.total_cost = total_cost;
    }

    /// Adds a lease, or changes its time-to-live. The id 0 is ignored.
    pub fn set_lease(&mut self, id: LeaseId, ttl: i64) {
        if id != LeaseId(0) {
            self.change_view(|view| view.leases.set(id, ttl.clamp(1, LeaseGrant::TTL_MAX)));
        }
    }

    /// Removes a lease, unless it has keys.
    pub fn remove_unused_lease(&mut self, id: LeaseId) {
        if self.lease(id).is_some_and(|lease| lease.keys == 0) {
            self.change_view(|view| view.leases.remove(id));
        }
    }

    /// Compacts at a revision, which becomes the current one if it is later. Does nothing if it is
    /// compacted already, or out of range.
    pub fn compact_up_to(&mut self, revision: i64) {
        if self.compacted() < revision && revision <= NUMBER_MAX {
            self.change_view(|view| {
                (view.compacted, view.revision) = (revision, view.revision.max(revision));
            });
        }
    }

    /// Sets [`View::bump_revision`], unless that revision is not compacted.
    pub fn set_bump_revision(&mut self, revision: i64) {
        if (0..=self.compacted()).contains(&revision) {
            self.change_view(|view| view.bump_revision = revision);
        }
    }

    /// Undoes at most `changes_max` of the changes from an address on, of which none may be compacted.
    /// Returns the address at which to continue. Once that is `None`, every key is as it was before,
    /// and [`Store::compact_up_to`] must discard the history at a later revision.
    pub fn undo_from(&mut self, mut at: Address, changes_max: usize) -> Option<Address> {
        self.change_view(|view| {
            for _ in 0..changes_max {
                view.history.get(at)?;
                view.undo(at);
                at = view.history.next(at);
            }
            Some(at)
        })
    }
}

//! Builds a store from the versions and leases in a file of another format.

#[cfg(test)]
mod tests;

use std::fmt;
use std::ops::ControlFlow;
use std::sync::Arc;

use values::Cache;

use crate::command::{Command, Compact, LeaseGrant, LeaseId};
use crate::export::Version;
use crate::history::Sizes;
use crate::record::{KeyPointer, NewRecord};
use crate::store::Store;
use crate::view::View;

/// Maximum revision and version number. The margin keeps later increments from overflowing.
pub(crate) const NUMBER_MAX: i64 = i64::MAX - (1 << 60);
/// Maximum length of a key and its value together, in bytes.
const VERSION_BYTES_MAX: usize = 1 << 30;

/// A store under construction. Equal input gives stores with equal checkpoints.
#[derive(Debug)]
pub struct Import {
    view: View,
    /// The revision and sub revision of the last version.
    last: (i64, u64),
    has_leased_versions: bool,
}

/// The result of an [`Import`].
#[derive(Debug)]
pub struct Imported {
    /// The store, fully swept.
    pub store: Store,
    /// The leases that keys name but the input lacked. etcd never expires such keys, so these
    /// leases were added with the longest time-to-live.
    pub missing_leases: Vec<LeaseId>,
}

/// Input that no store can have produced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImportError {
    /// The version at this revision does not come after the previous one.
    OutOfOrder(i64),
    /// The version at this revision has no key, is too long, or has impossible numbers.
    InvalidVersion(i64),
    /// This current or compacted revision is out of range.
    InvalidRevision(i64),
    /// This lease id is 0 or occurs twice.
    InvalidLease(LeaseId),
}

impl Default for Import {
    fn default() -> Import {
        Import::new(&Arc::default())
    }
}

impl Import {
    /// Begins a store whose long values are in this cache.
    pub fn new(cache: &Arc<Cache>) -> Import {
        Import { view: Store::with_cache(cache).view(), last: (0, 0), has_leased_versions: false }
    }

    /// Adds the next version in history order. Compacted versions may be missing, so the first
    /// version of a key may have any version number, or be a tombstone.
    ///
    /// # Errors
    /// [`ImportError::OutOfOrder`] or [`ImportError::InvalidVersion`]; nothing was added.
    pub fn add_version(&mut self, new: &Version<'_>) -> Result<(), ImportError> {
        let Version { key, mod_revision, sub_revision, version, lease, .. } = *new;
        if !is_valid(new) {
            return Err(ImportError::InvalidVersion(mod_revision));
        }
        if (mod_revision, sub_revision) <= self.last {
            return Err(ImportError::OutOfOrder(mod_revision));
        }
        self.last = (mod_revision, sub_revision);
        self.has_leased_versions |= lease != 0;
        let View { tree, history, live, compacted, cost_limits, .. } = &mut self.view;
        let before = tree.put(history, key, KeyPointer::new(history.end(), version != 0));
        let before = before.and_then(|newest| history.get(newest.at()));
        let link = before.map(|before| history.link(&before, *compacted));
        let record = NewRecord::of(new, link, cost_limits.long_value_bytes_min);
        before.filter(|it| !it.is_tombstone()).inspect(|it| live.subtract(Sizes::of(it)));
        if version != 0 {
            live.add(Sizes::of_new(&record));
        }
        history.push(&record);
        Ok(())
    }

    /// Adds a lease, before or after its keys. The time-to-live is clamped to the valid range.
    ///
    /// # Errors
    /// [`ImportError::InvalidLease`].
    pub fn add_lease(&mut self, id: LeaseId, ttl: i64) -> Result<(), ImportError> {
        let ttl = ttl.clamp(1, LeaseGrant::TTL_MAX);
        let is_added = id != LeaseId(0) && self.view.leases.add(id, ttl);
        if is_added { Ok(()) } else { Err(ImportError::InvalidLease(id)) }
    }

    /// Compacts at `compacted` (-1: never), and returns the store. Its revision is the greatest of
    /// `revision`, `compacted` and that of the last version.
    ///
    /// # Errors
    /// [`ImportError::InvalidRevision`].
    pub fn finish(mut self, revision: i64, compacted: i64) -> Result<Imported, ImportError> {
        let is_invalid = |number: &i64| !(-1..=NUMBER_MAX).contains(number);
        if let Some(invalid) = [revision, compacted].into_iter().find(is_invalid) {
            return Err(ImportError::InvalidRevision(invalid));
        }
        self.view.revision = revision.max(compacted).max(self.last.0).max(1);
        let missing_leases = if self.has_leased_versions { self.attach_keys() } else { Vec::new() };
        let mut store = Store::restored(self.view);
        if compacted >= 0 {
            let compact = Command::Compact(Compact { revision: compacted });
            store.apply(&compact).expect("a first compaction, and not of a future revision");
            while store.sweep(usize::MAX) {}
        }
        Ok(Imported { store, missing_leases })
    }

    /// Attaches the live keys to their leases. Returns the leases that had to be added.
    fn attach_keys(&mut self) -> Vec<LeaseId> {
        let View { tree, history, leases, .. } = &mut self.view;
        let mut missing = Vec::new();
        tree.scan(history, b"", None, true, &mut |newest| {
            let id = LeaseId(history.get(newest.at()).map_or(0, |record| record.lease));
            if id != LeaseId(0) {
                if leases.add(id, LeaseGrant::TTL_MAX) {
                    missing.push(id);
                }
                leases.attach(id, newest.at());
            }
            ControlFlow::Continue(())
        });
        missing
    }
}

pub(crate) fn is_valid(new: &Version<'_>) -> bool {
    let is_consistent = match new.version {
        0 => new.value.is_empty() && new.create_revision == 0 && new.lease == 0,
        1..=NUMBER_MAX => (1..=new.mod_revision).contains(&new.create_revision),
        _ => false,
    };
    is_consistent
        && (1..=NUMBER_MAX).contains(&new.mod_revision)
        && !new.key.is_empty()
        && new.key.len() + new.value.len() <= VERSION_BYTES_MAX
}

impl fmt::Display for ImportError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ImportError::OutOfOrder(at) => write!(f, "a change at revision {at} is out of order"),
            ImportError::InvalidVersion(at) => write!(f, "a change at revision {at} is invalid"),
            ImportError::InvalidRevision(at) => write!(f, "revision {at} is out of range"),
            ImportError::InvalidLease(id) => write!(f, "lease id {:x} is 0 or occurs twice", id.0),
        }
    }
}

impl std::error::Error for ImportError {}

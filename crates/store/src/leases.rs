//! The leases that exist, and the keys that go with them.

use std::collections::BTreeSet;
use std::sync::Arc;

use crate::command::LeaseId;
use crate::record::{Address, Record};

/// Leases in a part of the list: few, so that a copy costs little.
const PART_MAX: usize = if cfg!(test) { 4 } else { 1024 };

/// A lease. Its keys are deleted when it is revoked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lease {
    /// The id, which is not 0.
    pub id: LeaseId,
    /// The time-to-live that was granted, in seconds.
    pub ttl: i64,
    /// The number of its keys.
    pub keys: u64,
}

/// All leases, ascending by id, in parts that are copied only to be changed.
#[derive(Clone, Debug, Default)]
pub(crate) struct Leases {
    /// None of them is empty.
    parts: Arc<Vec<Arc<Vec<Lease>>>>,
    len: usize,
}

/// The keys that have a lease, by lease: the addresses of their newest versions.
#[derive(Debug, Default)]
pub(crate) struct LeasedKeys(BTreeSet<(LeaseId, Address)>);

impl Leases {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Lease> {
        self.parts.iter().flat_map(|part| part.iter())
    }

    pub(crate) fn get(&self, id: LeaseId) -> Option<&Lease> {
        let part = self.parts.get(self.part_of(id))?;
        part.binary_search_by_key(&id, |lease| lease.id).ok().map(|at| &part[at])
    }

    fn get_mut(&mut self, id: LeaseId) -> Option<&mut Lease> {
        let part = self.part_of(id);
        let part = Arc::make_mut(Arc::make_mut(&mut self.parts).get_mut(part)?);
        part.binary_search_by_key(&id, |lease| lease.id).ok().map(|at| &mut part[at])
    }

    /// Adds a lease, unless there is one with its id. Returns whether it was added.
    pub(crate) fn add(&mut self, lease: Lease) -> bool {
        let nth = self.part_of(lease.id);
        let parts = Arc::make_mut(&mut self.parts);
        if parts.is_empty() {
            parts.push(Arc::default());
        }
        let part = Arc::make_mut(&mut parts[nth]);
        let Err(at) = part.binary_search_by_key(&lease.id, |lease| lease.id) else { return false };
        part.insert(at, lease);
        if part.len() > PART_MAX {
            // Ids mostly ascend: leave a full part behind, not two halves.
            let middle = if at == PART_MAX { PART_MAX } else { PART_MAX / 2 };
            let upper = part.split_off(middle);
            parts.insert(nth + 1, Arc::new(upper));
        }
        self.len += 1;
        true
    }

    /// Removes a lease, if it is there.
    pub(crate) fn remove(&mut self, id: LeaseId) {
        let nth = self.part_of(id);
        let parts = Arc::make_mut(&mut self.parts);
        let Some(part) = parts.get_mut(nth) else { return };
        let Ok(at) = part.binary_search_by_key(&id, |lease| lease.id) else { return };
        Arc::make_mut(part).remove(at);
        self.len -= 1;
        let left = part.len();
        if left == 0 {
            parts.remove(nth);
        } else if parts.get(nth + 1).is_some_and(|next| left + next.len() <= PART_MAX / 2) {
            let next = parts.remove(nth + 1);
            Arc::make_mut(&mut parts[nth]).extend_from_slice(&next);
        }
    }

    /// Returns the part that a lease is in, or would be.
    fn part_of(&self, id: LeaseId) -> usize {
        self.parts.partition_point(|part| part[0].id <= id).saturating_sub(1)
    }
}

impl LeasedKeys {
    /// Gives the key whose newest version is at this address to a lease.
    pub(crate) fn attach(&mut self, leases: &mut Leases, lease: LeaseId, at: Address) {
        if let Some(found) = leases.get_mut(lease)
            && self.0.insert((lease, at))
        {
            found.keys += 1;
        }
    }

    /// Takes the key whose newest version this was from its lease, if it has one.
    pub(crate) fn detach(&mut self, leases: &mut Leases, version: &Record<'_>) {
        let lease = LeaseId(version.lease);
        if lease != LeaseId(0)
            && self.0.remove(&(lease, version.at))
            && let Some(found) = leases.get_mut(lease)
        {
            found.keys -= 1;
        }
    }

    /// Takes all keys from a lease.
    pub(crate) fn take(&mut self, lease: LeaseId) -> impl Iterator<Item = Address> {
        let all = (lease, Address(0))..=(lease, Address(u64::MAX));
        self.0.extract_if(all, |_| true).map(|(_, at)| at)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(crate::seeded_cases(256))]
        #[test]
        fn leases_are_a_sorted_map(
            steps in prop::collection::vec((any::<bool>(), -20i64..20), 0..200),
        ) {
            let (mut leases, mut map) = (Leases::default(), BTreeMap::new());
            let mut kept = Vec::new();
            for (ttl, (adds, id)) in (0..).zip(steps) {
                let lease = Lease { id: LeaseId(id), ttl, keys: 0 };
                if adds {
                    let is_new = !map.contains_key(&id);
                    prop_assert_eq!(leases.add(lease), is_new);
                    map.entry(id).or_insert(lease);
                } else {
                    leases.remove(lease.id);
                    map.remove(&id);
                }
                prop_assert_eq!(leases.get(lease.id), map.get(&id));
                prop_assert_eq!(leases.len(), map.len());
                kept.push((leases.clone(), map.clone()));
            }
            for (leases, map) in kept {
                prop_assert!(leases.iter().eq(map.values()));
            }
        }
    }
}

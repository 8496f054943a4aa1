//! The keys of a large lease in ascending order, found by a merge sort in slices.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;

use bytes::Bytes;

use crate::command::LeaseId;
use crate::record::Address;
use crate::view::View;

/// A revocation in progress. It first takes the lease apart into sorted runs, then merges them.
#[derive(Debug)]
pub(super) struct Revocation {
    /// The lease, until all of its keys are in runs and it is removed.
    lease: Option<LeaseId>,
    /// The keys of each run, descending, without the one in `smallest`.
    runs: Vec<Vec<Address>>,
    /// The smallest key of each run, with the index of the run.
    smallest: BinaryHeap<Reverse<(Bytes, Address, usize)>>,
}

impl Revocation {
    pub(super) fn new(lease: LeaseId) -> Revocation {
        Revocation { lease: Some(lease), runs: Vec::new(), smallest: BinaryHeap::new() }
    }

    /// Works on at most `keys_max` keys. Returns the next keys to delete, which are none while runs
    /// are being sorted, or `None` after the last key.
    pub(super) fn next_keys(
        &mut self,
        view: &mut View,
        keys_max: usize,
    ) -> Option<Vec<(Bytes, Address)>> {
        let mut keys = Vec::new();
        if let Some(lease) = self.lease {
            self.sort_run(view, lease, keys_max);
            return Some(keys);
        }
        while keys.len() < keys_max
            && let Some(mut first) = self.smallest.peek_mut()
        {
            let Reverse((_, _, run)) = *first;
            let Reverse((key, at, _)) = match self.runs[run].pop() {
                Some(at) => {
                    let record = view.history.get(at).expect("the newest version of a key is held");
                    std::mem::replace(&mut *first, Reverse((record.share_key(), at, run)))
                }
                None => PeekMut::pop(first),
            };
            keys.push((key, at));
        }
        Some(keys).filter(|keys| !keys.is_empty())
    }

    /// Detaches keys here, in the order of their addresses. In the order of deletion, each would
    /// miss the cache at every level of the lease's map.
    fn sort_run(&mut self, view: &mut View, lease: LeaseId, keys_max: usize) {
        let addresses = view.leases.detach_first(lease, keys_max);
        let mut run = view.sorted_keys(addresses.into_iter()).into_iter();
        let Some((key, at)) = run.next() else {
            self.lease = None;
            return view.leases.remove(lease);
        };
        self.smallest.push(Reverse((key, at, self.runs.len())));
        self.runs.push(run.rev().map(|(_, at)| at).collect());
    }
}

//! The keys of a large lease in ascending order, found by a merge sort in slices.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use bytes::Bytes;

use crate::command::LeaseId;
use crate::record::Address;
use crate::view::View;

/// A revocation in progress. It first sorts runs of the lease's keys, then merges them.
#[derive(Debug)]
pub(super) struct Revocation {
    pub(super) lease: LeaseId,
    /// The address from which keys are still to be sorted; `None` once all are in runs.
    unsorted: Option<Address>,
    /// The keys of each run, descending, without the one in `smallest`.
    runs: Vec<Vec<Address>>,
    /// The smallest key of each run, with the index of the run.
    smallest: BinaryHeap<Reverse<(Bytes, Address, usize)>>,
}

impl Revocation {
    pub(super) fn new(lease: LeaseId) -> Revocation {
        let (runs, smallest) = Default::default();
        Revocation { lease, unsorted: Some(Address::default()), runs, smallest }
    }

    /// Works on at most `keys_max` keys. Returns the next keys to delete, which are none while runs
    /// are being sorted, or `None` after the last key.
    pub(super) fn next_keys(
        &mut self,
        view: &View,
        keys_max: usize,
    ) -> Option<Vec<(Bytes, Address)>> {
        let mut keys = Vec::new();
        if let Some(first) = self.unsorted {
            let mut addresses = view.leases.keys(self.lease, first);
            let run = view.sorted_keys(addresses.by_ref().take(keys_max));
            self.unsorted = addresses.next();
            self.runs.push(run.iter().rev().map(|(_, at)| *at).collect());
            self.advance_run(view, self.runs.len() - 1);
            return Some(keys);
        }
        while keys.len() < keys_max
            && let Some(Reverse((key, at, run))) = self.smallest.pop()
        {
            keys.push((key, at));
            self.advance_run(view, run);
        }
        Some(keys).filter(|keys| !keys.is_empty())
    }

    fn advance_run(&mut self, view: &View, run: usize) {
        if let Some(at) = self.runs[run].pop() {
            let record = view.history.get(at).expect("the newest version of a key is held");
            self.smallest.push(Reverse((record.share_key(), at, run)));
        }
    }
}

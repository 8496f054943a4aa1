//! Building a tree of many keys at once: sorted, from the leaves up.

use std::sync::Arc;

use super::Tree;
use super::fences::{Fences, between, counted, head};
use super::leaf::{LEAF_MAX, Leaf, Slot, key_of};
use super::node::{BRANCH_MAX, Branch, Child, Node};
use crate::history::{History, PREFETCH};
use crate::jobs::{RunJobs, map_as_jobs};
use crate::record::KeyPointer;

/// Slots of a leaf that are used at first: the next keys split few leaves.
const LEAF_FILL: usize = LEAF_MAX - LEAF_MAX / 4;
/// Children of a branch at first.
const BRANCH_FILL: usize = BRANCH_MAX - BRANCH_MAX / 4;
/// Keys that are sorted by comparing them whole.
const FEW: usize = 32;
/// Bytes of a common beginning that are looked at eight by eight. Longer ones are compared whole, so that
/// nobody's keys lead to a deep recursion.
const DEEP: usize = 256;
/// Keys of one job, about.
const JOB_KEYS: usize = if cfg!(test) { 8 } else { 1 << 16 };

impl Tree {
    /// Builds the tree of these keys, which come in any order. Returns `None` if one comes twice.
    pub(crate) fn build(
        history: &History,
        newest: &[KeyPointer],
        run: RunJobs<'_>,
    ) -> Option<Tree> {
        if newest.is_empty() {
            return Some(Tree::default());
        }
        let slot = |newest: &KeyPointer| Slot { head: 0, newest: *newest };
        let mut slots: Vec<Slot> = newest.iter().map(slot).collect();
        if !sort_as_jobs(history, &mut slots, run) {
            return None;
        }
        let borders = borders(slots.len(), LEAF_FILL);
        let separator = |border: usize| {
            let (before, after) = (slots.get(border.checked_sub(1)?)?, slots.get(border)?);
            Some(between(key_of(history, before), key_of(history, after)))
        };
        let leaves = |first: usize| {
            let (mut made, mut lower) = (Vec::new(), separator(borders[first]));
            for ends in borders[first..].windows(2).take(JOB_KEYS / LEAF_FILL) {
                let slots = &slots[ends[0]..ends[1]];
                prefetch(history, slots);
                let upper = separator(ends[1]);
                let fences = Fences { lower: lower.as_deref(), upper: upper.as_deref() };
                made.push((
                    Node::Leaf(Arc::new(Leaf::within(history, fences, None, slots))),
                    lower,
                ));
                lower = upper;
            }
            made
        };
        let firsts = (0..borders.len() - 1).step_by(JOB_KEYS / LEAF_FILL);
        let (mut nodes, separators): (Vec<_>, Vec<_>) =
            map_as_jobs(run, firsts, leaves).into_iter().flatten().unzip();
        let mut separators: Vec<Arc<[u8]>> = separators.into_iter().flatten().collect();
        let separator_bytes = separators.iter().map(|separator| counted(separator)).sum();
        while nodes.len() > 1 {
            (nodes, separators) = branches(nodes, &separators);
        }
        Some(Tree { root: nodes.pop()?, keys: slots.len() as u64, separator_bytes })
    }
}

/// Joins nodes, with the separators between them, into branches. Returns these, and what separates them.
fn branches(nodes: Vec<Node>, separators: &[Arc<[u8]>]) -> (Vec<Node>, Vec<Arc<[u8]>>) {
    let borders = borders(nodes.len(), BRANCH_FILL);
    let mut nodes = nodes.into_iter();
    let branch = |ends: &[usize]| {
        let (first, last) = (ends[0], ends[1] - 1);
        let children = nodes.by_ref().take(ends[1] - first).map(Child::of).collect();
        let within = separators[first..last].to_vec();
        Node::Branch(Arc::new(Branch::new(around(separators, first, last), within, children)))
    };
    let above = borders.windows(2).map(branch).collect();
    let between = borders[1..borders.len() - 1].iter().map(|border| separators[border - 1].clone());
    (above, between.collect())
}

/// Returns where parts of about equal size begin and end, with at most so many of `len` things each.
fn borders(len: usize, part_max: usize) -> Vec<usize> {
    let parts = len.div_ceil(part_max);
    (0..=parts).map(|nth| nth * len / parts).collect()
}

/// Returns the fences around the nodes from `first` to `last`.
fn around(separators: &[Arc<[u8]>], first: usize, last: usize) -> Fences<'_> {
    let key = |at: usize| separators.get(at).map(|key| &**key);
    Fences { lower: first.checked_sub(1).and_then(key), upper: key(last) }
}

/// Sorts all keys, of which there is at least one. Returns false if two are equal.
fn sort_as_jobs(history: &History, slots: &mut [Slot], run: RunJobs<'_>) -> bool {
    let first = key_of(history, &slots[0]);
    let shared = map_as_jobs(run, slots.chunks(JOB_KEYS), |it| shared_with(history, it, first));
    let shared = shared.into_iter().min().unwrap_or(0);
    map_as_jobs(run, slots.chunks_mut(JOB_KEYS), |slots| set_heads(history, slots, shared));
    // Halves by head, until each part is the work of one job.
    let mut parts = vec![&mut *slots];
    while parts[0].len() > 4 * JOB_KEYS {
        let halves = map_as_jobs(run, parts, |part| {
            let middle = part.len() / 2;
            part.select_nth_unstable_by_key(middle, |slot| slot.head);
            <[_; 2]>::from(part.split_at_mut(middle))
        });
        parts = halves.into_iter().flatten().collect();
    }
    map_as_jobs(run, parts, |part| part.sort_unstable_by_key(|slot| slot.head));
    // Keys with the same head stay in one part.
    let (mut parts, mut rest) = (Vec::new(), slots);
    while let Some(last) = rest[..rest.len().min(JOB_KEYS)].last().map(|slot| slot.head) {
        let len = rest.partition_point(|slot| slot.head <= last);
        parts.extend(rest.split_off_mut(..len));
    }
    map_as_jobs(run, parts, |part| sort_alike(history, part, shared)).into_iter().all(|it| it)
}

/// Returns the number of bytes with which `first` and all these keys begin.
fn shared_with(history: &History, slots: &[Slot], first: &[u8]) -> usize {
    let mut shared = first.len();
    for slots in slots.chunks(PREFETCH) {
        prefetch(history, slots);
        for slot in slots {
            let key = key_of(history, slot);
            shared = first[..shared].iter().zip(key).take_while(|(a, b)| a == b).count();
        }
    }
    shared
}

fn set_heads(history: &History, slots: &mut [Slot], shared: usize) {
    for slots in slots.chunks_mut(PREFETCH) {
        prefetch(history, slots);
        for slot in slots {
            slot.head = head(key_of(history, slot), shared);
        }
    }
}

/// Completes the order of keys that are sorted by their heads after `shared` bytes. Returns false
/// if two are equal.
fn sort_alike(history: &History, slots: &mut [Slot], shared: usize) -> bool {
    slots.chunk_by_mut(|a, b| a.head == b.head).all(|alike| {
        // Where a key has ended its head has zeros, too.
        let may_have_ended = alike[0].head as u8 == 0;
        if alike.len() == 1 {
            return true;
        }
        if alike.len() > FEW && shared < DEEP && !may_have_ended {
            let shared = shared + size_of::<u64>();
            set_heads(history, alike, shared);
            alike.sort_unstable_by_key(|slot| slot.head);
            return sort_alike(history, alike, shared);
        }
        let rest = |slot: &Slot| &key_of(history, slot)[shared..];
        alike.sort_unstable_by(|a, b| rest(a).cmp(rest(b)));
        alike.windows(2).all(|pair| rest(&pair[0]) != rest(&pair[1]))
    })
}

fn prefetch(history: &History, slots: &[Slot]) {
    history.prefetch(slots.iter().map(|slot| slot.newest.at()));
}

//! The newest version of every key, ordered by key, in a copy-on-write B+tree.
//!
//! The nodes are reference-counted. A clone of the tree is a clone of its root: O(1), and it never
//! changes again, because the writer changes a node in place only while it alone holds it and
//! copies it otherwise. Each branch knows how many *live* keys (whose newest version is not a
//! tombstone) lie under each child, so a range of live keys is counted on two paths.
//!
//! A leaf has numbers alone, so that a copy of it touches no other memory: where in the [`History`] the
//! newest version of a key is, which also holds the key, and the key's *head*: eight bytes after
//! those that all keys share which can be in the leaf. Most searches look at the one key they end at.

mod build;
mod fences;
mod leaf;
mod node;
#[cfg(test)]
mod tests;

use std::ops::ControlFlow;
use std::sync::Arc;

use bytes::Bytes;

use crate::history::{History, RECORD_BYTES};
use crate::record::{Address, KeyPointer};
use crate::span::Span;
pub(crate) use fences::sorted;
use fences::{Fences, Separator, between, counted};
use leaf::Leaf;
use node::{Branch, Child, Node};

/// Adds a tombstone for the key with this pointer to the history. Returns its address.
pub(crate) type MakeTombstone<'a> = &'a mut dyn FnMut(&mut History, KeyPointer) -> Address;

/// The order in which keys are visited.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Direction {
    Forward,
    Backward,
}

impl Direction {
    fn over(self, range: std::ops::Range<usize>) -> impl Iterator<Item = usize> {
        let sum = range.start + range.end;
        range.map(move |at| if self == Direction::Forward { at } else { sum - 1 - at })
    }
}

/// The index of all keys, by key; see the module.
#[derive(Clone, Debug)]
pub(crate) struct Tree {
    root: Node,
    /// Number of keys, tombstones included.
    keys: u64,
    /// Bytes of all separators, as [`counted`] has them.
    separator_bytes: u64,
}

impl Default for Tree {
    fn default() -> Tree {
        Tree { root: Node::Leaf(Arc::new(Leaf::new(0, &[]))), keys: 0, separator_bytes: 0 }
    }
}

impl Tree {
    /// Returns the number of live keys.
    pub(crate) fn live(&self) -> u64 {
        self.root.live()
    }

    /// Returns the number of keys, those included whose newest version is a tombstone.
    pub(crate) fn keys(&self) -> u64 {
        self.keys
    }

    /// Returns the bytes of all separators that are long.
    pub(crate) fn separator_bytes(&self) -> u64 {
        self.separator_bytes
    }

    /// Returns the pointer of a key.
    pub(crate) fn get(&self, history: &History, key: &[u8]) -> Option<KeyPointer> {
        let mut node = &self.root;
        loop {
            match node {
                Node::Leaf(leaf) => {
                    return leaf.search(history, key).ok().map(|at| leaf.slots[at].newest);
                }
                Node::Branch(branch) => node = &branch.children[branch.child_of(key)].node,
            }
        }
    }

    /// Sets the pointer of a key, whose new version need not be in the history yet. Returns the
    /// pointer that it had.
    pub(crate) fn put(
        &mut self,
        history: &History,
        key: &[u8],
        newest: KeyPointer,
    ) -> Option<KeyPointer> {
        let fences = Fences { lower: None, upper: None };
        let placed = self.root.put(history, key, newest, fences);
        if let Some((separator, right)) = placed.split {
            let children = vec![Child::of(self.root.clone()), Child::of(right)];
            self.root = Node::Branch(Arc::new(Branch::new(fences, vec![separator], children)));
        }
        self.keys += u64::from(placed.before.is_none());
        self.separator_bytes += placed.separator_bytes;
        placed.before
    }

    /// Has a tombstone made for each live key of the span, in order, and points the key to it. No key
    /// is searched for. Returns the number of keys.
    pub(crate) fn delete_live(
        &mut self,
        history: &mut History,
        span: &Span<'_>,
        tombstone: MakeTombstone<'_>,
    ) -> u64 {
        match *span {
            Span::From(from, to) => self.root.delete_live(history, Some(from), to, tombstone),
            Span::One(key) => {
                let live = self.get(history, key).filter(|newest| newest.is_live());
                let Some(newest) = live else { return 0 };
                let newest = KeyPointer::new(tombstone(history, newest), false);
                self.put(history, key, newest);
                1
            }
        }
    }

    /// Has a tombstone made for each of these live keys, and points the key to it. They are given in
    /// ascending order, with the addresses of their newest versions. Returns the number of keys.
    pub(crate) fn delete_each(
        &mut self,
        history: &mut History,
        mut keys: &[(Bytes, Address)],
        tombstone: MakeTombstone<'_>,
    ) -> u64 {
        self.root.delete_each(history, &mut keys, None, tombstone)
    }

    /// Removes a key. Returns the bytes of memory that this moved.
    pub(crate) fn remove(&mut self, history: &History, key: &[u8]) -> usize {
        let Some(needed) = self.separators_beside(history, key) else { return 0 };
        self.keys -= 1;
        let everything = Fences { lower: None, upper: None };
        let removed = self.root.remove(history, key, everything);
        self.separator_bytes += removed.separators_made;
        self.separator_bytes -= removed.separators_gone;
        while let Node::Branch(branch) = &self.root
            && let [only] = &branch.children[..]
        {
            self.root = only.node.clone();
        }
        for separator in needed.into_iter().flatten() {
            self.shorten(history, &separator);
        }
        RECORD_BYTES + removed.moved
    }

    /// Returns the long separators just before and just after a key; nothing if the key is not there.
    fn separators_beside(&self, history: &History, key: &[u8]) -> Option<[Option<Arc<[u8]>>; 2]> {
        let (mut node, mut before, mut after) = (&self.root, None, None);
        loop {
            match node {
                Node::Leaf(leaf) => {
                    let at = leaf.search(history, key).ok()?;
                    let before = before.filter(|_| at == 0);
                    let after = after.filter(|_| at + 1 == leaf.len);
                    let long = |separator: &&Separator| counted(&separator.key) > 0;
                    let beside = |one: Option<&Separator>| {
                        one.filter(long).map(|separator| separator.key.clone())
                    };
                    return Some([beside(before), beside(after)]);
                }
                Node::Branch(branch) => {
                    let at = branch.child_of(key);
                    before = at.checked_sub(1).map(|at| &branch.separators[at]).or(before);
                    after = branch.separators.get(at).or(after);
                    node = &branch.children[at].node;
                }
            }
        }
    }

    /// Makes a separator as short as the keys beside it allow, if it is still there: a key that
    /// needed it has gone.
    fn shorten(&mut self, history: &History, separator: &[u8]) {
        let Some((left, right)) = self.root.parted_by(separator) else { return };
        let shorter = between(left.last_key(history), right.first_key(history));
        if shorter.len() < separator.len() {
            self.separator_bytes += counted(&shorter);
            self.separator_bytes -= counted(separator);
            self.root.replace(history, separator, shorter, Fences { lower: None, upper: None });
        }
    }

    /// Returns the number of live keys in `[from, to)`; without `to` in all from `from` on.
    pub(crate) fn count_live(&self, history: &History, from: &[u8], to: Option<&[u8]>) -> u64 {
        let until = to.map_or_else(|| self.live(), |to| self.root.live_before(history, to));
        until.saturating_sub(self.root.live_before(history, from))
    }

    /// Visits the pointers of the keys in `[from, to)`, in order, until `visit` breaks; with
    /// `live_only` those of live keys, without touching nodes that have none.
    pub(crate) fn scan(
        &self,
        history: &History,
        from: &[u8],
        to: Option<&[u8]>,
        live_only: bool,
        visit: &mut dyn FnMut(KeyPointer) -> ControlFlow<()>,
    ) {
        self.walk(history, (from, to), (live_only, Direction::Forward), visit);
    }

    /// Does as [`Tree::scan`] in either direction.
    pub(crate) fn walk(
        &self,
        history: &History,
        (from, to): (&[u8], Option<&[u8]>),
        how: (bool, Direction),
        visit: &mut dyn FnMut(KeyPointer) -> ControlFlow<()>,
    ) {
        let _stopped_early = self.root.scan(history, Some(from), to, how, visit);
    }
}

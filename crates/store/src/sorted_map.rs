//! A copy-on-write sorted map for small keys and values.

use std::sync::Arc;

/// Maximum entries of a leaf and children of a branch. A change after a clone copies one node of
/// each level.
const NODE_MAX: usize = if cfg!(test) { 4 } else { 64 };

/// A B+tree with reference-counted nodes. A clone is O(1), and later changes do not affect it.
#[derive(Clone, Debug)]
pub(crate) struct SortedMap<K, V> {
    root: Arc<Node<K, V>>,
    len: usize,
}

#[derive(Clone, Debug)]
enum Node<K, V> {
    Leaf(Vec<(K, V)>),
    /// Each child with a lower bound of its keys. The bound of the first child is not used.
    Branch(Vec<Child<K, V>>),
}

type Child<K, V> = (K, Arc<Node<K, V>>);

impl<K, V> Default for SortedMap<K, V> {
    fn default() -> SortedMap<K, V> {
        SortedMap { root: Arc::new(Node::Leaf(Vec::new())), len: 0 }
    }
}

impl<K: Copy + Ord, V: Copy> SortedMap<K, V> {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    pub(crate) fn get(&self, key: K) -> Option<V> {
        let mut node = &*self.root;
        loop {
            match node {
                Node::Leaf(entries) => return search(entries, key).ok().map(|at| entries[at].1),
                Node::Branch(children) => node = &children[child_of(children, key)].1,
            }
        }
    }

    /// Yields the entries from `first` on, in order.
    pub(crate) fn from(&self, first: K) -> impl Iterator<Item = (K, V)> {
        let next = |leaf: &&[(K, V)]| self.root.leaf_after(&|key| key <= leaf[leaf.len() - 1].0);
        std::iter::successors(self.root.leaf_after(&|key| key < first), next).flatten().copied()
    }

    /// Adds an entry, or replaces the value of its key.
    pub(crate) fn insert(&mut self, key: K, value: V) {
        if let Some(upper) = Arc::make_mut(&mut self.root).insert(key, value, &mut self.len) {
            self.root = Arc::new(Node::Branch(vec![(key, Arc::clone(&self.root)), upper]));
        }
    }

    /// Removes the entry of a key, if there is one.
    pub(crate) fn remove(&mut self, key: K) {
        Arc::make_mut(&mut self.root).remove(key, &mut self.len);
        while let Node::Branch(children) = &*self.root
            && let [(_, only)] = &children[..]
        {
            self.root = Arc::clone(only);
        }
    }
}

impl<K: Copy + Ord, V: Copy> Node<K, V> {
    fn len(&self) -> usize {
        match self {
            Node::Leaf(entries) => entries.len(),
            Node::Branch(children) => children.len(),
        }
    }

    /// Returns the rest of a leaf, from the first key that is not skipped; never an empty slice.
    fn leaf_after(&self, is_skipped: &dyn Fn(K) -> bool) -> Option<&[(K, V)]> {
        match self {
            Node::Leaf(entries) => {
                let at = entries.partition_point(|(key, _)| is_skipped(*key));
                Some(&entries[at..]).filter(|rest| !rest.is_empty())
            }
            Node::Branch(children) => {
                let at = children[1..].partition_point(|(key, _)| is_skipped(*key));
                children[at..].iter().find_map(|(_, child)| child.leaf_after(is_skipped))
            }
        }
    }

    /// Returns the upper part of this node, if it had to be split.
    fn insert(&mut self, key: K, value: V, len: &mut usize) -> Option<Child<K, V>> {
        match self {
            Node::Leaf(entries) => match search(entries, key) {
                Ok(at) => {
                    entries[at].1 = value;
                    None
                }
                Err(at) => {
                    *len += 1;
                    let upper = insert_or_split(entries, at, (key, value))?;
                    Some((upper[0].0, Arc::new(Node::Leaf(upper))))
                }
            },
            Node::Branch(children) => {
                let at = child_of(children, key);
                let split = Arc::make_mut(&mut children[at].1).insert(key, value, len)?;
                let upper = insert_or_split(children, at + 1, split)?;
                Some((upper[0].0, Arc::new(Node::Branch(upper))))
            }
        }
    }

    fn remove(&mut self, key: K, len: &mut usize) {
        match self {
            Node::Leaf(entries) => {
                if let Ok(at) = search(entries, key) {
                    entries.remove(at);
                    *len -= 1;
                }
            }
            Node::Branch(children) => {
                let at = child_of(children, key);
                Arc::make_mut(&mut children[at].1).remove(key, len);
                let right = at.max(1);
                if children[at].1.len() == 0 {
                    children.remove(at);
                } else if let Some([(_, lower), (_, upper)]) = children.get(right - 1..=right)
                    && lower.len() + upper.len() <= NODE_MAX / 2
                {
                    let (bound, upper) = children.remove(right);
                    Arc::make_mut(&mut children[right - 1].1).append(bound, &upper);
                }
            }
        }
    }

    /// Appends the content of the next node, whose lower bound is `bound`.
    fn append(&mut self, bound: K, next: &Node<K, V>) {
        match (self, next) {
            (Node::Leaf(entries), Node::Leaf(more)) => entries.extend_from_slice(more),
            (Node::Branch(children), Node::Branch(more)) => {
                let first = children.len();
                children.extend_from_slice(more);
                children[first].0 = bound;
            }
            _ => unreachable!("all leaves are at one depth"),
        }
    }
}

fn search<K: Copy + Ord, V>(entries: &[(K, V)], key: K) -> Result<usize, usize> {
    entries.binary_search_by_key(&key, |(key, _)| *key)
}

fn child_of<K: Copy + Ord, V>(children: &[Child<K, V>], key: K) -> usize {
    children[1..].partition_point(|(bound, _)| *bound <= key)
}

/// Inserts an item, and splits off the upper items if there are too many.
fn insert_or_split<T>(items: &mut Vec<T>, at: usize, item: T) -> Option<Vec<T>> {
    if items.len() == items.capacity() {
        items.reserve_exact(NODE_MAX / 4);
    }
    items.insert(at, item);
    if items.len() <= NODE_MAX {
        return None;
    }
    // Keys mostly ascend: leave a full node behind, not two halves.
    let upper = items.split_off(if at == NODE_MAX { NODE_MAX } else { NODE_MAX / 2 });
    items.shrink_to_fit();
    Some(upper)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(crate::seeded_cases(256))]
        #[test]
        fn map_and_its_clones_match_a_btree_map(
            steps in prop::collection::vec((0..5, -40i64..40), 0..400),
        ) {
            let (mut map, mut model) = (SortedMap::default(), BTreeMap::new());
            let mut clones = Vec::new();
            let emptying = (-40..40).map(|key| (0, key * 7 % 40)).chain([(0, -40)]);
            for (value, (action, key)) in steps.into_iter().chain(emptying).enumerate() {
                if action > 1 {
                    map.insert(key, value);
                    model.insert(key, value);
                } else {
                    map.remove(key);
                    model.remove(&key);
                }
                prop_assert_eq!((map.get(key), map.len()), (model.get(&key).copied(), model.len()));
                clones.push((map.clone(), model.clone(), key));
            }
            for (map, model, key) in clones {
                prop_assert!(map.from(key).eq(model.range(key..).map(|(k, v)| (*k, *v))));
                prop_assert!(map.from(i64::MIN).eq(model));
            }
        }
    }
}

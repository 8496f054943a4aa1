//! Fences between the nodes of a tree: separators, and the range of keys that they leave to a node.

use std::sync::Arc;

use bytes::Bytes;

/// Length from which on a separator is held no longer than a key needs it, in bytes.
pub(super) const LONG: usize = if cfg!(test) { 4 } else { 64 };

/// The fence keys of a node: all keys below it are from `lower` on and less than `upper`.
#[derive(Clone, Copy)]
pub(super) struct Fences<'a> {
    pub(super) lower: Option<&'a [u8]>,
    pub(super) upper: Option<&'a [u8]>,
}

#[derive(Clone, Debug)]
pub(super) struct Separator {
    pub(super) head: u64,
    pub(super) key: Arc<[u8]>,
}

impl Fences<'_> {
    /// Returns the number of bytes that all keys between the fences begin with.
    pub(super) fn shared(&self) -> usize {
        match (self.lower, self.upper) {
            (Some(lower), Some(upper)) => common(lower, upper),
            _ => 0,
        }
    }

    pub(super) fn of_child<'b>(&'b self, separators: &'b [Separator], child: usize) -> Fences<'b> {
        let key = |at: usize| separators.get(at).map(|separator| &*separator.key);
        Fences {
            lower: child.checked_sub(1).map_or(self.lower, key),
            upper: key(child).or(self.upper),
        }
    }

    pub(super) fn split<'b>(&'b self, separator: &'b [u8]) -> (Fences<'b>, Fences<'b>) {
        let (lower, upper) = (self.lower, self.upper);
        (Fences { lower, upper: Some(separator) }, Fences { lower: Some(separator), upper })
    }
}

/// Returns eight bytes of a key, after those that it shares with all others of its node, as a number
/// that is ordered as they are. Zeros stand after a shorter key. So a key with a lesser head is less,
/// and of keys with the same head nothing is known.
pub(super) fn head(key: &[u8], shared: usize) -> u64 {
    let rest = key.get(shared..).unwrap_or_default();
    match rest.first_chunk() {
        Some(head) => u64::from_be_bytes(*head),
        // A copy of variable length would call `memcpy`, and its result is slow to read back.
        None => (0..).zip(rest).map(|(nth, byte)| u64::from(*byte) << (56 - 8 * nth)).sum(),
    }
}

/// Sorts distinct keys, each with its payload. Most comparisons need only their heads, so they read
/// no key from memory.
pub(crate) fn sorted<T: Copy>(mut keys: Vec<(Bytes, T)>) -> Vec<(Bytes, T)> {
    let shared = keys.iter().map(|(key, _)| common(&keys[0].0, key)).min().unwrap_or(0);
    let mut order = Vec::from_iter(keys.iter().map(|(key, _)| head(key, shared)).zip(0_usize..));
    order.sort_unstable_by_key(|(head, _)| *head);
    for alike in order.chunk_by_mut(|one, next| one.0 == next.0).filter(|it| it.len() > 1) {
        alike.sort_unstable_by_key(|(_, nth)| &keys[*nth].0);
    }
    order.into_iter().map(|(_, nth)| (std::mem::take(&mut keys[nth].0), keys[nth].1)).collect()
}

/// Returns how many bytes two keys share at their beginning.
fn common(left: &[u8], right: &[u8]) -> usize {
    left.iter().zip(right).take_while(|(a, b)| a == b).count()
}

/// Returns the bytes of a separator, if it is long: short ones are part of what any key costs.
pub(super) fn counted(separator: &[u8]) -> u64 {
    if separator.len() > LONG { separator.len() as u64 } else { 0 }
}

/// Returns the shortest separator of two neighbours: greater than `left`, not greater than `right`.
pub(super) fn between(left: &[u8], right: &[u8]) -> Arc<[u8]> {
    right[..=common(left, right)].into()
}

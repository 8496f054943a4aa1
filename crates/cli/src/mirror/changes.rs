//! Turns the source's keys and events into writes, and groups those into transactions.

use std::collections::{HashSet, VecDeque};

use bytes::Bytes;
use go_values::quote;
use proto::mvccpb::Event;
use proto::mvccpb::event::EventType;

use crate::arguments::MakeMirror;
use crate::failure::Failure;
use crate::keys::bytes;
use crate::stdio::print_error;

/// The limits of a transaction that combines several groups. The bytes are two thirds of the
/// default `--max-request-bytes`.
pub(super) const BATCH_MAX: Size = Size { ops: 1024, bytes: 1 << 20 };

/// A write at the destination.
#[derive(Debug, PartialEq)]
pub(super) struct Change {
    pub(super) key: Bytes,
    /// `None` deletes the key.
    pub(super) value: Option<Bytes>,
    /// Consecutive changes of one group belong in one transaction. For an event, the group is its
    /// revision.
    pub(super) group: i64,
}

/// The size of a transaction, or a limit for it.
#[derive(Clone, Copy)]
pub(super) struct Size {
    pub(super) ops: usize,
    pub(super) bytes: usize,
}

/// The prefix of the mirrored keys at the source, and its replacement at the destination.
pub(super) struct Prefixes {
    pub(super) source: Bytes,
    destination: Bytes,
}

impl Prefixes {
    pub(super) fn new(options: &MakeMirror) -> Result<Prefixes, Failure> {
        let [source, given] = [&options.prefix, &options.dest_prefix]
            .map(|flag| flag.clone().map(bytes).unwrap_or_default());
        let destination = match (given.is_empty(), options.no_dest_prefix) {
            (true, false) => source.clone(),
            (true, true) | (false, false) => given,
            (false, true) => {
                return Err(Failure::arguments(
                    "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, \
                     choose one",
                ));
            }
        };
        Ok(Prefixes { source, destination })
    }

    /// Returns whether a mirror within one cluster would mirror its own writes without end.
    pub(super) fn would_loop(&self) -> bool {
        self.destination.starts_with(&self.source)
    }

    /// Returns the write for a key of the source, unless the key would be empty.
    pub(super) fn change(&self, key: &[u8], value: Option<Bytes>, group: i64) -> Option<Change> {
        let renamed = [&self.destination[..], key.strip_prefix(&self.source[..])?].concat();
        if renamed.is_empty() {
            let key = quote(key);
            print_error(format_args!("Warning: skipping {key}, which is empty without --prefix."));
            return None;
        }
        Some(Change { key: renamed.into(), value, group })
    }

    /// Returns the writes for the events of whole revisions. If a revision changes a key twice,
    /// only the last change is kept, because a transaction may name a key only once.
    pub(super) fn changes(&self, events: Vec<Event>) -> Vec<Change> {
        let mut seen = HashSet::new();
        let last_change = |event: Event| {
            let is_put = event.r#type() == EventType::Put;
            let kv = event.kv.filter(|kv| seen.insert((kv.mod_revision, kv.key.clone())))?;
            self.change(&kv.key, is_put.then_some(kv.value), kv.mod_revision)
        };
        let mut changes: Vec<_> = events.into_iter().rev().filter_map(last_change).collect();
        changes.reverse();
        changes
    }
}

/// Returns about the bytes that changes take in a request. A compare repeats each key.
pub(super) fn request_bytes<'a>(changes: impl IntoIterator<Item = &'a Change>) -> usize {
    let bytes = |it: &Change| 2 * it.key.len() + it.value.as_ref().map_or(0, Bytes::len);
    changes.into_iter().map(bytes).sum()
}

/// Returns whether reading more changes cannot make the next transaction larger.
pub(super) fn fill_a_batch(pending: &VecDeque<Change>) -> bool {
    pending.len() >= BATCH_MAX.ops || request_bytes(pending) >= BATCH_MAX.bytes
}

/// Returns the number of changes in the next transaction. It has the first group, cut only after
/// `ops_max` changes, and further whole groups while their keys differ and all fit in `combined`.
pub(super) fn batch_len(changes: &[Change], ops_max: usize, combined: Size) -> usize {
    // One change beyond the limit shows whether the last group is whole.
    let candidates = &changes[..changes.len().min(ops_max.saturating_add(1))];
    let (mut len, mut bytes, mut keys) = (0, 0, HashSet::new());
    for group in candidates.chunk_by(|a, b| a.group == b.group) {
        bytes += request_bytes(group);
        let fits = group.iter().all(|change| keys.insert(&change.key))
            && len + group.len() <= ops_max.min(combined.ops)
            && bytes <= combined.bytes;
        if !fits {
            return if len == 0 { group.len().min(ops_max) } else { len };
        }
        len += group.len();
    }
    len
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::mvccpb::KeyValue;

    /// Parses groups that are separated by spaces. Each letter is a key, and takes 10 bytes.
    fn changes(groups: &str) -> Vec<Change> {
        let change = |key, group| {
            let value = Some(Bytes::from_static(b"12345678"));
            Change { key: vec![key].into(), value, group }
        };
        let groups = groups.split(' ').zip(1..);
        groups.flat_map(|(keys, group)| keys.bytes().map(move |key| change(key, group))).collect()
    }

    #[test]
    fn batch_has_whole_groups_unless_the_first_exceeds_max_txn_ops() {
        let small = Size { ops: 2, bytes: 1000 };
        let light = Size { ops: 1000, bytes: 25 };
        for (groups, ops_max, combined, len) in [
            ("a bc d", 4, BATCH_MAX, 4),
            ("a bc de", 4, BATCH_MAX, 3),
            ("a bcdef", 4, BATCH_MAX, 1),
            ("abcde f", 4, BATCH_MAX, 4),
            ("ab ca d", 9, BATCH_MAX, 2),
            ("a b c", 9, small, 2),
            ("abc d", 9, small, 3),
            ("a b c", 9, light, 2),
            ("abc d", 9, light, 3),
        ] {
            assert_eq!(batch_len(&changes(groups), ops_max, combined), len, "{groups}");
        }
    }

    #[test]
    fn events_are_renamed_and_a_revision_keeps_the_last_change_of_a_key() {
        let event = |kind: EventType, key: &'static str, mod_revision| Event {
            r#type: kind.into(),
            kv: Some(KeyValue { key: key.into(), mod_revision, ..Default::default() }),
            prev_kv: None,
        };
        let events = vec![
            event(EventType::Delete, "p/a", 2),
            event(EventType::Put, "p/a", 2),
            event(EventType::Put, "p/", 3),
            event(EventType::Delete, "p/a", 4),
        ];
        let prefixes = Prefixes { source: "p/".into(), destination: Bytes::new() };
        let put = Change { key: "a".into(), value: Some(Bytes::new()), group: 2 };
        let delete = Change { key: "a".into(), value: None, group: 4 };
        assert_eq!(prefixes.changes(events), [put, delete]);
    }
}

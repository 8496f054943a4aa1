use bytes::Bytes;
use proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest};

use crate::ToBytes;

/// The direction in which keys are sorted.
pub use proto::etcdserverpb::range_request::SortOrder;
/// The property by which keys are sorted.
pub use proto::etcdserverpb::range_request::SortTarget;

/// The end of a range without an end, as the API writes it.
pub(crate) const NO_END: &[u8] = b"\0";

/// A read of one key or a range of keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Get {
    pub(crate) request: RangeRequest,
}

impl Get {
    /// Reads one key.
    pub fn key(key: impl ToBytes) -> Get {
        Get { request: RangeRequest { key: key.into_bytes(), ..RangeRequest::default() } }
    }

    /// Reads the keys from `start` up to, but not including, `end`.
    pub fn range(start: impl ToBytes, end: impl ToBytes) -> Get {
        let (key, range_end) = (start.into_bytes(), end.into_bytes());
        Get { request: RangeRequest { key, range_end, ..RangeRequest::default() } }
    }

    /// Reads the keys that begin with `prefix`. An empty prefix matches all keys.
    pub fn prefix(prefix: impl ToBytes) -> Get {
        let (start, end) = prefix_range(prefix.into_bytes());
        Get::range(start, end)
    }

    /// Reads all keys greater than or equal to `start`.
    pub fn from_key(start: impl ToBytes) -> Get {
        Get::range(start_or_first(start.into_bytes()), NO_END)
    }

    /// Returns at most `keys_max` keys; 0 means no limit.
    pub fn limit(mut self, keys_max: i64) -> Get {
        self.request.limit = keys_max;
        self
    }

    /// Reads the keys as of an earlier revision.
    pub fn revision(mut self, revision: i64) -> Get {
        self.request.revision = revision;
        self
    }

    /// Sorts the keys, before the limit applies.
    pub fn sort(mut self, target: SortTarget, order: SortOrder) -> Get {
        // Ascending by key is the order of the store: not asking for it is faster.
        let order = match (target, order) {
            (SortTarget::Key, SortOrder::Ascend) => SortOrder::None,
            _ => order,
        };
        self.request.sort_target = target.into();
        self.request.sort_order = order.into();
        self
    }

    /// Reads the responding member's local state. The result may be stale, but the read needs no
    /// quorum.
    pub fn serializable(mut self) -> Get {
        self.request.serializable = true;
        self
    }

    /// Returns keys without their values.
    pub fn keys_only(mut self) -> Get {
        self.request.keys_only = true;
        self
    }

    /// Returns only the number of keys.
    pub fn count_only(mut self) -> Get {
        self.request.count_only = true;
        self
    }

    /// Returns only keys created at revisions `min` to `max`; 0 for no bound.
    pub fn created_between(mut self, min: i64, max: i64) -> Get {
        self.request.min_create_revision = min;
        self.request.max_create_revision = max;
        self
    }

    /// Returns only keys last modified at revisions `min` to `max`; 0 for no bound.
    pub fn modified_between(mut self, min: i64, max: i64) -> Get {
        self.request.min_mod_revision = min;
        self.request.max_mod_revision = max;
        self
    }
}

impl<K: ToBytes> From<K> for Get {
    fn from(key: K) -> Get {
        Get::key(key)
    }
}

/// A write of one key.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Put {
    pub(crate) request: PutRequest,
}

impl Put {
    /// Writes `value` to `key`.
    pub fn new(key: impl ToBytes, value: impl ToBytes) -> Put {
        let (key, value) = (key.into_bytes(), value.into_bytes());
        Put { request: PutRequest { key, value, ..PutRequest::default() } }
    }

    /// Attaches the key to a lease.
    pub fn lease(mut self, lease: i64) -> Put {
        self.request.lease = lease;
        self
    }

    /// Returns the key-value pair that was replaced.
    pub fn prev_kv(mut self) -> Put {
        self.request.prev_kv = true;
        self
    }

    /// Keeps the key's current value.
    pub fn ignore_value(mut self) -> Put {
        self.request.ignore_value = true;
        self
    }

    /// Keeps the key's current lease.
    pub fn ignore_lease(mut self) -> Put {
        self.request.ignore_lease = true;
        self
    }
}

/// A deletion of one key or a range of keys.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Delete {
    pub(crate) request: DeleteRangeRequest,
}

impl Delete {
    /// Deletes one key.
    pub fn key(key: impl ToBytes) -> Delete {
        Delete {
            request: DeleteRangeRequest { key: key.into_bytes(), ..DeleteRangeRequest::default() },
        }
    }

    /// Deletes the keys from `start` up to, but not including, `end`.
    pub fn range(start: impl ToBytes, end: impl ToBytes) -> Delete {
        let (key, range_end) = (start.into_bytes(), end.into_bytes());
        Delete { request: DeleteRangeRequest { key, range_end, prev_kv: false } }
    }

    /// Deletes the keys that begin with `prefix`. An empty prefix matches all keys.
    pub fn prefix(prefix: impl ToBytes) -> Delete {
        let (start, end) = prefix_range(prefix.into_bytes());
        Delete::range(start, end)
    }

    /// Deletes all keys greater than or equal to `start`.
    pub fn from_key(start: impl ToBytes) -> Delete {
        Delete::range(start_or_first(start.into_bytes()), NO_END)
    }

    /// Returns the key-value pairs that were deleted.
    pub fn prev_kv(mut self) -> Delete {
        self.request.prev_kv = true;
        self
    }
}

impl<K: ToBytes> From<K> for Delete {
    fn from(key: K) -> Delete {
        Delete::key(key)
    }
}

/// Replaces the empty key, which cannot exist, by the first possible one: a zero byte.
pub(crate) fn start_or_first(start: Bytes) -> Bytes {
    if start.is_empty() { Bytes::from_static(b"\0") } else { start }
}

/// Returns the `key` and `range_end` of a request for all keys that begin with `prefix`.
pub fn prefix_range(prefix: Bytes) -> (Bytes, Bytes) {
    if prefix.is_empty() {
        return (start_or_first(prefix), Bytes::from_static(NO_END));
    }
    // The first key after them ends in the next greater byte; 0xff has none, so the byte before it grows.
    let kept = prefix.iter().rposition(|byte| *byte < 0xff);
    let end = match kept {
        Some(last) => {
            let mut end = prefix[..=last].to_vec();
            end[last] += 1;
            end.into()
        }
        None => Bytes::from_static(NO_END),
    };
    (prefix, end)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prefixes_end_before_the_next_key() {
        let table: [(&[u8], &[u8], &[u8]); 5] = [
            (b"a", b"a", b"b"),
            (b"a\xff", b"a\xff", b"b"),
            (b"a\xff\xfe", b"a\xff\xfe", b"a\xff\xff"),
            (b"\xff\xff", b"\xff\xff", b"\0"),
            (b"", b"\0", b"\0"),
        ];
        for (prefix, start, end) in table {
            assert_eq!(
                prefix_range(Bytes::from_static(prefix)),
                (start.into_bytes(), end.into_bytes())
            );
        }
    }
}

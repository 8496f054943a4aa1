//! The keys that a watcher watches.

use std::cmp::Ordering;
use std::sync::Arc;
use store::Span;

/// One key, or a range of keys. A clone shares the bytes.
#[derive(Clone, Debug)]
pub(crate) enum KeyRange {
    Key(Arc<[u8]>),
    Keys(Arc<KeySpan>),
}

/// All keys from the first up to but without the end; to the last key of all without an end.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct KeySpan {
    pub(crate) first: Box<[u8]>,
    pub(crate) end: Option<Box<[u8]>>,
}

impl KeyRange {
    /// Returns the range that a request means, with keys of their own memory; `None` if no key can be in it.
    pub(crate) fn new(key: &[u8], range_end: &[u8]) -> Option<KeyRange> {
        // A watcher without a key watches the first key that there can be.
        let key = if key.is_empty() { &[0] } else { key };
        match Span::new(key, range_end) {
            Span::One(key) => Some(KeyRange::Key(key.into())),
            Span::From(first, end) if end.is_none_or(|end| first < end) => {
                let span = KeySpan { first: first.into(), end: end.map(Box::from) };
                Some(KeyRange::Keys(Arc::new(span)))
            }
            Span::From(..) => None,
        }
    }

    pub(crate) fn span(&self) -> Span<'_> {
        match self {
            KeyRange::Key(key) => Span::One(key),
            KeyRange::Keys(keys) => Span::From(&keys.first, keys.end.as_deref()),
        }
    }

    /// Returns the bytes of its keys.
    pub(crate) fn len(&self) -> usize {
        match self {
            KeyRange::Key(key) => key.len(),
            KeyRange::Keys(keys) => keys.len(),
        }
    }
}

impl KeySpan {
    /// Returns the bytes of its keys.
    pub(crate) fn len(&self) -> usize {
        self.first.len() + self.end.as_ref().map_or(0, |end| end.len())
    }

    /// Returns whether keys at or behind this one may still be in the range.
    pub(crate) fn ends_after(&self, key: &[u8]) -> bool {
        self.end.as_deref().is_none_or(|end| key < end)
    }

    /// Compares two ends; no end is the last.
    pub(crate) fn cmp_end(&self, other: &KeySpan) -> Ordering {
        match (&self.end, &other.end) {
            (Some(one), Some(other)) => one.cmp(other),
            (one, other) => one.is_none().cmp(&other.is_none()),
        }
    }
}

impl Ord for KeySpan {
    fn cmp(&self, other: &KeySpan) -> Ordering {
        self.first.cmp(&other.first).then_with(|| self.cmp_end(other))
    }
}

impl PartialOrd for KeySpan {
    fn partial_cmp(&self, other: &KeySpan) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

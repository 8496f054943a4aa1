//! Parts of the history without a change in a range of keys.
//!
//! After a restart many watchers of one range resume from about the same revision. The first one
//! scans the changes of other keys, and the others skip them.

use crate::key_range::KeySpan;
use std::collections::BTreeMap;
use std::sync::Arc;
use store::Address;

/// Memory of all gaps, in bytes. Beyond it they are forgotten.
const BYTES_MAX: usize = 1 << 20;
/// Memory of a gap beside its keys, in bytes.
const GAP_BYTES: usize = 64;

/// The gaps that watchers have found lately. The history never changes, so they stay true.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    /// The first change of each gap, by the range and by the first change after the gap.
    starts: BTreeMap<(Arc<KeySpan>, Address), Address>,
    bytes: usize,
}

impl Gaps {
    /// Returns the end of the gap that holds this change; the change itself if none is known.
    pub(crate) fn skip(&self, span: &Arc<KeySpan>, at: Address) -> Address {
        match self.starts.range((Arc::clone(span), at)..).next() {
            Some(((found, end), start)) if found == span && *start <= at => *end,
            _ => at,
        }
    }

    /// Records that no change from `start` up to `end` is in the range.
    pub(crate) fn add(&mut self, span: &Arc<KeySpan>, mut start: Address, mut end: Address) {
        let bytes = GAP_BYTES + span.len();
        while let Some(((found, last), first)) =
            self.starts.range((Arc::clone(span), start)..).next()
            && found == span
            && *first <= end
        {
            let joined = (Arc::clone(span), *last);
            (start, end) = (start.min(*first), end.max(*last));
            self.starts.remove(&joined);
            self.bytes -= bytes;
        }
        if self.bytes + bytes > BYTES_MAX {
            *self = Gaps::default();
        }
        self.bytes += bytes;
        self.starts.insert((Arc::clone(span), end), start);
    }
}

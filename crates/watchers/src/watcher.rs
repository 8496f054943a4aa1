//! One watcher: a cursor into the history.

use crate::encoded_events::EncodedEvents;
use crate::key_range::KeyRange;
use bytes::Bytes;
use store::{Address, ChangeRef, View};

/// Changes of other keys in a row after which a watcher's next change is looked for in the index of keys.
const SEEK_AFTER: u32 = 16;

/// A watcher, and how far it has read. There may be millions.
#[derive(Debug)]
pub(crate) struct Watcher {
    pub(crate) range: KeyRange,
    /// The number by which client and server name it.
    pub(crate) id: i64,
    pub(crate) stream: u32,
    /// The place among all watchers of the same range.
    pub(crate) place: u32,
    /// No change before this revision is for it.
    pub(crate) start: i64,
    /// The first change that it may still need.
    pub(crate) next: Address,
    /// The end of the changes among which there may be some for it: the end of a revision. The watcher is *due* while that
    /// is behind `next`.
    pub(crate) until: Address,
    pub(crate) options: Options,
}

/// The wishes of a watcher's client.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Options {
    pub(crate) no_puts: bool,
    pub(crate) no_deletes: bool,
    pub(crate) prev_kv: bool,
    pub(crate) fragment: bool,
    pub(crate) progress_notify: bool,
    /// Whether it begins at the compacted revision, where previous versions are not known.
    pub(crate) starts_compacted: bool,
    /// Changes that it needs were compacted: it must be cancelled.
    pub(crate) is_lost: bool,
}

/// The events for one watcher that are not sent yet.
#[derive(Debug, Default)]
pub(crate) struct Unsent {
    pub(crate) events: Vec<Bytes>,
    pub(crate) bytes: usize,
    /// The change of the first event.
    pub(crate) from: Address,
    /// The revision of the last event.
    last_event: i64,
    /// The last revision that was read to its end, once they can be sent.
    pub(crate) revision: i64,
}

/// The reason why a watcher reads no further now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stop {
    /// The events can be sent, if there are any: no revision is split.
    Complete,
    /// More events of the last revision may follow.
    WithinRevision,
    /// The next change was compacted.
    Compacted,
}

impl Watcher {
    pub(crate) fn is_due(&self) -> bool {
        self.next < self.until || self.options.is_lost
    }

    fn wants(&self, change: &ChangeRef<'_>) -> bool {
        let Options { no_puts, no_deletes, .. } = self.options;
        let is_filtered = if change.is_delete() { no_deletes } else { no_puts };
        !is_filtered
            && self.start <= change.revision().0
            && self.range.span().contains(change.key())
    }

    /// Reads on, and collects events in `unsent` until they have about `bytes_max` bytes. Ends at a revision's end, unless
    /// no `work` is left within one; each change and each KiB is a unit.
    pub(crate) fn read(
        &mut self,
        view: &View,
        encoded: &mut EncodedEvents,
        unsent: &mut Unsent,
        bytes_max: usize,
        work: &mut usize,
    ) -> Stop {
        if self.options.is_lost {
            return Stop::Compacted;
        }
        let (mut others, mut seek_after) = (0, SEEK_AFTER);
        while self.next < self.until {
            let (at, Some(change)) = (self.next, view.change(self.next)) else {
                return Stop::Compacted;
            };
            let revision = change.revision().0;
            let is_split = unsent.last_event == revision;
            if !is_split && (unsent.bytes >= bytes_max || *work == 0) {
                // Other changes of the next revision may have been read, and none was for the watcher.
                unsent.revision = unsent.revision.min(revision - 1);
                return Stop::Complete;
            }
            if *work == 0 {
                return Stop::WithinRevision;
            }
            *work -= 1;
            (self.next, unsent.revision) = (change.next(), revision);
            if self.wants(&change) {
                let Options { prev_kv, starts_compacted, .. } = self.options;
                let with_prev = prev_kv && !(starts_compacted && revision == self.start);
                let event = encoded.get(at, &change, with_prev);
                *work = work.saturating_sub(event.len() >> 10);
                unsent.push(at, event, revision);
                others = 0;
                continue;
            }
            others += 1;
            if others == seek_after {
                let sought = view.seek(&self.range.span(), self.next);
                // A range of many keys is not asked for again soon.
                seek_after = if sought > self.next { SEEK_AFTER } else { u32::MAX };
                (self.next, others) = (sought, 0);
            }
        }
        Stop::Complete
    }
}

impl Unsent {
    fn push(&mut self, at: Address, event: Bytes, revision: i64) {
        if self.events.is_empty() {
            self.from = at;
        }
        self.bytes += event.len();
        self.events.push(event);
        self.last_event = revision;
    }
}

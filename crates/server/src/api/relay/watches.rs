//! How far the watchers of a relayed stream have come.
//!
//! After a promotion, a client continues each watcher after the last revision that it has seen. For a
//! quiet watcher that one may be compacted, or is about to be. So the stream ends with a progress
//! notification. It names the source's last revision. Old releases of etcd report progress before pending
//! events, so with those it names only the compacted revision.

use crate::base::limits::AUDIT_TEXT_BYTES_MAX;
use bytes::Bytes;
use proto::etcdserverpb::{ResponseHeader, WatchCreateRequest, WatchResponse};
use std::collections::{BTreeMap, VecDeque};

/// The id in a response that is about all watchers.
const ALL: i64 = -1;

#[derive(Default)]
pub(super) struct Watches {
    /// The watchers whose creation has no response yet.
    pub(super) creating: VecDeque<WatchCreateRequest>,
    /// The last revision that each watcher has seen.
    seen: BTreeMap<i64, i64>,
    /// Whether the relay itself asks for progress.
    pub(super) is_ending: bool,
}

impl Watches {
    /// Notes a creation, with as much of its keys as the audit log shows.
    pub(super) fn note_creation(&mut self, create: &WatchCreateRequest) {
        // A slice would keep the whole request.
        let start =
            |key: &Bytes| Bytes::copy_from_slice(&key[..key.len().min(AUDIT_TEXT_BYTES_MAX + 1)]);
        let (key, range_end) = (start(&create.key), start(&create.range_end));
        let start_revision = create.start_revision;
        self.creating.push_back(WatchCreateRequest {
            key,
            range_end,
            start_revision,
            ..Default::default()
        });
    }

    /// Notes a response that the client has got. Its last event may stand for all.
    pub(super) fn note_response(&mut self, response: &WatchResponse) {
        let revision = response.header.unwrap_or_default().revision;
        let start =
            response.created.then(|| self.creating.pop_front().unwrap_or_default().start_revision);
        let last_event = response.events.last().and_then(|event| event.kv.as_ref());
        match (start, self.seen.get_mut(&response.watch_id)) {
            (Some(_), _) if response.canceled => {}
            (None, _) if response.canceled => drop(self.seen.remove(&response.watch_id)),
            (Some(start), _) => {
                self.seen.insert(response.watch_id, if start > 0 { start - 1 } else { revision });
            }
            (None, Some(seen)) if !response.fragment => {
                *seen = last_event.map_or(revision, |kv| kv.mod_revision).max(*seen);
            }
            (None, None) if response.watch_id == ALL => {
                self.seen.values_mut().for_each(|seen| *seen = revision.max(*seen));
            }
            (None, _) => {}
        }
    }

    /// Returns whether a watcher has not been notified of this revision.
    pub(super) fn is_behind(&self, revision: i64) -> bool {
        self.seen.values().any(|seen| *seen < revision)
    }

    /// Returns whether a response may be to the relay's request, and so is not for the client.
    pub(super) fn is_own_progress(&self, response: &WatchResponse) -> bool {
        self.is_ending && response.watch_id == ALL && !response.created && !response.canceled
    }

    /// Returns the responses that end the stream, if this one reports the source's last revision.
    pub(super) fn last_responses(
        &self,
        response: &WatchResponse,
        (last, named): (i64, i64),
    ) -> Option<Vec<WatchResponse>> {
        let header =
            response.header.filter(|it| self.is_own_progress(response) && it.revision >= last)?;
        let header = Some(ResponseHeader { revision: named, ..header });
        let behind = self.seen.iter().filter(|(_, seen)| **seen < named);
        Some(
            behind
                .map(|(id, _)| WatchResponse { header, watch_id: *id, ..Default::default() })
                .collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::mvccpb::{Event, KeyValue};

    fn response(watch_id: i64, revision: i64) -> WatchResponse {
        let header = Some(ResponseHeader { revision, ..Default::default() });
        WatchResponse { header, watch_id, ..Default::default() }
    }

    #[test]
    fn only_watchers_before_the_named_revision_are_moved_and_only_up_to_it() {
        let mut watches = Watches::default();
        for (id, start_revision, created_at) in
            [(0, 0, 10), (1, 0, 10), (2, 0, 70), (3, 5, 70), (4, 90, 70)]
        {
            let create = WatchCreateRequest { start_revision, ..Default::default() };
            watches.note_creation(&create);
            watches.note_response(&WatchResponse { created: true, ..response(id, created_at) });
        }
        let kv = Some(KeyValue { mod_revision: 60, ..Default::default() });
        let events = vec![Event { kv, ..Default::default() }];
        watches.note_response(&WatchResponse { events, ..response(1, 80) });
        assert_eq!(
            watches.last_responses(&response(ALL, 80), (80, 50)),
            None,
            "the client has asked"
        );
        watches.is_ending = true;
        assert_eq!(watches.last_responses(&response(ALL, 79), (80, 50)), None);
        let last = watches.last_responses(&response(ALL, 80), (80, 50));
        assert_eq!(last, Some(vec![response(0, 50), response(3, 50)]));
    }
}

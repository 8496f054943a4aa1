//! Events in the form in which clients get them, shared by all who want them at about the same time.

use bytes::Bytes;
use prost::encoding::message::{encode, encoded_len};
use proto::mvccpb::{self, event::EventType};
use std::collections::BTreeMap;
use store::{Address, Change, ChangeRef, KeyValue};

/// The number of the field `WatchResponse.events`.
pub(crate) const EVENTS_FIELD: u32 = 11;
/// Bytes of events that are kept for others: more than is written while the watchers of a change are told.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// The newest events that were asked for.
#[derive(Debug, Default)]
pub(crate) struct EncodedEvents {
    /// Events by the address of the change, and whether they have the previous version.
    events: BTreeMap<(Address, bool), Bytes>,
    bytes: usize,
}

impl EncodedEvents {
    /// Returns the event of the change at this address, as a field of a `WatchResponse`, unless it is
    /// longer than `bytes_max`.
    pub(crate) fn get(
        &mut self,
        at: Address,
        change: &ChangeRef<'_>,
        with_prev: bool,
        bytes_max: usize,
    ) -> Option<Bytes> {
        if let Some(event) = self.events.get(&(at, with_prev)) {
            return (event.len() <= bytes_max).then(|| event.clone());
        }
        let message = event(change, with_prev);
        let len = Some(encoded_len(EVENTS_FIELD, &message)).filter(|len| *len <= bytes_max)?;
        let mut event = Vec::with_capacity(len);
        encode(EVENTS_FIELD, &message, &mut event);
        let event = Bytes::from(event);
        self.bytes += event.len();
        self.events.insert((at, with_prev), event.clone());
        // Who reads old changes reads them alone.
        while self.bytes > KEPT_BYTES_MAX
            && let Some((_, oldest)) = self.events.pop_first()
        {
            self.bytes -= oldest.len();
        }
        Some(event)
    }
}

/// Returns the event of a change. It shares keys and values with the store.
pub(crate) fn event(change: &ChangeRef<'_>, with_prev: bool) -> mvccpb::Event {
    let (kind, kv) = match change.change() {
        Change::Put(kv) => (EventType::Put, key_value(kv)),
        Change::Delete { key, revision } => (
            EventType::Delete,
            mvccpb::KeyValue { key, mod_revision: revision.0, ..Default::default() },
        ),
    };
    let prev_kv = if with_prev { change.prev().map(key_value) } else { None };
    mvccpb::Event { r#type: kind.into(), kv: Some(kv), prev_kv }
}

/// Makes the message of a key-value pair.
pub fn key_value(kv: KeyValue) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: kv.key,
        create_revision: kv.create_revision.0,
        mod_revision: kv.mod_revision.0,
        version: kv.version,
        value: kv.value,
        lease: kv.lease.0,
    }
}

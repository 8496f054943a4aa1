//! Events in the form in which clients get them, shared by all who want them at about the same time.

use bytes::Bytes;
use prost::Message as _;
use prost::encoding::message::encode;
use prost::encoding::{encoded_len_varint, key_len};
use proto::mvccpb::{self, event::EventType};
use std::collections::BTreeMap;
use std::sync::{Arc, Once, OnceLock};
use store::{Address, Change, ChangeRef, HasValues, KeyValue, Purpose, Unreadable, Value};

/// The number of the field `WatchResponse.events`.
pub(crate) const EVENTS_FIELD: u32 = 11;
/// Bytes of events that are kept for others: more than is written while the watchers of a change are told.
const KEPT_BYTES_MAX: usize = 4 << 20;

/// The newest events that were asked for.
#[derive(Debug, Default)]
pub(crate) struct EncodedEvents {
    /// Events by the address of the change, and whether they have the previous version.
    events: BTreeMap<(Address, bool), Arc<Encoding>>,
    bytes: usize,
}

/// The place for the bytes of an event. It has no reference to a value, which would keep its file.
#[derive(Debug)]
pub(crate) struct Encoding {
    len: usize,
    bytes: OnceLock<Bytes>,
    /// Other readers of the event's values wait for the first one. No network thread does.
    first_read: Once,
}

/// An event that is not encoded yet. It shares keys and values with the store.
#[derive(Clone, Debug)]
pub(crate) struct Event {
    is_delete: bool,
    kv: KeyValue,
    prev: Option<KeyValue>,
}

/// An event as a field of a `WatchResponse`, or one whose values must be read first.
#[derive(Clone, Debug)]
pub(crate) enum Field {
    Encoded(Bytes),
    Unread(Box<Event>, Arc<Encoding>),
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
    ) -> Option<Field> {
        let known = self.events.get(&(at, with_prev));
        if let Some(event) = known.and_then(|it| it.bytes.get()) {
            return (event.len() <= bytes_max).then(|| Field::Encoded(event.clone()));
        }
        let mut event = Event::of(change, with_prev);
        let len = event.field_len();
        if len > bytes_max {
            return None;
        }
        // A compaction may have removed the previous version since.
        let known = known.filter(|it| it.len == len).cloned();
        let encoding = known.unwrap_or_else(|| self.add((at, with_prev), len));
        Some(match event.unread_bytes() {
            0 => Field::Encoded(encoding.fill(event)),
            _ => Field::Unread(Box::new(event), encoding),
        })
    }

    fn add(&mut self, key: (Address, bool), len: usize) -> Arc<Encoding> {
        let encoding = Arc::new(Encoding { len, bytes: OnceLock::new(), first_read: Once::new() });
        self.bytes += len;
        self.bytes -= self.events.insert(key, Arc::clone(&encoding)).map_or(0, |it| it.len);
        // Who reads old changes reads them alone.
        while self.bytes > KEPT_BYTES_MAX
            && let Some((_, oldest)) = self.events.pop_first()
        {
            self.bytes -= oldest.len;
        }
        encoding
    }
}

impl Encoding {
    /// Returns the bytes of an event whose values were read, and keeps them for other watchers.
    fn fill(&self, event: Event) -> Bytes {
        let bytes = event.encode();
        self.bytes.get_or_init(|| bytes).clone()
    }
}

/// Reads the values of these events and encodes them, except those that another watcher has read.
pub(crate) fn read_events(fields: &[Field], purpose: Purpose) -> Result<(), Unreadable> {
    let Some((_, first)) = fields.iter().find_map(Field::unread) else { return Ok(()) };
    let read = || {
        let unread = fields.iter().filter_map(Field::unread).map(|it| (it.0.clone(), it.1));
        let (mut events, encodings): (Vec<Event>, Vec<&Encoding>) = unread.unzip();
        events.read_values(purpose)?;
        encodings.iter().zip(events).for_each(|(encoding, event)| drop(encoding.fill(event)));
        Ok(())
    };
    let mut result = None;
    first.first_read.call_once(|| result = Some(read()));
    result.unwrap_or_else(read)
}

impl Event {
    pub(crate) fn of(change: &ChangeRef<'_>, with_prev: bool) -> Event {
        let kv = match change.change() {
            Change::Put(kv) => kv,
            Change::Delete { key, revision } => {
                KeyValue { key, mod_revision: revision, ..KeyValue::default() }
            }
        };
        Event {
            is_delete: change.is_delete(),
            kv,
            prev: with_prev.then(|| change.prev()).flatten(),
        }
    }

    /// Returns the length of the event as a field of a response, without reading a value.
    pub(crate) fn field_len(&self) -> usize {
        let kvs = [&self.kv].into_iter().chain(&self.prev).map(key_value_field_len);
        field_len(2 * usize::from(self.is_delete) + kvs.sum::<usize>())
    }

    /// Returns the message of an event whose values were read.
    pub(crate) fn into_message(self) -> mvccpb::Event {
        let kind = if self.is_delete { EventType::Delete } else { EventType::Put };
        let (kv, prev_kv) = (Some(key_value(self.kv)), self.prev.map(key_value));
        mvccpb::Event { r#type: kind.into(), kv, prev_kv }
    }

    fn encode(self) -> Bytes {
        let mut field = Vec::with_capacity(self.field_len());
        encode(EVENTS_FIELD, &self.into_message(), &mut field);
        field.into()
    }
}

impl Field {
    pub(crate) fn len(&self) -> usize {
        match self {
            Field::Encoded(bytes) => bytes.len(),
            Field::Unread(_, encoding) => encoding.len,
        }
    }

    /// Returns the event unless it is encoded by now.
    fn unread(&self) -> Option<(&Event, &Encoding)> {
        let Field::Unread(event, encoding) = self else { return None };
        encoding.bytes.get().is_none().then_some((event, encoding))
    }

    /// Returns the bytes of a field whose values were read.
    pub(crate) fn into_bytes(self) -> Bytes {
        match self {
            Field::Encoded(bytes) => bytes,
            Field::Unread(event, it) => it.bytes.get().cloned().unwrap_or_else(|| event.encode()),
        }
    }
}

impl HasValues for Field {
    fn visit_values<'a>(&'a mut self, visit: &mut dyn FnMut(&'a mut Value)) {
        if let Field::Unread(event, encoding) = self
            && encoding.bytes.get().is_none()
        {
            event.visit_values(visit);
        }
    }
}

impl HasValues for Event {
    fn visit_values<'a>(&'a mut self, visit: &mut dyn FnMut(&'a mut Value)) {
        visit(&mut self.kv.value);
        self.prev.visit_values(visit);
    }
}

/// Returns the length of a field whose number is below 16, with so many bytes of content.
fn field_len(content: usize) -> usize {
    key_len(1) + encoded_len_varint(content as u64) + content
}

/// Returns the length of such a field that holds a key-value pair, without reading the value.
pub fn key_value_field_len(kv: &KeyValue) -> usize {
    let numbers = mvccpb::KeyValue {
        create_revision: kv.create_revision.0,
        mod_revision: kv.mod_revision.0,
        version: kv.version,
        lease: kv.lease.0,
        ..Default::default()
    };
    let lens = [kv.key.len(), kv.value.len()].into_iter().filter(|len| *len > 0);
    field_len(numbers.encoded_len() + lens.map(field_len).sum::<usize>())
}

/// Makes the message of a key-value pair whose value was [read](HasValues::read_values).
pub fn key_value(kv: KeyValue) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: kv.key,
        create_revision: kv.create_revision.0,
        mod_revision: kv.mod_revision.0,
        version: kv.version,
        value: kv.value.into_bytes(),
        lease: kv.lease.0,
    }
}

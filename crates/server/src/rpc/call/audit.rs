//! The audit log: one line of JSON for each call that it covers, written when the call ends.
//!
//! A record holds only the [`Subject`] of a request and its [`Effects`], which have no place for a value or a
//! secret.

use crate::base::limits::{AUDIT_RECORD_BYTES, AUDIT_SHORT_TEXT_BYTES_MAX, AUDIT_TEXT_BYTES_MAX};
use crate::base::logging::LogQueue;
use crate::base::metrics::code_name;
use crate::rpc::call::effects::Effects;
use crate::rpc::call::record::Origin;
use crate::rpc::call::status;
use crate::settings::monitoring::AuditConfig;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use jiff::fmt::temporal::DateTimePrinter;
use replica::Reply;
use serde::Serialize;
use serde_json::ser::{Formatter, Serializer};
use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use store::{LeaseId, View};
use tonic::{Code, Status};

/// The first capacity of a record, which suffices for a put with a key of 150 bytes.
const LINE_BYTES: usize = 512;

/// The kind of a call, which decides whether it is recorded.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Kind {
    /// Recorded only if it is denied.
    #[default]
    Other,
    /// A read of keys, which is recorded on request.
    Read,
    /// A write of keys or leases.
    Write,
    /// A login, or a call of an administrator.
    Administration,
}

/// The things that a request names.
#[derive(Default)]
pub struct Subject {
    pub kind: Kind,
    /// Operations on keys: the name of each, its key, and the end of its range.
    pub keys: Vec<(&'static str, Bytes, Bytes)>,
    /// Other names and numbers, as text.
    pub details: Vec<(&'static str, Bytes)>,
    /// The keys of the puts with `ignore_value`. They count for rates, and are not recorded apart.
    pub kept_values: Vec<Bytes>,
    /// The name that a login claims. See [`without_password`].
    pub login: Option<String>,
}

/// Cuts the name of an unknown user at its first colon. A client that has both `NAME:PASSWORD` and
/// a separate password sends the former as the name.
pub fn without_password(name: &str) -> &str {
    name.split_once(':').map_or(name, |(name, _)| name)
}

/// The parts of a call's record that become known while it runs.
#[derive(Default)]
pub struct Audited {
    pub(super) request: OnceLock<Bytes>,
    pub(super) revision: OnceLock<i64>,
    /// The id of the lease that the call grants.
    pub(super) lease: OnceLock<i64>,
    /// Set if the call is a login of a user that exists.
    pub known_user: OnceLock<()>,
    /// Present once a write of keys was applied. Locked for one write, or to take it.
    effects: Mutex<Option<Effects>>,
}

tokio::task_local! {
    /// The record of the call that a task serves, for the writes that the member makes on its behalf.
    pub static OF_TASK: Option<Arc<Audited>>;
}

impl Audited {
    /// Notes the effects of a write, which the view must have.
    pub fn note_write(&self, reply: &Reply, view: &View) {
        let mut noted = self.effects.lock().unwrap_or_else(PoisonError::into_inner);
        let is_first = noted.is_none();
        if !noted.get_or_insert_default().note(reply, view) && is_first {
            *noted = None;
        }
    }

    /// Returns the effects of the writes so far.
    pub fn take_effects(&self) -> Option<Effects> {
        self.effects.lock().unwrap_or_else(PoisonError::into_inner).take()
    }
}

/// The audit log of a member.
#[derive(Clone)]
pub struct AuditLog {
    queue: LogQueue,
    has_reads: bool,
}

impl AuditLog {
    /// Opens the file of `--audit-log`. A capped log is opened later, so that its failure cannot
    /// prevent a start.
    ///
    /// # Errors
    /// When the file cannot be opened for appending.
    pub fn open(AuditConfig { path, bytes_max, has_reads }: &AuditConfig) -> io::Result<AuditLog> {
        let loss = |records| {
            let mut line = Line::new();
            line.put("dropped", records);
            String::from_utf8(line.finish()).expect("JSON is UTF-8")
        };
        let queue = match bytes_max {
            Some(bytes_max) => LogQueue::for_capped_records(path, *bytes_max, loss),
            None => LogQueue::for_records(path, loss),
        };
        let queue = queue.map_err(|error| {
            io::Error::other(format!("--audit-log: cannot open {}: {error}", path.display()))
        })?;
        Ok(AuditLog { queue, has_reads: *has_reads })
    }

    /// Returns the number of records that were dropped.
    pub fn dropped(&self) -> u64 {
        self.queue.lost()
    }

    /// Returns whether a call of this kind with this result is recorded.
    pub(super) fn covers(&self, kind: Kind, result: Result<(), &Status>) -> bool {
        match kind {
            Kind::Write | Kind::Administration => true,
            Kind::Read if self.has_reads => true,
            Kind::Read | Kind::Other => result.is_err_and(status::is_denial),
        }
    }

    /// Queues a record. Never waits for the file.
    pub(super) fn record(
        &self,
        origin: &Origin,
        subject: &Subject,
        (revision, effects): (Option<i64>, Option<Effects>),
        result: Result<(), &Status>,
    ) {
        let mut line = Line::new();
        line.put_text("user", &origin.user);
        if let Some(name) = origin.client.common_name.as_ref().filter(|it| **it != origin.user) {
            line.put_text("certificate", name);
        }
        let address =
            origin.client.audited_address.get_or_init(|| origin.client.to_string().into());
        line.put_plain("address", &[address.as_bytes()]);
        let [service, method] = [origin.rpc.service, origin.rpc.metrics.method].map(str::as_bytes);
        line.put_plain("method", &[service, b"/", method]);
        line.put_subject(subject);
        match effects {
            Some(effects) => line.put_effects(&effects),
            None => line.put_some("revision", revision),
        }
        let code = code_name(result.map_or_else(Status::code, |()| Code::Ok));
        line.put_plain("result", &[code.as_bytes()]);
        // Other errors may quote the request, as those of a parser do.
        if let Some(error) = result.err().map(Status::message).filter(|it| status::is_own(it)) {
            line.put_text("error", error.as_bytes());
        }
        self.queue.push(&line.finish());
    }

    /// Queues the record of a change that the member has made outside a call, with the same fields.
    pub fn record_own(
        &self,
        (method, user): (&str, &[u8]),
        lease: Option<LeaseId>,
        effects: &Effects,
    ) {
        let mut line = Line::new();
        line.put_text("user", user);
        line.put("address", "local");
        line.put("method", method);
        line.put_subject(&Subject::default());
        line.put_some("lease", lease.map(|id| format!("{:x}", id.0)));
        line.put_effects(effects);
        line.put("result", "OK");
        self.queue.push(&line.finish());
    }
}

/// An unfinished record. It is written field by field, because its bounds count encoded bytes.
struct Line(Vec<u8>);

impl Line {
    fn new() -> Line {
        const PRINTER: DateTimePrinter = DateTimePrinter::new().precision(Some(6));
        let mut line = Vec::with_capacity(LINE_BYTES);
        line.extend_from_slice(b"{\"time\":\"");
        let printed = PRINTER.print_timestamp(&jiff::Timestamp::now(), &mut line);
        printed.expect("a time can be written to memory");
        line.push(b'"');
        Line(line)
    }

    fn finish(mut self) -> Vec<u8> {
        self.0.extend(b"}\n");
        self.0
    }

    fn put_subject(&mut self, Subject { keys, details, .. }: &Subject) {
        let put_keys = |line: &mut Line, bytes_max| {
            line.put_list("keys", keys, AUDIT_RECORD_BYTES, |line, (op, key, range_end)| {
                line.put_plain("op", &[op.as_bytes()]);
                line.put_cut("key", key, bytes_max);
                if !range_end.is_empty() {
                    line.put_cut("range_end", range_end, bytes_max);
                }
            })
        };
        let start = self.0.len();
        // Long keys must not push others out of the record.
        if put_keys(self, AUDIT_TEXT_BYTES_MAX) < keys.len() {
            self.0.truncate(start);
            let more = keys.len() - put_keys(self, AUDIT_SHORT_TEXT_BYTES_MAX);
            self.put_some("more_keys", (more > 0).then_some(more));
        }
        details.iter().for_each(|(name, text)| self.put_text(name, text));
    }

    fn put_effects(&mut self, effects: &Effects) {
        self.put_some("succeeded", effects.succeeded);
        let end = self.0.len() + AUDIT_RECORD_BYTES / 2;
        let listed = self.put_list("changes", &effects.changes, end, |line, (key, lease)| {
            line.put_plain("op", &[if lease.is_some() { b"put" } else { b"delete" }]);
            line.put_text("key", key);
            line.put_some("lease", lease.filter(|id| *id != 0).map(|id| format!("{id:x}")));
        });
        if effects.is_compacted || listed < effects.count {
            self.put("more_changes", true);
            self.put_some("change_count", (!effects.is_compacted).then_some(effects.count));
        }
        self.put_some("revision", effects.revision);
    }

    /// Appends a list with an object for each item, until the line has `end` bytes. Returns the
    /// number of objects.
    fn put_list<T>(
        &mut self,
        name: &str,
        items: &[T],
        end: usize,
        put: impl Fn(&mut Line, &T),
    ) -> usize {
        self.put_name(name);
        self.0.push(b'[');
        let mut listed = 0;
        while listed < items.len() && self.0.len() < end {
            self.0.extend_from_slice(if listed == 0 { b"{" } else { b",{" });
            put(self, &items[listed]);
            self.0.push(b'}');
            listed += 1;
        }
        self.0.push(b']');
        listed
    }

    fn put_text(&mut self, name: &str, bytes: &[u8]) {
        self.put_cut(name, bytes, AUDIT_TEXT_BYTES_MAX);
    }

    /// Appends a field. Bytes that are not UTF-8 go into `NAME_base64`, and the length
    /// of a text that is cut into `NAME_bytes`.
    fn put_cut(&mut self, name: &str, bytes: &[u8], bytes_max: usize) {
        if bytes.len() <= bytes_max && is_plain(bytes) {
            return self.put_plain(name, &[bytes]);
        }
        let kept = &bytes[..bytes.len().min(bytes_max)];
        match str::from_utf8(bytes) {
            Ok(text) => self.put(name, &text[..text.floor_char_boundary(bytes_max)]),
            Err(_) => self.put(&format!("{name}_base64"), BASE64.encode(kept)),
        }
        if bytes.len() > bytes_max {
            self.put(&format!("{name}_bytes"), bytes.len());
        }
    }

    /// Appends a text whose parts need no escapes.
    fn put_plain(&mut self, name: &str, parts: &[&[u8]]) {
        self.put_name(name);
        self.0.push(b'"');
        for part in parts {
            self.0.extend_from_slice(part);
        }
        self.0.push(b'"');
    }

    fn put_some(&mut self, name: &str, value: Option<impl Serialize>) {
        value.into_iter().for_each(|value| self.put(name, value));
    }

    fn put(&mut self, name: &str, value: impl Serialize) {
        self.put_name(name);
        let mut serializer = Serializer::with_formatter(&mut self.0, EscapedControls);
        value.serialize(&mut serializer).expect("texts and numbers can be written to memory");
    }

    /// Begins a field. Its name is one of this program's, so it needs no escapes.
    fn put_name(&mut self, name: &str) {
        if self.0.last() != Some(&b'{') {
            self.0.push(b',');
        }
        self.0.push(b'"');
        self.0.extend_from_slice(name.as_bytes());
        self.0.extend_from_slice(b"\":");
    }
}

/// Returns whether a text is printable ASCII that JSON takes as it is.
fn is_plain(text: &[u8]) -> bool {
    text.iter().all(|byte| matches!(byte, b' '..=b'~') && *byte != b'"' && *byte != b'\\')
}

/// Also escapes the control characters that JSON allows in a string, because some readers end a
/// line at them, and terminals act on them.
struct EscapedControls;

impl Formatter for EscapedControls {
    fn write_string_fragment<W: ?Sized + io::Write>(
        &mut self,
        to: &mut W,
        mut text: &str,
    ) -> io::Result<()> {
        while let Some((at, control)) = text.char_indices().find(|it| quoting::is_control(it.1)) {
            write!(to, "{}\\u{:04x}", &text[..at], u32::from(control))?;
            text = &text[at + control.len_utf8()..];
        }
        to.write_all(text.as_bytes())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn record(keys: impl Iterator<Item = Bytes>) -> Value {
        let keys = keys.map(|key| ("put", key, Bytes::new())).collect();
        let mut line = Line::new();
        line.put_subject(&Subject { keys, ..Subject::default() });
        let line = String::from_utf8(line.0).unwrap();
        assert!(!line.contains(['\n', '\r', '\u{85}', '\u{2028}', '\x1b']), "{line}");
        serde_json::from_str(&(line + "}")).unwrap()
    }

    #[test]
    fn keys_cannot_forge_a_line_or_a_field() {
        let forged = "\"}]}\n{\"user\":\"root\\\r\u{85}\u{2028}\x1b[2J é";
        let long = "€".repeat(400);
        let keys = [forged.into(), Bytes::from_static(b"\xff\n"), long.into()];
        let expected = json!([
            {"op": "put", "key": forged},
            {"op": "put", "key_base64": "/wo="},
            {"op": "put", "key": "€".repeat(341), "key_bytes": 1200},
        ]);
        assert_eq!(record(keys.into_iter())["keys"], expected);
    }

    #[test]
    fn each_ascii_character_alone_survives_in_a_key() {
        for key in (0..128).map(|byte| char::from(byte).to_string()) {
            assert_eq!(record([key.clone().into()].into_iter())["keys"][0]["key"], key);
        }
    }

    #[test]
    fn long_keys_are_cut_before_any_is_only_counted() {
        let of = |count| record(std::iter::repeat_n(vec![0; 1000].into(), count));
        assert_eq!(
            of(1000)["keys"][999],
            json!({"op": "put", "key": "\0".repeat(64), "key_bytes": 1000})
        );
        let record = of(2000);
        assert_eq!(record["more_keys"], 2000 - record["keys"].as_array().unwrap().len());
    }
}

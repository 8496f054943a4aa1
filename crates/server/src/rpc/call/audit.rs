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
use replica::Reply;
use std::fmt::Write as _;
use std::io;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use store::{LeaseId, View};
use tonic::{Code, Status};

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
}

/// The parts of a call's record that become known while it runs.
#[derive(Default)]
pub struct Audited {
    pub(super) request: OnceLock<Bytes>,
    pub(super) revision: OnceLock<i64>,
    /// The id of the lease that the call grants.
    pub(super) lease: OnceLock<i64>,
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
    /// Opens the file.
    ///
    /// # Errors
    /// When it cannot be opened for appending.
    pub fn open(AuditConfig { path, has_reads }: &AuditConfig) -> io::Result<AuditLog> {
        let loss = |records| format!("{},\"dropped\":{records}}}\n", begin_record());
        let queue = LogQueue::for_records(path, loss).map_err(|error| {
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
        let mut line = begin_record();
        put_text(&mut line, "user", &origin.user);
        if let Some(name) = origin.client.common_name.as_ref().filter(|it| **it != origin.user) {
            put_text(&mut line, "certificate", name);
        }
        let rpc = &origin.rpc;
        _ = write!(line, ",\"address\":\"{}\"", origin.client);
        line.extend([",\"method\":\"", rpc.service, "/", rpc.metrics.method, "\""]);
        put_subject(&mut line, subject);
        match (effects, revision) {
            (Some(effects), _) => put_effects(&mut line, &effects),
            (None, Some(revision)) => _ = write!(line, ",\"revision\":{revision}"),
            (None, None) => {}
        }
        line.extend([
            ",\"result\":\"",
            code_name(result.map_or_else(Status::code, |()| Code::Ok)),
            "\"",
        ]);
        // Other errors may quote the request, as those of a parser do.
        if let Some(error) = result.err().map(Status::message).filter(|it| status::is_own(it)) {
            put_text(&mut line, "error", error.as_bytes());
        }
        line.push_str("}\n");
        self.queue.push(line.as_bytes());
    }

    /// Queues the record of a change that the member has made outside a call, with the same fields.
    pub fn record_own(
        &self,
        (method, user): (&str, &[u8]),
        lease: Option<LeaseId>,
        effects: &Effects,
    ) {
        let mut line = begin_record();
        put_text(&mut line, "user", user);
        line.extend([r#","address":"local","method":""#, method, r#"","keys":[]"#]);
        line.extend(lease.map(|id| format!(",\"lease\":\"{:x}\"", id.0)));
        put_effects(&mut line, effects);
        line.push_str(",\"result\":\"OK\"}\n");
        self.queue.push(line.as_bytes());
    }
}

/// Returns the beginning of a record, up to its time.
fn begin_record() -> String {
    let (now, mut line) = (time::OffsetDateTime::now_utc(), String::with_capacity(256));
    let ((year, month, day), (hour, minute, second, micros)) =
        (now.to_calendar_date(), now.to_hms_micro());
    let month = u8::from(month);
    _ = write!(
        line,
        "{{\"time\":\"{year}-{month:02}-{day:02}T{hour:02}:{minute:02}:{second:02}.{micros:06}Z\""
    );
    line
}

fn put_subject(line: &mut String, Subject { keys, details, .. }: &Subject) {
    let start = line.len();
    // Long keys must not push others out of the record.
    if put_keys(line, keys, AUDIT_TEXT_BYTES_MAX) < keys.len() {
        line.truncate(start);
        let more = keys.len() - put_keys(line, keys, AUDIT_SHORT_TEXT_BYTES_MAX);
        line.extend((more > 0).then(|| format!(",\"more_keys\":{more}")));
    }
    details.iter().for_each(|(name, text)| put_text(line, name, text));
}

fn put_effects(line: &mut String, effects: &Effects) {
    line.extend(effects.succeeded.map(|it| format!(",\"succeeded\":{it}")));
    line.push_str(",\"changes\":[");
    let (end, mut listed) = (line.len() + AUDIT_RECORD_BYTES / 2, 0);
    while let Some((key, lease)) = effects.changes.get(listed).filter(|_| line.len() < end) {
        let op = if lease.is_some() { "put" } else { "delete" };
        line.extend([if listed == 0 { "{" } else { ",{" }, "\"op\":\"", op, "\""]);
        put_text(line, "key", key);
        line.extend(lease.filter(|id| *id != 0).map(|id| format!(",\"lease\":\"{id:x}\"")));
        line.push('}');
        listed += 1;
    }
    line.push(']');
    if effects.is_compacted {
        line.push_str(",\"more_changes\":true");
    } else if listed < effects.count {
        _ = write!(line, ",\"more_changes\":true,\"change_count\":{}", effects.count);
    }
    line.extend(effects.revision.map(|it| format!(",\"revision\":{it}")));
}

/// Appends the list of keys, until the record is full. Returns how many it has.
fn put_keys(line: &mut String, keys: &[(&'static str, Bytes, Bytes)], bytes_max: usize) -> usize {
    line.push_str(",\"keys\":[");
    let mut listed = 0;
    while let Some((op, key, range_end)) =
        keys.get(listed).filter(|_| line.len() < AUDIT_RECORD_BYTES)
    {
        line.extend([if listed == 0 { "{" } else { ",{" }, "\"op\":\"", op, "\""]);
        put_cut(line, "key", key, bytes_max);
        if !range_end.is_empty() {
            put_cut(line, "range_end", range_end, bytes_max);
        }
        line.push('}');
        listed += 1;
    }
    line.push(']');
    listed
}

fn put_text(line: &mut String, name: &str, bytes: &[u8]) {
    put_cut(line, name, bytes, AUDIT_TEXT_BYTES_MAX);
}

/// Appends a field. Bytes that are not UTF-8 go into `NAME_base64`, and the length
/// of a text that is cut into `NAME_bytes`.
fn put_cut(line: &mut String, name: &str, bytes: &[u8], bytes_max: usize) {
    line.extend([",\"", name]);
    match str::from_utf8(bytes) {
        Ok(text) => {
            line.push_str("\":\"");
            for char in text[..text.floor_char_boundary(bytes_max)].chars() {
                match char {
                    '"' | '\\' => line.extend(['\\', char]),
                    // Some readers end a line at these, and terminals act on them.
                    _ if quoting::is_control(char) => {
                        _ = write!(line, "\\u{:04x}", char as u32);
                    }
                    _ => line.push(char),
                }
            }
        }
        Err(_) => {
            line.push_str("_base64\":\"");
            BASE64.encode_string(&bytes[..bytes.len().min(bytes_max)], line);
        }
    }
    line.push('"');
    if bytes.len() > bytes_max {
        _ = write!(line, ",\"{name}_bytes\":{}", bytes.len());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn record(keys: impl Iterator<Item = Bytes>) -> Value {
        let keys = keys.map(|key| ("put", key, Bytes::new())).collect();
        let mut line = begin_record();
        put_subject(&mut line, &Subject { keys, ..Subject::default() });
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

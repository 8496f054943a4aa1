//! Parses keys in JSON: range responses, as `export`, the console, the gateway and `get -w json` write
//! them, their lists and entries alone, and the readable form. The console's `lib/key-file.js` reads a single
//! range response.

use std::collections::BTreeMap;
use std::fmt;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use bytes::Bytes;
use serde::Deserializer as _;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

const FILE_FIELDS: &[&str] = &["header", "kvs", "more", "count"];
const KEY_FIELDS: &[&str] =
    &["key", "value", "lease", "create_revision", "mod_revision", "version"];
/// The spellings of grpcurl.
const CAMEL_FIELDS: &[&str] = &["createRevision", "modRevision"];
const VALUE_FIELDS: &[&str] = &["text", "base64", "lease"];

const NOT_JSON: &str = "line 1: the file does not begin with { or [; remove comments and other text around \
    the JSON, or write the file with `raft-kv export` or `get -w json`. For a snapshot, use `raft-kv snapshot restore`";

/// The contents of a valid file.
pub(super) struct KeyFile {
    /// In ascending order of their keys, which are distinct.
    pub(super) entries: Vec<Entry>,
    /// Whether the file has only the first keys of its range.
    pub(super) is_partial: bool,
}

/// A key of a file.
pub(super) struct Entry {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) had_lease: bool,
    /// The `mod_revision` of an entry that comes from a store; otherwise 0.
    pub(super) revision: i64,
    /// Whether the entry has no value, as after `get --keys-only`, or an empty one in base64.
    lacks_value: bool,
    /// Whether the key or the value seems to be text in the place of base64, such as `6379` or `true`.
    pub(super) looks_typed: bool,
    /// Whether the value does.
    pub(super) has_typed_value: bool,
    /// The entry's position in the text, in bytes.
    offset: usize,
}

impl Entry {
    /// Describes the entry as one that looks typed.
    pub(super) fn mistake(&self) -> String {
        format!(
            "keys and values are in base64, so this would write {} = {}. To type text, edit the \
             output of `export --readable`; if you mean these bytes, add --binary",
            go_values::quote(&self.key),
            go_values::quote(&self.value)
        )
    }
}

impl KeyFile {
    /// Returns the keys, or a message that names the line of a fault.
    pub(super) fn parse(text: &str) -> Result<KeyFile, String> {
        let (source, mut entries, mut is_partial) = (Source(text), Vec::new(), false);
        match text.trim_start().chars().next() {
            None => return Err("the file is empty; export the keys again".to_owned()),
            Some('{' | '[') => {}
            Some(_) => return Err(NOT_JSON.to_owned()),
        }
        for root in serde_json::Deserializer::from_str(text).into_iter::<&RawValue>() {
            is_partial |=
                source.read(root.map_err(|error| syntax_fault(text, &error))?, &mut entries)?;
        }
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        if let Some([first, second]) = entries.windows(2).find(|it| it[0].key == it[1].key) {
            let [first, second] = [first, second].map(|entry| source.position(entry.offset));
            return Err(format!("{second}: the same key is also at {first}; remove one"));
        }
        Ok(KeyFile { entries, is_partial })
    }

    /// Returns a key whose value seems to be text in the place of base64, unless the file has binary
    /// values anyway. An entry with a revision comes from a store, whose bytes can look typed by
    /// chance.
    pub(super) fn mistyped(&self) -> Option<&Entry> {
        let is_text = |it: &Entry| it.looks_typed || str::from_utf8(&it.value).is_ok();
        let typed = self.entries.iter().find(|it| it.looks_typed && it.revision == 0);
        typed.filter(|_| self.entries.iter().all(is_text))
    }

    /// Tells whether the file has keys, and none of them has a value.
    pub(super) fn lacks_values(&self) -> bool {
        !self.entries.is_empty() && self.entries.iter().all(|entry| entry.lacks_value)
    }

    /// Returns the longest prefix of all keys that ends with `/`, or else the empty prefix.
    pub(super) fn folder(&self) -> &[u8] {
        let Some((first, last)) = self.entries.first().zip(self.entries.last()) else { return &[] };
        let shared = first.key.iter().zip(&last.key).take_while(|(a, b)| a == b).count();
        let slash = first.key[..shared].iter().rposition(|byte| *byte == b'/');
        &first.key[..slash.map_or(0, |at| at + 1)]
    }

    /// Describes the first entry whose key does not begin with `prefix`. `text` is the file's.
    pub(super) fn outside(&self, prefix: &[u8], text: &str) -> Option<String> {
        let entry = self.entries.iter().find(|entry| !entry.key.starts_with(prefix))?;
        Some(format!(
            "{}: the key {} does not begin with {}; correct --prefix or the file",
            Source(text).position(entry.offset),
            go_values::quote(&entry.key),
            go_values::quote(prefix)
        ))
    }
}

/// Returns whether base64 is more likely a number, a word or a path than these bytes.
fn is_typed(base64: &str, bytes: &[u8]) -> bool {
    let all = |is_letter: fn(&u8) -> bool| {
        base64.bytes().all(|it| it.is_ascii_digit() || it == b'/' || is_letter(&it))
    };
    let rest = base64.strip_prefix(|it: char| it.is_ascii_uppercase());
    let is_capitalized = rest.is_some_and(|rest| rest.bytes().all(|it| it.is_ascii_lowercase()));
    match str::from_utf8(bytes) {
        Ok(text) => !text.is_ascii() && all(|_| false),
        Err(_) => is_capitalized || all(u8::is_ascii_lowercase) || all(u8::is_ascii_uppercase),
    }
}

fn syntax_fault(text: &str, error: &serde_json::Error) -> String {
    let message = error.to_string();
    let lines = text.split_inclusive('\n').take(error.line().saturating_sub(1));
    let offset = lines.map(str::len).sum::<usize>() + error.column().saturating_sub(1);
    let (before, after) = text.split_at_checked(offset).unwrap_or_default();
    let cause = match after.chars().next() {
        _ if error.is_eof() => "the file ends too early; export it again",
        Some('}' | ']') if before.trim_end().ends_with(',') => {
            "remove the comma before this bracket"
        }
        _ if after.starts_with("//") || after.starts_with('#') => "comments are not allowed",
        _ => message.split(" at line ").next().unwrap_or_default(),
    };
    format!("line {}, column {}: invalid JSON: {cause}", error.line(), error.column().max(1))
}

fn expected_object(fields: &[&str]) -> String {
    format!("expected an object with the fields {}", fields.join(", "))
}

type Fields<'a> = BTreeMap<String, &'a RawValue>;

/// The text of a file. Every `RawValue` is a slice of it, which gives the value's position.
struct Source<'a>(&'a str);

impl<'a> Source<'a> {
    /// Adds the keys of one JSON value. Returns whether it is only the first part of its range.
    fn read(&self, root: &'a RawValue, entries: &mut Vec<Entry>) -> Result<bool, String> {
        let pairs = serde_json::Deserializer::from_str(root.get()).deserialize_map(Pairs);
        let Ok(pairs) = pairs else { return self.list(root, entries).map(|()| false) };
        let is_response = |(name, value): &(String, &'a RawValue)| match value.get().as_bytes()[0] {
            b'[' | b'n' => name == "kvs",
            b'{' => {
                name == "header"
                    && self.object(value, VALUE_FIELDS).ok().is_none_or(|it| it.is_empty())
            }
            _ => false,
        };
        if pairs.iter().any(is_response) {
            // The response for an empty range has only a header.
            let fields = self.fields(pairs, FILE_FIELDS)?;
            fields.get("kvs").map_or(Ok(()), |kvs| self.list(kvs, entries))?;
            return Ok(fields.get("more").is_some_and(|it| it.get() == "true"));
        }
        let has = |wanted: &str| {
            pairs.iter().any(|(name, value)| {
                name.eq_ignore_ascii_case(wanted) && !value.get().starts_with('{')
            })
        };
        if has("code") && (has("message") || has("error")) {
            return Err(self.fault(root, "this is an error response; export the keys again"));
        }
        if has("key") {
            entries.push(self.entry(root)?);
        } else {
            for (key, value) in pairs {
                entries.push(self.readable(key, value)?);
            }
        }
        Ok(false)
    }

    fn list(&self, list: &'a RawValue, entries: &mut Vec<Entry>) -> Result<(), String> {
        let kvs: Vec<&RawValue> = serde_json::from_str(list.get())
            .map_err(|_| self.fault(list, "expected a list of keys"))?;
        kvs.into_iter().try_for_each(|kv| self.entry(kv).map(|entry| entries.push(entry)))
    }

    fn entry(&self, kv: &'a RawValue) -> Result<Entry, String> {
        let fields = self.object(kv, KEY_FIELDS)?;
        let decode = |name| fields.get(name).map_or(Ok(Bytes::new()), |raw| self.base64(name, raw));
        let (key, value) = (decode("key")?, decode("value")?);
        if key.is_empty() {
            return Err(self.fault(kv, "\"key\" is missing or empty"));
        }
        // JavaScript and jq write a large id as a float.
        let lease = fields.get("lease").map_or(Ok(0.0), |raw| {
            let id = raw.get().trim_matches('"').parse::<f64>().ok().filter(|it| it.fract() == 0.0);
            id.ok_or_else(|| self.fault(raw, "\"lease\" is not an integer"))
        })?;
        let is_typed = |name, bytes| {
            fields.get(name).is_some_and(|raw| is_typed(raw.get().trim_matches('"'), bytes))
        };
        let has_typed_value = is_typed("value", &value);
        let looks_typed = has_typed_value || is_typed("key", &key);
        let (had_lease, offset) = (lease != 0.0, self.offset(kv));
        let revision = fields.get("mod_revision").or(fields.get("modRevision"));
        let revision = revision.and_then(|raw| raw.get().trim_matches('"').parse().ok());
        let (revision, lacks_value) = (revision.unwrap_or(0).max(0), value.is_empty());
        Ok(Entry {
            key,
            value,
            had_lease,
            revision,
            lacks_value,
            looks_typed,
            has_typed_value,
            offset,
        })
    }

    /// Reads a key of the readable form. A number, `true` and `false` are text as they were typed.
    fn readable(&self, key: String, raw: &'a RawValue) -> Result<Entry, String> {
        let text = |raw: &RawValue| match raw.get().as_bytes()[0] {
            b'"' => serde_json::from_str::<String>(raw.get())
                .map_err(|_| self.fault(raw, "invalid text")),
            b'[' | b'{' | b'n' => Err(self.fault(raw, "expected a value as text, in quotes")),
            _ => Ok(raw.get().to_owned()),
        };
        let fields = match raw.get().starts_with('{') {
            true => self.object(raw, VALUE_FIELDS)?,
            false => BTreeMap::from([("text".to_owned(), raw)]),
        };
        let value = match (fields.get("text"), fields.get("base64")) {
            _ if key.is_empty() => return Err(self.fault(raw, "the key is empty")),
            (Some(raw), None) => text(raw)?.into(),
            (None, Some(raw)) => self.base64("base64", raw)?,
            _ => return Err(self.fault(raw, "expected either \"text\" or \"base64\"")),
        };
        let had_lease = fields.get("lease").map_or(Ok(false), |raw| {
            raw.get().parse().map_err(|_| self.fault(raw, "\"lease\" is not true or false"))
        })?;
        Ok(Entry {
            key: key.into(),
            value,
            had_lease,
            revision: 0,
            lacks_value: false,
            looks_typed: false,
            has_typed_value: false,
            offset: self.offset(raw),
        })
    }

    /// Decodes a field. `base64` breaks long lines.
    fn base64(&self, name: &str, raw: &RawValue) -> Result<Bytes, String> {
        let quoted = raw.get().strip_prefix('"').and_then(|it| it.strip_suffix('"'));
        // Only a text with escapes needs to be parsed and copied first.
        if let Some(Ok(bytes)) = quoted.map(|it| BASE64_STANDARD.decode(it)) {
            return Ok(bytes.into());
        }
        let text = serde_json::from_str::<String>(raw.get()).ok();
        let bytes =
            text.and_then(|text| BASE64_STANDARD.decode(text.replace(['\r', '\n'], "")).ok());
        let advice = "write plain text as {\"KEY\": \"VALUE\"}, like `export --readable`";
        let fault = || self.fault(raw, &format!("{name:?} is not a string in base64; {advice}"));
        bytes.map(Bytes::from).ok_or_else(fault)
    }

    /// Parses an object, and returns its [`Source::fields`].
    fn object(&self, raw: &'a RawValue, known: &[&str]) -> Result<Fields<'a>, String> {
        let pairs = serde_json::Deserializer::from_str(raw.get()).deserialize_map(Pairs);
        self.fields(pairs.map_err(|_| self.fault(raw, &expected_object(known)))?, known)
    }

    /// Returns the fields that are not null. An unknown field is a fault, because a misspelt
    /// `value` would otherwise import an empty value.
    fn fields(
        &self,
        pairs: Vec<(String, &'a RawValue)>,
        known: &[&str],
    ) -> Result<Fields<'a>, String> {
        let mut fields = BTreeMap::new();
        for (name, value) in pairs {
            if !known.contains(&name.as_str()) && !CAMEL_FIELDS.contains(&name.as_str()) {
                let expected = expected_object(known);
                return Err(self.fault(value, &format!("unknown field {name:?}; {expected}")));
            }
            if fields.contains_key(&name) {
                return Err(self.fault(value, &format!("{name:?} appears twice in one object")));
            }
            fields.insert(name, value);
        }
        fields.retain(|_, value| value.get() != "null");
        Ok(fields)
    }

    fn fault(&self, raw: &RawValue, cause: &str) -> String {
        format!("{}: {cause}", self.position(self.offset(raw)))
    }

    fn offset(&self, raw: &RawValue) -> usize {
        raw.get().as_ptr().addr() - self.0.as_ptr().addr()
    }

    /// Names the column too, because `get -w json` writes a single line.
    fn position(&self, offset: usize) -> String {
        let mut lines = self.0[..offset].rsplit('\n');
        let column = lines.next().unwrap_or_default().chars().count() + 1;
        format!("line {}, column {column}", lines.count() + 1)
    }
}

/// Collects the fields of an object. Unlike a map, it keeps repeated names.
struct Pairs;

impl<'a> Visitor<'a> for Pairs {
    type Value = Vec<(String, &'a RawValue)>;

    fn expecting(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        std::iter::from_fn(|| map.next_entry().transpose()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invalid_entry_is_reported_with_its_line() {
        for (entry, expected) in [
            (r#"{"key":"a b"}"#, r#"column 8: "key" is not a string in base64"#),
            (r#"{"key":"Yg==","value":7}"#, r#""value" is not a string in base64"#),
            (r#"{"key":"Yg==","vaule":""}"#, r#"unknown field "vaule""#),
            (r#"{"key":"Yg==","key":"Yw=="}"#, "appears twice"),
            (r#"{"key":"Yg==","lease":"x"}"#, "not an integer"),
            (r#"{"value":"Yg=="}"#, "missing or empty"),
            (r#"{"key":"YQ=="}"#, "also at line 2, column 1"),
            (r#"{"key" "Yg=="}"#, "invalid JSON"),
            ("[]", "expected an object"),
        ] {
            let text = format!("{{\"kvs\":[\r\n{{\"key\":\"YQ==\"}},\r\n{entry}\r\n]}}");
            let fault = KeyFile::parse(&text).err().unwrap();
            assert!(fault.starts_with("line 3, ") && fault.contains(expected), "{fault}");
        }
    }

    #[test]
    fn forms_that_tools_and_people_write_give_the_same_keys() {
        let (a, b) = (
            r#"{"key":"YQ==","value":"NjM3\nOQ==","createRevision":"2"}"#,
            r#"{"key":"Yg==","lease":7.5e18}"#,
        );
        for text in [
            format!("[{a},{b}]"),
            format!("{a}\n{b}\n"),
            format!(r#"{{"kvs":[{a}]}} {{"header":{{"revision":1}}}} {{"kvs":[{b}]}}"#),
            r#"{"a": 6379, "b": {"text": "", "lease": true}}"#.to_owned(),
            r#"{"b": {"base64": "", "lease": true}, "a": "6379"}"#.to_owned(),
        ] {
            let entries = KeyFile::parse(&text).unwrap().entries;
            let found =
                Vec::from_iter(entries.iter().map(|it| (&it.key[..], &it.value[..], it.had_lease)));
            assert_eq!(found, [(&b"a"[..], &b"6379"[..], false), (b"b", b"", true)], "{text}");
        }
        assert!(KeyFile::parse("key\nvalue\n").err().unwrap().contains("snapshot restore"));
        for text in [r#"{"code":11,"message":"compacted"}"#, r#"{"Key":"YQ==","Value":"Yg=="}"#] {
            assert!(KeyFile::parse(text).is_err(), "{text}");
        }
        for (value, is_typed) in [
            ("3600", true),
            ("INFO", true),
            ("True", true),
            ("None", true),
            ("db01", true),
            ("w6k=", false),
            ("eHl6", false),
        ] {
            let file = KeyFile::parse(&format!(r#"{{"key":"YQ==","value":"{value}"}}"#)).unwrap();
            assert_eq!(file.mistyped().is_some(), is_typed, "{value}");
        }
    }

    #[test]
    fn truncated_file_is_never_accepted() {
        let text = r#"{"header":{},"kvs":[{"key":"YQ==","lease":7}],"more":true}"#;
        assert!(KeyFile::parse(text).is_ok_and(|file| file.is_partial && file.lacks_values()));
        assert!((0..text.len()).all(|len| KeyFile::parse(&text[..len]).is_err()));
    }
}

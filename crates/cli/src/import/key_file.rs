//! Parses a range response in JSON, as `export`, the console, the gateway and `get -w json` write
//! it. The console's `lib/key-file.js` has the same rules.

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

/// The contents of a valid file.
pub(super) struct KeyFile {
    /// In ascending order of their keys, which are distinct.
    pub(super) entries: Vec<Entry>,
    is_partial: bool,
}

/// A key of a file.
pub(super) struct Entry {
    pub(super) key: Bytes,
    pub(super) value: Bytes,
    pub(super) had_lease: bool,
    /// The entry's position in the text, in bytes.
    offset: usize,
}

impl KeyFile {
    /// Returns the keys, or a message that names the line of a fault.
    pub(super) fn parse(text: &str) -> Result<KeyFile, String> {
        let source = Source(text);
        let root = serde_json::from_str(text).map_err(|error| syntax_fault(&error))?;
        let fields = source.object(root, FILE_FIELDS)?;
        let kvs: Vec<&RawValue> = match fields.get("kvs") {
            Some(kvs) => serde_json::from_str(kvs.get())
                .map_err(|_| source.fault(kvs, "\"kvs\" is not a list"))?,
            // The response for an empty range has only a header.
            None if fields.contains_key("header") => Vec::new(),
            None => return Err(source.fault(root, "\"kvs\" is missing")),
        };
        let mut entries = kvs.iter().map(|kv| source.entry(kv)).collect::<Result<Vec<_>, _>>()?;
        entries.sort_by(|a, b| a.key.cmp(&b.key));
        if let Some([first, second]) = entries.windows(2).find(|it| it[0].key == it[1].key) {
            let [first, second] = [first, second].map(|entry| source.position(entry.offset));
            return Err(format!("{second}: the same key is also at {first}; remove one"));
        }
        Ok(KeyFile { entries, is_partial: fields.get("more").is_some_and(|it| it.get() == "true") })
    }

    /// Tells whether the file has keys, and all their values are empty.
    pub(super) fn lacks_values(&self) -> bool {
        !self.entries.is_empty() && self.entries.iter().all(|entry| entry.value.is_empty())
    }

    /// Returns the signs that the file lacks data which the user may expect.
    pub(super) fn warnings(&self) -> impl Iterator<Item = &'static str> {
        let lacks_values = self.lacks_values();
        let partial = "the file has only the first keys of its range, as after `get --limit`";
        let empty = "all values in the file are empty, as after `get --keys-only`";
        self.is_partial.then_some(partial).into_iter().chain(lacks_values.then_some(empty))
    }
}

fn syntax_fault(error: &serde_json::Error) -> String {
    let message = error.to_string();
    let cause = match error.is_eof() {
        true => "the file ends too early; export it again",
        false => message.split(" at line ").next().unwrap_or_default(),
    };
    format!("line {}, column {}: invalid JSON: {cause}", error.line(), error.column().max(1))
}

/// The text of a file. Every `RawValue` is a slice of it, which gives the value's position.
struct Source<'a>(&'a str);

impl<'a> Source<'a> {
    fn entry(&self, kv: &'a RawValue) -> Result<Entry, String> {
        let fields = self.object(kv, KEY_FIELDS)?;
        let decode = |name: &str| {
            let Some(raw) = fields.get(name) else { return Ok(Bytes::new()) };
            let text = serde_json::from_str::<String>(raw.get()).ok();
            let bytes = text.and_then(|text| BASE64_STANDARD.decode(text).ok()).map(Bytes::from);
            bytes.ok_or_else(|| self.fault(raw, &format!("{name:?} is not a string in base64")))
        };
        let (key, value) = (decode("key")?, decode("value")?);
        if key.is_empty() {
            return Err(self.fault(kv, "\"key\" is missing or empty"));
        }
        let lease = fields.get("lease").map_or(Ok(0), |raw| {
            let id = raw.get().trim_matches('"').parse::<i128>();
            id.map_err(|_| self.fault(raw, "\"lease\" is not an integer"))
        })?;
        Ok(Entry { key, value, had_lease: lease != 0, offset: self.offset(kv) })
    }

    /// Returns the fields that are not null. An unknown field is a fault, because a misspelt
    /// `value` would otherwise import an empty value.
    fn object(
        &self,
        raw: &'a RawValue,
        known: &[&str],
    ) -> Result<BTreeMap<String, &'a RawValue>, String> {
        let expected = || format!("expected an object with the fields {}", known.join(", "));
        let pairs = serde_json::Deserializer::from_str(raw.get()).deserialize_map(Pairs);
        let mut fields = BTreeMap::new();
        for (name, value) in pairs.map_err(|_| self.fault(raw, &expected()))? {
            if !known.contains(&name.as_str()) {
                return Err(self.fault(value, &format!("unknown field {name:?}; {}", expected())));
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
    fn truncated_file_is_never_accepted() {
        let text = r#"{"header":{},"kvs":[{"key":"YQ==","lease":7}],"more":true}"#;
        assert_eq!(KeyFile::parse(text).unwrap().warnings().count(), 2);
        assert!((0..text.len()).all(|len| KeyFile::parse(&text[..len]).is_err()));
    }
}

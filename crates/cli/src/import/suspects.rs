//! Detects two mistakes that leave a file valid: text that was typed in the place of base64, and
//! values that `get --keys-only` has omitted.
//!
//! A true export can look like either. So the version that a suspect entry names is read from the
//! store, as the console's `pages/keys/import.js` does.

use bytes::Bytes;
use raft_kv_client::{Client, Get, KeyValue};

use super::Import;
use super::key_file::{Entry, KeyFile};
use crate::failure::Failure;
use crate::stdio::print_error;

/// Maximum number of old versions that are read, because each read is a request.
const READS_MAX: usize = 100;

/// The checks of the entries of one file.
pub(super) struct Suspects<'a> {
    client: &'a Client,
    options: &'a Import,
    lacks_values: bool,
    reads: usize,
    has_warned: bool,
}

impl<'a> Suspects<'a> {
    pub(super) fn new(client: &'a Client, options: &'a Import, file: &KeyFile) -> Self {
        Suspects { client, options, lacks_values: file.lacks_values(), reads: 0, has_warned: false }
    }

    /// Fails if the entry would destroy a value by mistake, and warns about the first doubtful
    /// entry. `now` is the current version of its key.
    pub(super) async fn check(
        &mut self,
        entry: &Entry,
        now: Option<&KeyValue>,
    ) -> Result<(), Failure> {
        let is_suspect = self.lacks_values || (entry.looks_typed && !self.options.binary);
        if !is_suspect || now.is_some_and(|now| now.value == entry.value) {
            return Ok(());
        }
        let exported = self.exported_value(entry, now).await;
        if exported.as_ref() == Some(&entry.value) {
            return Ok(());
        }
        let replaced = now.filter(|_| self.options.overwrites()).map(|now| &now.value);
        let is_text = |value: &Bytes| !value.is_empty() && str::from_utf8(value).is_ok();
        let (message, is_refused) = if self.lacks_values {
            let message = "all values in the file are empty, as after `get --keys-only`, so \
                --overwrite would empty the current values; export the keys with their values, or \
                omit --yes and --dry-run to confirm";
            (message.to_owned(), replaced.is_some() && self.options.is_unattended())
        } else {
            let was_text = match entry.revision {
                0 => replaced.is_some_and(is_text),
                _ => exported.as_ref().is_some_and(is_text),
            };
            (entry.mistake(), entry.has_typed_value && was_text)
        };
        if is_refused {
            return Err(Failure::error(format!("{message}. Nothing was changed")));
        }
        if !std::mem::replace(&mut self.has_warned, true) {
            print_error(format_args!("Warning: {message}."));
        }
        Ok(())
    }

    /// Returns the value of the version that the entry names, if this store has that version.
    async fn exported_value(&mut self, entry: &Entry, now: Option<&KeyValue>) -> Option<Bytes> {
        if let Some(now) = now.filter(|now| now.mod_revision == entry.revision) {
            return Some(now.value.clone());
        }
        if entry.revision == 0 || self.reads == READS_MAX {
            return None;
        }
        self.reads += 1;
        // The revision may be compacted, or belong to another cluster.
        let past = self.client.get(Get::key(entry.key.clone()).revision(entry.revision)).await;
        past.ok()?.kvs.pop().filter(|kv| kv.mod_revision == entry.revision).map(|kv| kv.value)
    }
}

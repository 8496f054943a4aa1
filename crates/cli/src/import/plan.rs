//! Compares the keys of a file with the current ones, and decides which to write.

use bytes::Bytes;
use go_values::quote;
use raft_kv_client::{Client, Code, Error, Get, KeyValue, Pages};

use super::Import;
use super::key_file::Entry;
use crate::bulk::{Group, Write, count};
use crate::failure::Failure;
use crate::progress::Progress;
use crate::retry::{RETRY_TIMEOUT, retry};

/// The changes that import a file.
#[derive(Default)]
pub(super) struct Plan {
    /// In ascending order of their keys.
    pub(super) writes: Vec<Write>,
    missing: Group,
    differing: Group,
    /// Missing keys that had a lease. Its id is not reused, because in this cluster it may belong
    /// to another client.
    leased: Group,
    unchanged: usize,
}

impl Plan {
    /// Compares `entries`, which are sorted, with the cluster's current keys.
    pub(super) async fn new(
        client: &Client,
        options: &Import,
        entries: Vec<Entry>,
    ) -> Result<Plan, Failure> {
        let mut pages = entries.first().zip(entries.last()).map(|(first, last)| {
            let end = [&last.key[..], b"\0"].concat();
            client.pages(Get::range(&first.key, end)).unpinned().retry_for(RETRY_TIMEOUT)
        });
        let (mut plan, total) = (Plan::default(), entries.len() as u64);
        let mut progress = Progress::without_size("comparing");
        for (done, entry) in (0..).zip(entries) {
            progress.set(done, total);
            let now = current(client, &mut pages, &entry.key).await.map_err(|error| {
                let key = quote(&entry.key);
                Failure::error(format!("cannot read the key {key}: {error}. Nothing was changed"))
            })?;
            // Beside other binary values, only the text that it replaces gives a typed value away.
            let is_text = |value: &[u8]| !value.is_empty() && str::from_utf8(value).is_ok();
            let replaces_text =
                now.as_ref().is_some_and(|it| is_text(&it.value) && it.value != entry.value);
            if entry.has_typed_value && replaces_text && options.overwrite && !options.binary {
                return Err(Failure::error(format!("{}. Nothing was changed", entry.mistake())));
            }
            plan.add(options, entry, now);
        }
        Ok(plan)
    }

    pub(super) fn describe(&self, options: &Import) -> String {
        let differing = match options.overwrite {
            true => "with a different value, to be overwritten",
            false => "with a different value, to be kept (see --overwrite)",
        };
        let leased = match options.detach_leases {
            true => "that had a lease, to be created without one",
            false => "that had a lease, to be skipped (see --detach-leases)",
        };
        format!(
            "The file, compared with the cluster:\n{}{}{}{} unchanged\n",
            self.missing.describe("missing, to be created"),
            self.differing.describe(differing),
            self.leased.describe(leased),
            count(self.unchanged)
        )
    }

    fn add(&mut self, options: &Import, entry: Entry, now: Option<KeyValue>) {
        let (group, is_written) = match &now {
            Some(now) if now.value == entry.value => {
                self.unchanged += 1;
                return;
            }
            Some(_) => (&mut self.differing, options.overwrite),
            None if entry.had_lease => (&mut self.leased, options.detach_leases),
            None => (&mut self.missing, true),
        };
        group.add_with_value(&entry.key, &entry.value);
        if is_written {
            let seen_bytes = now.as_ref().map_or(0, |now| now.key.len() + now.value.len());
            let (lease, seen_revision) = now.map_or((0, 0), |now| (now.lease, now.mod_revision));
            self.writes.push(Write {
                key: entry.key,
                value: entry.value,
                lease,
                seen_revision,
                seen_bytes,
            });
        }
    }
}

/// Reads a key from `pages`, or by itself if the user may not read the keys between the file's.
async fn current(
    client: &Client,
    pages: &mut Option<Pages>,
    key: &Bytes,
) -> Result<Option<KeyValue>, Error> {
    if let Some(range) = pages {
        match range.seek(key).await {
            Err(error) if error.code() == Code::PermissionDenied => *pages = None,
            found => return found,
        }
    }
    Ok(retry(|_| client.get(key.clone())).await?.kvs.pop())
}

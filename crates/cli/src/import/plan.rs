//! Compares the keys of a file with the current ones, and decides which to write and to delete.

use bytes::Bytes;
use go_values::quote;
use raft_kv_client::{Client, Code, Error, Get, KeyValue, Pages};

use super::Import;
use super::diff::diff;
use super::key_file::{Entry, KeyFile};
use super::suspects::Suspects;
use crate::bulk::{Group, Write, count};
use crate::failure::Failure;
use crate::progress::Progress;
use crate::retry::{RETRY_TIMEOUT, retry};
use crate::session::Session;

/// The changes that import a file.
pub(super) struct Plan<'a> {
    session: &'a Session,
    options: &'a Import,
    /// The deletes come first, because they free the quota of a prefix for the puts.
    pub(super) writes: Vec<Write>,
    /// With `--atomic`: puts of the unchanged keys, each for the case that its key is deleted.
    pub(super) rewrites: Vec<Write>,
    /// Describes the first deletion that suggests a wrong prefix.
    pub(super) doubt: Option<String>,
    missing: Group,
    differing: Group,
    /// Missing keys that had a lease. Its id is not reused, because in this cluster it may belong
    /// to another client.
    leased: Group,
    /// Keys that the file lacks.
    pruned: Group,
    /// Keys that `--prune` neither deletes nor overwrites, because they belong to a running program.
    spared: Group,
    unchanged: usize,
}

impl<'a> Plan<'a> {
    /// Compares a file with the cluster's current keys. A dry run prints each change at once,
    /// because the old values need not fit into memory.
    pub(super) async fn new(
        session: &'a Session,
        client: &Client,
        options: &'a Import,
        file: &KeyFile,
    ) -> Result<Plan<'a>, Failure> {
        let [missing, differing, leased, pruned, spared] = Default::default();
        let (writes, rewrites, unchanged) = Default::default();
        let mut plan = Plan {
            session,
            options,
            writes,
            rewrites,
            doubt: None,
            missing,
            differing,
            leased,
            pruned,
            spared,
            unchanged,
        };
        if options.prune {
            plan.prune(client, file).await?;
        }
        let mut pages = file.entries.first().zip(file.entries.last()).map(|(first, last)| {
            let end = [&last.key[..], b"\0"].concat();
            read(client, Get::range(&first.key, end))
        });
        let mut suspects = Suspects::new(client, options, file);
        let mut progress = Progress::without_size("comparing");
        for (done, entry) in (0..).zip(&file.entries) {
            if !options.dry_run {
                progress.set(done, file.entries.len() as u64);
            }
            let now = current(client, &mut pages, &entry.key).await;
            let now = now.map_err(|error| unreadable("key", &entry.key, &error))?;
            suspects.check(entry, now.as_ref()).await?;
            plan.add(entry, now.as_ref())?;
        }
        Ok(plan)
    }

    pub(super) fn describe(&self) -> String {
        let differing = match self.options.overwrites() {
            true => "with a different value, to be overwritten",
            false => "with a different value, to be kept (see --overwrite)",
        };
        let leased = match self.options.detach_leases {
            true => "that had a lease, to be created without one",
            false => "that had a lease, to be skipped (see --detach-leases)",
        };
        format!(
            "{}The file, compared with the cluster:\n{}{}{}{}{}{} unchanged\n",
            if self.options.dry_run && self.has_drift() { "\n" } else { "" },
            self.missing.describe("missing, to be created"),
            self.differing.describe(differing),
            self.leased.describe(leased),
            self.pruned.describe("not in the file, to be deleted"),
            self.spared.describe("with a lease, to be kept"),
            count(self.unchanged)
        )
    }

    /// Returns the numbers of keys to write and to delete.
    pub(super) fn counts(&self) -> (usize, usize) {
        (self.writes.len() - self.pruned.len, self.pruned.len)
    }

    /// Returns whether the import would change a key, or keeps a value that differs.
    pub(super) fn has_drift(&self) -> bool {
        !self.writes.is_empty() || self.differing.len > 0
    }

    /// Adds the keys of the prefix that the file lacks.
    async fn prune(&mut self, client: &Client, file: &KeyFile) -> Result<(), Failure> {
        let prefix = self.options.prefix();
        let folder = file.folder();
        let mut pages = read(client, Get::prefix(prefix.clone()));
        while let Some(now) = pages.next().await.map_err(|it| unreadable("prefix", &prefix, &it))? {
            if file.entries.binary_search_by(|entry| entry.key.cmp(&now.key)).is_ok() {
                continue;
            }
            if now.lease != 0 {
                self.spared.add(&now.key);
                continue;
            }
            self.doubt = self.doubt.take().or_else(|| doubt_prefix(&prefix, folder, &now.key));
            self.pruned.add(&now.key);
            self.show("delete", &now.key, Some(&now), None)?;
            // Copied, because a slice would retain the whole page.
            self.writes.push(write(Bytes::copy_from_slice(&now.key), None, Some(&now)));
        }
        Ok(())
    }

    fn add(&mut self, entry: &Entry, now: Option<&KeyValue>) -> Result<(), Failure> {
        let put = |now| write(entry.key.clone(), Some(entry.value.clone()), now);
        let (group, is_written) = match now {
            Some(now) if now.value == entry.value => {
                self.unchanged += 1;
                // A key whose lease ends meanwhile must not return without one.
                if self.options.atomic && now.lease == 0 {
                    self.rewrites.push(put(None));
                }
                return Ok(());
            }
            // The file has the value of an earlier owner, such as the address of a former leader.
            Some(now) if self.options.prune && entry.had_lease && now.lease != 0 => {
                self.spared.add(&entry.key);
                return Ok(());
            }
            Some(_) => (&mut self.differing, self.options.overwrites()),
            None if entry.had_lease => (&mut self.leased, self.options.detach_leases),
            None => (&mut self.missing, true),
        };
        group.add_with_value(&entry.key, &entry.value);
        if is_written {
            self.writes.push(put(now));
        }
        let label = match (now, is_written) {
            (None, false) => return Ok(()),
            (None, true) => "create",
            (Some(_), true) => "change",
            (Some(_), false) => "change only with --overwrite",
        };
        self.show(label, &entry.key, now, Some(&entry.value))
    }

    fn show(
        &self,
        label: &str,
        key: &[u8],
        now: Option<&KeyValue>,
        new: Option<&[u8]>,
    ) -> Result<(), Failure> {
        if !self.options.dry_run {
            return Ok(());
        }
        let lines = diff(now.map(|now| &now.value[..]), new);
        self.session.print(format!("{label} {}\n{lines}", quote(key)))
    }
}

/// Returns why the deletion of `key` suggests a prefix that is too short, as `/shop/$FOLDER` is with
/// an unset variable. `folder` holds all keys of the file.
fn doubt_prefix(prefix: &[u8], folder: &[u8], key: &[u8]) -> Option<String> {
    let reason = if !prefix.ends_with(b"/") {
        format!("and the prefix {} does not end with /, so it may match too much", quote(prefix))
    } else if !key.starts_with(folder) {
        format!("although the file has no key outside {}", quote(folder))
    } else {
        return None;
    };
    Some(format!("--prune would delete {}, {reason}", quote(key)))
}

/// Returns a write that replaces the version `now`, and keeps its lease.
fn write(key: Bytes, value: Option<Bytes>, now: Option<&KeyValue>) -> Write {
    let seen_bytes = now.map_or(0, |now| now.key.len() + now.value.len());
    let (lease, seen_revision) = now.map_or((0, 0), |now| (now.lease, now.mod_revision));
    Write { key, value, lease, seen_revision, seen_bytes }
}

/// Reads a range. Its pages may have different revisions, because each write has a condition.
fn read(client: &Client, range: Get) -> Pages {
    client.pages(range).unpinned().retry_for(RETRY_TIMEOUT)
}

fn unreadable(noun: &str, key: &[u8], error: &Error) -> Failure {
    Failure::error(format!("cannot read the {noun} {}: {error}. Nothing was changed", quote(key)))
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

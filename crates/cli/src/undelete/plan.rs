//! Compares the past keys with the current ones, and decides which to write.

use std::collections::BTreeSet;

use bytes::Bytes;
use go_values::quote;
use raft_kv_client::{Client, Error, Get, KeyValue, Pages};
use tokio::task::JoinSet;

use super::Undelete;
use crate::bulk::{Group, Write, count};
use crate::failure::Failure;
use crate::past_keys::PastKeys;
use crate::progress::Progress;
use crate::retry::{RETRY_TIMEOUT, retry};

const LEASE_QUERIES_IN_FLIGHT_MAX: usize = 64;

/// The changes that restore a range to a revision.
#[derive(Default)]
pub(super) struct Plan {
    pub(super) revision: i64,
    /// The Unix time of that state, if the user or the archive has named it.
    pub(super) second: Option<u64>,
    pub(super) is_from_archive: bool,
    /// The number of keys that the range had.
    pub(super) past_keys: usize,
    /// The deletions, which make space, and then the puts.
    pub(super) writes: Vec<Write>,
    missing: Group,
    differing: Group,
    /// The keys that would be written if their leases existed.
    expired: Group,
    /// The missing keys that were waiters for a lock or an election.
    waiters: Group,
    /// The keys that the range did not have.
    pruned: Group,
    /// The keys that `--prune` neither deletes nor overwrites, because they belong to a running program.
    spared: Group,
    unchanged: usize,
}

impl Plan {
    /// Compares the `past` keys with the cluster's current ones.
    pub(super) async fn new(
        client: &Client,
        options: &Undelete,
        past: &mut PastKeys,
    ) -> Result<Plan, Failure> {
        let (revision, second, is_from_archive) =
            (past.revision, past.second, past.is_from_archive());
        let mut plan = Plan { revision, second, is_from_archive, ..Plan::default() };
        let (start, end) = options.range();
        let mut pages = client.pages(Get::range(start, end)).unpinned().retry_for(RETRY_TIMEOUT);
        let mut ahead = None;
        let (mut progress, mut keys, mut bytes) = (Progress::new("comparing"), 0, 0);
        while let Some(kv) = past.next().await? {
            (keys, bytes) = (keys + 1, bytes + (kv.key.len() + kv.value.len()) as u64);
            progress.set(bytes, bytes + bytes / keys * past.remaining() as u64);
            let now = match options.prune {
                true => plan.prune_before(Some(&kv.key), &mut pages, &mut ahead).await?,
                false => pages.seek(&kv.key).await?,
            };
            match now {
                Some(now) if now.value == kv.value => plan.unchanged += 1,
                Some(_) if !options.overwrites() => plan.differing.add(&kv.key),
                Some(now) if options.prune && now.lease != 0 => plan.spared.add(&kv.key),
                None if is_waiter(&kv) && !options.with_locks => plan.waiters.add(&kv.key),
                now => plan.writes.push(write(&kv.key, Some(&kv), now.as_ref())),
            }
        }
        if options.prune {
            plan.prune_before(None, &mut pages, &mut ahead).await?;
        }
        plan.past_keys = keys as usize;
        plan.writes.sort_by_key(|write| write.value.is_some());
        let expired = expired_leases(client, &plan.writes).await?;
        plan.writes.retain_mut(|write| {
            if write.value.is_none() {
                return true;
            }
            if expired.contains(&write.lease) {
                plan.expired.add(&write.key);
                write.lease = 0;
                if !options.detach_expired_leases {
                    return false;
                }
            }
            let is_missing = write.seen_revision == 0;
            (if is_missing { &mut plan.missing } else { &mut plan.differing }).add(&write.key);
            true
        });
        Ok(plan)
    }

    /// Deletes the current keys before a past one, or all that are left. Returns that key if it
    /// exists now. `ahead` keeps the current key that was read beyond it.
    async fn prune_before(
        &mut self,
        key: Option<&Bytes>,
        pages: &mut Pages,
        ahead: &mut Option<KeyValue>,
    ) -> Result<Option<KeyValue>, Error> {
        loop {
            if ahead.is_none() {
                *ahead = pages.next().await?;
            }
            let Some(now) = ahead.take_if(|now| key.is_none_or(|key| now.key < key)) else {
                return Ok(ahead.take_if(|now| key == Some(&now.key)));
            };
            if now.lease == 0 {
                self.pruned.add(&now.key);
                self.writes.push(write(&now.key, None, Some(&now)));
            } else {
                self.spared.add(&now.key);
            }
        }
    }

    pub(super) fn describe(&self, options: &Undelete) -> String {
        let prefix = quote(options.prefix.as_encoded_bytes());
        let differing = match options.overwrites() {
            true => "with a different value, to be overwritten",
            false => "with a different value, to be kept (see --overwrite)",
        };
        let expired = match options.detach_expired_leases {
            true => "of these whose lease no longer exists, to be written without a lease",
            false => "whose lease no longer exists, to be skipped (see --detach-expired-leases)",
        };
        format!(
            "Prefix {prefix} at revision {}, compared with now:\n{}{}{}{}{}{}{} unchanged\n",
            self.revision,
            self.missing.describe("missing, to be recreated"),
            self.differing.describe(differing),
            self.expired.describe(expired),
            self.waiters.describe("of released locks, to be skipped (see --with-locks)"),
            self.pruned.describe("created later, to be deleted"),
            self.spared.describe("with a lease, to be kept"),
            count(self.unchanged)
        )
    }
}

/// Returns the write that gives a key its `past` version, or deletes it.
fn write(key: &[u8], past: Option<&KeyValue>, now: Option<&KeyValue>) -> Write {
    Write {
        // Copied, because a slice would retain the whole page.
        key: Bytes::copy_from_slice(key),
        value: past.map(|past| Bytes::copy_from_slice(&past.value)),
        lease: past.map_or(0, |past| past.lease),
        seen_bytes: now.map_or(0, |now| now.key.len() + now.value.len()),
        seen_revision: now.map_or(0, |now| now.mod_revision),
    }
}

/// Returns whether a key ends in its own lease, as those of locks and elections do.
fn is_waiter(kv: &KeyValue) -> bool {
    kv.lease != 0 && kv.key.ends_with(format!("/{:x}", kv.lease).as_bytes())
}

/// Queries each lease by itself, because listing all leases needs permission for all their keys.
async fn expired_leases(client: &Client, writes: &[Write]) -> Result<BTreeSet<i64>, Error> {
    let leases: BTreeSet<i64> = writes.iter().map(|it| it.lease).filter(|id| *id != 0).collect();
    let (mut leases, mut queries) = (leases.into_iter(), JoinSet::new());
    let mut expired = BTreeSet::new();
    loop {
        for id in leases.by_ref().take(LEASE_QUERIES_IN_FLIGHT_MAX - queries.len()) {
            let client = client.clone();
            queries
                .spawn(async move { (id, retry(|_| client.lease_time_to_live(id, false)).await) });
        }
        let Some(query) = queries.join_next().await else { return Ok(expired) };
        let (id, response) = query.expect("a query neither panics nor is aborted");
        if response?.ttl < 0 {
            expired.insert(id);
        }
    }
}

//! Predicts whether writes fit into the quota of the store, and into those of prefixes.

use std::time::{Duration, Instant};

use proto::sharing::StoreLimits;
use proto::texts;
use raft_kv_client::{Client, Error};

use super::members::call_each;
use super::writer::{BATCH_KEYS_MAX, Write};
use crate::failure::Failure;
use crate::retry::RETRY_TIMEOUT;
use crate::session::Session;
use crate::stdio::print_error;
use crate::table::size;

/// The bytes of `dbSize` beside keys and values, for each version and for each key.
const VERSION_OVERHEAD_BYTES: usize = 16;
const KEY_OVERHEAD_BYTES: usize = 20;
/// The memory that a long value takes while it is on the disk.
const LONG_VALUE_OVERHEAD_BYTES: usize = 16;
/// The bytes that must be free for each put of a request, beside its key and value.
const PUT_QUOTA_BYTES: usize = 256;
const SPACE_PAUSE: Duration = Duration::from_millis(250);

/// The space of a cluster, as far as its members report it.
#[derive(Default)]
pub(crate) struct Space {
    used_bytes: i64,
    /// The smallest quota of any member. etcd before 3.6 does not report it.
    quota_bytes: Option<i64>,
    has_alarm: bool,
    /// `None` unless the leader makes space by discarding history.
    compacted: Option<Compacted>,
}

/// The space of a cluster that discards history.
#[derive(Clone, Copy)]
struct Compacted {
    /// The size without the history: now, and at its highest after a put.
    live_bytes: i64,
    peak_bytes: i64,
    /// The quota at that peak.
    quota_bytes: i64,
    /// The size into which the history is fitted.
    fitted_bytes: i64,
}

/// Waits out the refusals that end once the newest history may be discarded.
pub(crate) struct SpaceWait {
    will_compact: bool,
    /// The first refusal since the last write.
    since: Option<Instant>,
    has_waited: bool,
}

impl Space {
    /// Reads the space, with the quota that the store will have after these writes.
    pub(crate) async fn read(
        session: &Session,
        client: &Client,
        cluster_id: u64,
        writes: &[Write],
    ) -> Space {
        // A full store accepts deletes.
        if writes.iter().all(|write| write.value.is_none()) {
            return Space::default();
        }
        let mut all = call_each(session, client, |it| async move { it.status().await }).await;
        all.retain(|status| status.header.is_some_and(|header| header.cluster_id == cluster_id));
        // A lagging member may not have applied a compaction, or the end of an alarm.
        let newest = all.iter().max_by_key(|status| status.raft_applied_index);
        let used_bytes = newest.map_or(0, |status| status.db_size_in_use);
        let limits = |member: Client| async move {
            let is_ours =
                member.status().await?.header.is_some_and(|it| it.cluster_id == cluster_id);
            Ok(member.store_limits().await?.filter(|_| is_ours))
        };
        let limits = Vec::from_iter(call_each(session, client, limits).await.into_iter().flatten());
        let reported = all.iter().map(|it| it.db_size_quota).filter(|bytes| *bytes > 0).min();
        let quotas = limits.iter().map(|it| quota_after(*it, used_bytes, writes));
        let compacted = limits.iter().map(|it| Compacted::of(*it, used_bytes, writes));
        let compacted = compacted.collect::<Option<Vec<_>>>().unwrap_or_default();
        Space {
            used_bytes,
            quota_bytes: quotas.min().or(reported),
            has_alarm: newest.is_some_and(|it| it.errors.iter().any(|it| it.contains("NOSPACE"))),
            compacted: compacted.into_iter().reduce(|one, other| Compacted {
                fitted_bytes: one.fitted_bytes.min(other.fitted_bytes),
                ..if one.quota_bytes <= other.quota_bytes { one } else { other }
            }),
        }
    }

    /// Returns the reason why writes of `needed` bytes would be refused for good, if there is one.
    pub(crate) fn shortage(&self, needed: i64) -> Option<String> {
        let quota = self.quota_bytes.unwrap_or(i64::MAX);
        let is_short = self.used_bytes.saturating_add(needed) >= quota;
        match self.compacted {
            _ if !is_short && !self.has_alarm => None,
            // NOSPACE is certain to end only within nine tenths.
            Some(Compacted { live_bytes, peak_bytes, quota_bytes, .. }) => (peak_bytes
                > nine_tenths(quota_bytes))
            .then(|| {
                format!(
                    "the keys need {}, but the live keys leave only {} below nine tenths of the \
                         quota of {}",
                    size((peak_bytes - live_bytes).max(0)),
                    size((nine_tenths(quota_bytes) - live_bytes).max(0)),
                    size(quota_bytes)
                )
            }),
            None if is_short => Some(format!(
                "the keys need {}, but only {} of the quota of {} are free",
                size(needed),
                size(quota.saturating_sub(self.used_bytes)),
                size(quota)
            )),
            None => Some("the alarm NOSPACE is active".to_owned()),
        }
    }

    /// Returns the reason why one request of `needed` bytes would not fit beside the live keys.
    pub(crate) fn shortage_at_once(&self, needed: i64) -> Option<String> {
        let compacted = self.compacted?;
        let (used_bytes, quota_bytes) = (compacted.live_bytes, Some(compacted.quota_bytes));
        // NOSPACE refuses the deletions of that request too.
        let has_alarm = self.has_alarm && used_bytes > nine_tenths(compacted.quota_bytes);
        Space { used_bytes, quota_bytes, has_alarm, compacted: None }.shortage(needed)
    }

    /// Returns whether the leader makes space by itself.
    pub(crate) fn will_compact(&self) -> bool {
        self.compacted.is_some()
    }

    /// Returns whether writes of `needed` bytes make it discard history.
    pub(crate) fn discards_history(&self, needed: i64) -> bool {
        let used = self.used_bytes.saturating_add(needed);
        self.compacted.is_some_and(|it| used > nine_tenths(it.fitted_bytes))
    }

    /// Returns a quota, in bytes, with space for `needed` more bytes.
    pub(crate) fn sufficient_quota(&self, needed: i64) -> i64 {
        let full = self.used_bytes.saturating_add(needed);
        // The margin lets an alarm clear, and leaves space for other clients.
        (full.max(self.quota_bytes.unwrap_or(0)) / 4).saturating_mul(5)
    }
}

impl Compacted {
    fn of(limits: StoreLimits, used_bytes: i64, writes: &[Write]) -> Option<Compacted> {
        let live_bytes = i64::try_from(limits.live_size).ok().filter(|bytes| *bytes > 0)?;
        let mut now = [live_bytes, limits.live_memory.cast_signed()];
        let mut peak = [0; 2];
        for write in writes {
            let [new, old] = [write.new_bytes(), write.seen_bytes].map(|bytes| {
                let Some(value) = bytes.checked_sub(write.key.len()) else { return [0; 2] };
                let size = bytes + VERSION_OVERHEAD_BYTES + KEY_OVERHEAD_BYTES;
                [size, size - on_disk(limits, value)].map(|it| it as i64)
            });
            now = [0, 1].map(|it| now[it].saturating_add(new[it] - old[it]));
            if write.value.is_some() {
                peak = [0, 1].map(|it| peak[it].max(now[it]));
            }
        }
        let mut fitted = limits;
        fitted.size_max = limits.fitted_size_max;
        Some(Compacted {
            live_bytes,
            peak_bytes: peak[0],
            quota_bytes: quota_of(limits, peak.map(|it| it.max(0) as u128)),
            fitted_bytes: quota_after(fitted, used_bytes, writes),
        })
    }
}

impl SpaceWait {
    pub(crate) fn new(space: &Space) -> SpaceWait {
        SpaceWait { will_compact: space.will_compact(), since: None, has_waited: false }
    }

    /// Pauses and returns true if a write that has failed with this error may succeed later.
    pub(crate) async fn pause_after(&mut self, error: &Error) -> bool {
        if !(error.is_no_space() && self.will_compact
            || error.message().starts_with(texts::PREFIX_CROWDS))
        {
            return false;
        }
        if !std::mem::replace(&mut self.has_waited, true) {
            print_error(
                "The store is nearly full; waiting until the leader has discarded history.",
            );
        }
        let has_time = self.since.get_or_insert_with(Instant::now).elapsed() < RETRY_TIMEOUT;
        tokio::time::sleep(SPACE_PAUSE).await;
        has_time
    }

    /// Notes that a write has succeeded.
    pub(crate) fn end(&mut self) {
        self.since = None;
    }
}

fn nine_tenths(bytes: i64) -> i64 {
    bytes / 10 * 9
}

/// Returns the bytes of a value of this length that need not be in memory.
fn on_disk(limits: StoreLimits, len: usize) -> usize {
    if len as u64 >= limits.separate_min {
        len.saturating_sub(LONG_VALUE_OVERHEAD_BYTES)
    } else {
        0
    }
}

/// Returns the quota of a store after some writes. It grows with the share of long values.
fn quota_after(limits: StoreLimits, used_bytes: i64, writes: &[Write]) -> i64 {
    let needed = needed_bytes(writes, false) as u128;
    let values = writes.iter().filter_map(|it| it.value.as_ref());
    let on_disk: u128 = values.map(|value| on_disk(limits, value.len()) as u128).sum();
    quota_of(
        limits,
        [used_bytes.max(0) as u128 + needed, u128::from(limits.memory) + needed - on_disk],
    )
}

fn quota_of(limits: StoreLimits, [size, memory]: [u128; 2]) -> i64 {
    let of_memory = u128::from(limits.memory_max).saturating_mul(size.max(memory)) / memory.max(1);
    i64::try_from(of_memory.min(limits.size_max.into())).unwrap_or(i64::MAX)
}

/// Returns the free quota that writes need.
pub(crate) fn needed_bytes(writes: &[Write], are_keys_indexed: bool) -> i64 {
    let stored = writes.iter().map(|write| {
        let is_new = !are_keys_indexed && write.seen_revision == 0;
        let index = if is_new { KEY_OVERHEAD_BYTES } else { 0 };
        write.new_bytes().max(write.key.len()) + VERSION_OVERHEAD_BYTES + index
    });
    (stored.sum::<usize>() + PUT_QUOTA_BYTES * writes.len().min(BATCH_KEYS_MAX)) as i64
}

/// Returns the free quota that one request with these writes needs. A put counts even if its
/// condition fails.
pub(crate) fn needed_bytes_at_once<'a>(writes: impl Iterator<Item = &'a Write>) -> i64 {
    let puts = writes.filter(|write| write.value.is_some());
    puts.map(|write| write.new_bytes() + PUT_QUOTA_BYTES).sum::<usize>() as i64
}

/// Fails if the writes would exceed the quota of a prefix. It knows only the quotas that the user may
/// list, and none of etcd.
pub(crate) async fn check_prefix_quotas(client: &Client, writes: &[Write]) -> Result<(), Failure> {
    for quota in client.quota_list().await.unwrap_or_default() {
        let (mut keys, mut bytes) = (0, 0);
        for write in writes.iter().filter(|write| write.key.starts_with(&quota.prefix)) {
            keys += i64::from(write.value.is_some()) - i64::from(write.seen_revision != 0);
            bytes += write.new_bytes() as i64 - write.seen_bytes as i64;
        }
        for (unit, more, used, max) in [
            ("keys", keys, quota.keys, quota.keys_max),
            ("bytes", bytes, quota.bytes, quota.bytes_max),
        ] {
            let needed = used.saturating_add_signed(more);
            if max > 0 && more > 0 && needed > max {
                return Err(Failure::error(format!(
                    "the prefix {} would hold {needed} {unit}, but its quota is {max}; delete other \
                     keys, or raise it with `raft-kv quota set`. Nothing was changed",
                    go_values::quote(&quota.prefix)
                )));
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_long_values_raise_the_quota_beyond_the_memory() {
        let mut limits = StoreLimits::default();
        (limits.size_max, limits.memory_max, limits.separate_min) = (1 << 30, 1 << 20, 512);
        let quota = |len| {
            let (key, value) = ("k".into(), Some(vec![0; len].into()));
            let write = Write { key, value, lease: 0, seen_revision: 0, seen_bytes: 0 };
            quota_after(limits, 0, &[write]) >> 20
        };
        assert_eq!([511, 30_900, 1 << 20].map(quota), [1, 100, 1024]);
    }
}

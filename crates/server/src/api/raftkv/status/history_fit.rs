//! Tells whether the quota limits the history, and whether the retention fits.

use crate::node::monitors::space::kept_history;
use bytes::Bytes;
use go_values::format_duration;
use proto::status as pb;
use replica::{HistoryRetention, ReadState, SpaceLimits};
use std::collections::BTreeMap;
use store::{Footprint, View};

/// The use of a limit from which it counts as the cause of a short history. The leader compacts down
/// to 80 %, and a little further with the last revision.
const LIMITING_PERCENT: u64 = 75;
/// The blocks of the history that are read to find its largest prefix.
const SAMPLE_BLOCKS_MAX: u64 = 512;
const PREFIX_FOLDERS_MAX: usize = 4;
const KEY_BYTES_MAX: usize = 200;

/// One limit of a voter, with the bytes that count against it.
struct Limit {
    name: &'static str,
    bytes: u64,
    used: u64,
    history: u64,
}

/// Fills in the history that fits, if the last compaction was for space.
///
/// That follows from the state, so it survives restarts and changes of the leader: the store is nearly
/// full, its history is shorter than the retention, and no client or restore has compacted it.
pub(super) fn describe(
    state: &ReadState,
    limits: &SpaceLimits,
    is_primary: bool,
    space: &mut pb::Space,
) {
    let (view, history, limit) = (&state.view, state.history, fullest_limit(state, limits));
    let compacted = view.compacted();
    let is_dated = state.cluster.times.iter().next().is_some_and(|it| it.revision.0 < compacted);
    let may_be_for_space = is_primary
        && is_dated
        && !history.is_kept_whole
        && ![history.compacted_by_client, view.bump_revision()].contains(&compacted);
    if !(may_be_for_space || history.fitted == compacted && compacted > 0)
        || limit.used < limit.bytes / 100 * LIMITING_PERCENT
    {
        return;
    }
    let (revisions, seconds) = kept_history(state);
    if let Some(retention) = limits.retention.filter(|_| is_primary) {
        let (kept, wanted) = match retention {
            HistoryRetention::Period(period) => (seconds, period.as_secs()),
            HistoryRetention::Revisions(count) => (revisions.unsigned_abs(), count.unsigned_abs()),
        };
        // The times of old revisions are not exact.
        if kept >= wanted - wanted / 10 {
            return;
        }
        let mut shortfall = pb::Shortfall::default();
        (shortfall.retention, shortfall.limit) = (retention_text(retention), limit.name.to_owned());
        let retained = limit.history as f64 * wanted as f64 / kept.max(1) as f64;
        let live = limit.used.saturating_sub(limit.history) as f64;
        shortfall.needed_bytes = ((live + retained) / 0.8) as u64;
        (shortfall.prefix, shortfall.prefix_percent) = largest_prefix(view, limit.name == "memory");
        space.shortfall = Some(shortfall);
    }
    (space.fitting_revisions, space.fitting_seconds) = (revisions, seconds);
}

/// Returns a retention in the notation that members compare.
pub(super) fn retention_text(retention: HistoryRetention) -> String {
    match retention {
        HistoryRetention::Period(period) => format_duration(period),
        HistoryRetention::Revisions(count) => format!("{count} revisions"),
    }
}

fn fullest_limit(state: &ReadState, limits: &SpaceLimits) -> Limit {
    let (used, history) =
        (state.view.charged(limits.tombstone_bytes_max), state.view.history_size());
    let peers = state.health.peers.iter().filter(|(id, _)| state.membership.is_voter(**id));
    let reports = peers.map(|(_, report)| report).chain([&state.health.own]);
    let of_size = |name, bytes| Limit { name, bytes, used: used.size, history: history.size };
    let all = reports.flat_map(|report| {
        let Footprint { size, memory } = report.capacity.quotas;
        [
            of_size("disk", size),
            // Without a flag, the disk quota follows the memory limit or the volume.
            Limit { name: "memory", bytes: memory, used: used.memory, history: history.memory },
            of_size("volume", report.capacity.volume_share_bytes.unwrap_or(0)),
        ]
    });
    let fullness = |it: &Limit| (u128::from(it.used) << 32) / u128::from(it.bytes);
    all.filter(|it| it.bytes > 0).max_by_key(fullness).unwrap_or(of_size("disk", u64::MAX))
}

/// Returns the prefix with the most history, and its share in percent. That is the innermost folder or
/// key with over half of the history, or else the largest one at the top.
fn largest_prefix(view: &View, is_of_memory: bool) -> (Bytes, u32) {
    let (mut sizes, mut total) = (BTreeMap::<&[u8], u64>::new(), 0);
    for change in view.sample_of_changes(SAMPLE_BLOCKS_MAX) {
        let bytes = if is_of_memory { change.freed.memory } else { change.freed.size };
        let key = &change.key[..change.key.len().min(KEY_BYTES_MAX)];
        // A slash at the beginning ends no folder.
        let folders = (2..key.len()).filter(|len| key[len - 1] == b'/').take(PREFIX_FOLDERS_MAX);
        for len in folders.chain([key.len()]) {
            *sizes.entry(&key[..len]).or_default() += bytes;
        }
        total += bytes;
    }
    let rank = |(prefix, bytes): &(&[u8], u64)| {
        (if 2 * bytes > total { prefix.len() } else { 0 }, *bytes, prefix.len())
    };
    let (prefix, bytes) = sizes.into_iter().max_by_key(rank).unwrap_or_default();
    (Bytes::copy_from_slice(prefix), (100 * bytes / total.max(1)) as u32)
}

#[cfg(test)]
mod tests {
    use super::*;
    use store::{Command, Put, Store};

    #[test]
    fn largest_prefix_is_the_innermost_with_most_of_the_history() {
        for (keys, expected) in [
            (&["/a/1", "/a/2", "/a/3", "/b/1"][..], ("/a/", 75)),
            (&["/r/pod/1", "/r/pod/2", "/r/pod/3", "/r/job/1"], ("/r/pod/", 75)),
            (&["a/1", "a/2", "b/1", "c/1", "d/1"], ("a/", 40)),
            (&["key"], ("key", 100)),
        ] {
            let mut store = Store::new();
            for key in keys.iter().cycle().take(60_000) {
                store.apply(&Command::Put(Put { key: (*key).into(), ..Put::default() })).unwrap();
            }
            let (prefix, percent) = largest_prefix(&store.view(), false);
            assert!(
                prefix == expected.0 && percent.abs_diff(expected.1) <= 2,
                "{prefix:?} {percent}"
            );
        }
    }
}

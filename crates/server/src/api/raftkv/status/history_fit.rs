//! Tells whether the quota limits the history, and whether the retention fits.

use crate::node::monitors::space::kept_history;
use bytes::Bytes;
use go_values::format_duration;
use proto::status as pb;
use replica::{HistoryRetention, ReadState, SpaceLimits};
use std::collections::BTreeMap;
use store::{Footprint, View};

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
pub(super) fn describe(
    state: &ReadState,
    limits: &SpaceLimits,
    is_primary: bool,
    space: &mut pb::Space,
) {
    if !state.history.is_fitted {
        return;
    }
    let (view, limit) = (&state.view, fullest_limit(state, limits));
    let (revisions, seconds) = kept_history(state);
    if let Some(retention) = limits.retention.filter(|_| is_primary) {
        let (kept, wanted) = match retention {
            HistoryRetention::Period(period) => (seconds, period.as_secs()),
            HistoryRetention::Revisions(count) => (revisions.unsigned_abs(), count.unsigned_abs()),
        };
        if kept >= wanted {
            return;
        }
        let mut shortfall = pb::Shortfall::default();
        (shortfall.retention, shortfall.limit) = (retention_text(retention), limit.name.to_owned());
        // The last compaction may have freed far more than it had to.
        let history = limit.history + (limit.bytes / 10 * 8).saturating_sub(limit.used);
        let retained = history as f64 * wanted as f64 / kept.max(1) as f64;
        let live = limit.used.saturating_sub(limit.history) as f64;
        shortfall.needed_bytes = ((live + retained).max(limit.bytes as f64) / 0.8) as u64;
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

//! Stops the team that fills the store with new history or leases, before NOSPACE stops all teams.
//!
//! Only the history of the last 10 s counts, because the leader discards older history. Once all
//! prefixes, or all leases, take [`FREE_FACTOR`] times the free space, the largest teams are refused.
//! Each member decides for its own clients, so no stored format is involved. It knows the users of the
//! leases that it has granted since its start.

use crate::base::fair_queue::Holder;
use crate::base::logging::key_text;
use crate::base::workers::Length;
use crate::node::handle::MemberHandle;
use crate::settings::memory::mebibytes;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use proto::texts::PREFIX_CROWDS;
use replica::{HistoryState, ReadState, SpaceLimits};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use store::{Command, Footprint, LEASE_OVERHEAD, LeaseId, View};
use tonic::Status;
use tracing::{info, warn};

/// A team may take this many times the free space, so a lone one is stopped at four fifths of the quota.
const FREE_FACTOR: u64 = 4;
/// No team is refused while all together take less than the store divided by this.
const SMALL_PART: u64 = 8;
/// The shortest pause between two counts. A pause also lasts ten times as long as the count before it,
/// unless a quarter of the free space is used meanwhile.
const PAUSE: Duration = Duration::from_millis(200);
/// The remembered grants beyond twice the existing leases from which ended ones are forgotten.
const ENDED_LEASES_MAX: usize = 4096;

/// The teams that are refused.
#[derive(Default)]
pub struct Crowding {
    /// `None` while there is none.
    refused: ArcSwapOption<Refused>,
    /// The leases that each user has requested here. Locked for one insertion, or to take or return all.
    grants: Mutex<Grants>,
    /// Held on a reader thread while a count has taken the grants, and while they are searched.
    counting: Mutex<()>,
}

type Grants = BTreeMap<Bytes, Vec<LeaseId>>;

#[derive(Default, PartialEq, Eq)]
struct Refused {
    prefixes: BTreeSet<Bytes>,
    /// The prefixes of other teams below those.
    nested: Vec<Bytes>,
    users: BTreeSet<Bytes>,
}

impl Refused {
    /// Returns the innermost prefix of a key, if that is refused.
    fn prefix_of(&self, key: &[u8]) -> Option<&Bytes> {
        let around = self.prefixes.iter().chain(&self.nested).filter(|it| key.starts_with(it));
        around.max_by_key(|it| it.len()).filter(|it| self.prefixes.contains(*it))
    }
}

/// The bytes of the disk quota or of the memory quota, whichever is fuller.
#[derive(Clone, Copy)]
struct Usage {
    is_of_memory: bool,
    used: u64,
    free: u64,
}

impl Usage {
    /// Returns the usage without this much history.
    fn of(view: &View, limits: &SpaceLimits, history: Footprint) -> Usage {
        let (used, quotas) = (view.charged(limits.tombstone_bytes_max) - history, limits.quotas());
        let is_of_memory = limits.quota_for(used.size, used.memory) < quotas.size;
        let [used, quota] = [used, quotas].map(|it| if is_of_memory { it.memory } else { it.size });
        Usage { is_of_memory, used, free: quota.saturating_sub(used) }
    }

    fn is_crowded(self) -> bool {
        self.used / FREE_FACTOR > self.free
    }
}

impl Crowding {
    /// Returns whether any team is refused.
    pub fn refuses_any(&self) -> bool {
        self.refused.load().is_some()
    }

    /// Refuses a command with a put below a prefix whose history crowds the store.
    #[inline]
    pub fn check_puts(&self, command: &Command) -> Result<(), Status> {
        let refused = self.refused.load();
        let Some(refused) = refused.as_ref() else { return Ok(()) };
        command.puts().find_map(|put| refused.prefix_of(&put.key)).map_or(Ok(()), |prefix| {
            Err(Status::resource_exhausted(format!(
                "{PREFIX_CROWDS} {:?} nearly fills the store; its puts are refused for up to 10 s",
                key_text(prefix)
            )))
        })
    }

    /// Notes the grant of a lease, unless the leases of its user crowd the store.
    pub fn admit_grant(&self, user: Bytes, lease: LeaseId) -> Result<(), Status> {
        if self.refused.load().as_ref().is_some_and(|it| it.users.contains(&user)) {
            return Err(Status::resource_exhausted(
                "raft-kv: the leases of this user nearly fill the store; revoke some, or let them expire",
            ));
        }
        if !user.is_empty() {
            self.grants().entry(user).or_default().push(lease);
        }
        Ok(())
    }

    /// Returns the selected leases that users have requested here. Must run on a reader thread.
    pub fn granters(&self, is_selected: impl Fn(LeaseId) -> bool) -> Vec<(LeaseId, Bytes)> {
        let _counting = self.counting.lock().unwrap_or_else(PoisonError::into_inner);
        // A copy, so that grants do not wait for the search.
        let grants = self.grants().clone();
        let all = grants.iter().flat_map(|(user, ids)| ids.iter().map(move |id| (*id, user)));
        all.filter(|it| is_selected(it.0)).map(|(id, user)| (id, user.clone())).collect()
    }

    /// Forgets the leases that have ended, and returns the teams to refuse.
    fn count(&self, view: &View, limits: &SpaceLimits, history: HistoryState) -> Refused {
        let (usage, prefixes) = crowding_prefixes(view, limits, history);
        let _counting = self.counting.lock().unwrap_or_else(PoisonError::into_inner);
        let mut grants = std::mem::take(&mut *self.grants());
        grants.retain(|_, leases| {
            leases.sort_unstable();
            leases.dedup();
            leases.retain(|id| view.lease(*id).is_some());
            !leases.is_empty()
        });
        let bytes = |leases: usize| leases as u64 * LEASE_OVERHEAD;
        let mut shares = Vec::from_iter(grants.values().map(|leases| bytes(leases.len())));
        // The leases of other members and earlier starts count as one more team.
        let unattributed = bytes(view.lease_count()).saturating_sub(shares.iter().sum());
        shares.push(unattributed);
        let bytes_max = share_max(&shares, usage.used, usage.free);
        let users = grants
            .iter()
            .filter(|it| bytes(it.1.len()) > bytes_max)
            .map(|it| it.0.clone())
            .collect();
        for (user, mut leases) in grants {
            let mut all = self.grants();
            let newer = all.entry(user).or_default();
            leases.append(newer);
            *newer = leases;
        }
        let is_nested = |it: &&Bytes| {
            !prefixes.contains(*it) && prefixes.iter().any(|outer| it.starts_with(outer))
        };
        let nested =
            view.quotas().map(|(quota, _)| &quota.prefix).filter(is_nested).cloned().collect();
        Refused { prefixes, nested, users }
    }

    fn publish(&self, refused: Refused, free: u64) {
        let refused = Some(refused).filter(|it| *it != Refused::default());
        if self.refused.load().as_deref() == refused.as_ref() {
            return;
        }
        let names =
            |all: &BTreeSet<Bytes>| Vec::from_iter(all.iter().map(|it| key_text(it))).join(",");
        match &refused {
            Some(Refused { prefixes, users, .. }) => warn!(
                prefixes = names(prefixes),
                users = names(users),
                free = mebibytes(free),
                "the history of the last 10 s below these prefixes, or the leases of these users, nearly \
                 fill the store, so they may add no more. Limit their rates, or revoke leases"
            ),
            None => info!("no prefix or user crowds the store any more"),
        }
        self.refused.store(refused.map(Arc::new));
    }

    fn grants(&self) -> MutexGuard<'_, Grants> {
        self.grants.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the usage without the history that the leader may discard, and the prefixes whose new
/// history crowds the store. The empty prefix is no team.
fn crowding_prefixes(
    view: &View,
    limits: &SpaceLimits,
    HistoryState { new_after, is_kept_whole, .. }: HistoryState,
) -> (Usage, BTreeSet<Bytes>) {
    let mut teams = Vec::from_iter(view.quotas().map(|it| (&it.0.prefix, Footprint::default())));
    let mut old = if is_kept_whole { Footprint::default() } else { view.history_size() };
    for change in view.change_sizes_after(new_after.min(view.revision().0)) {
        old = old - change.freed;
        view.quota_of(change.key).inspect(|place| teams[*place].1 += change.freed);
    }
    let usage = Usage::of(view, limits, old);
    teams.retain(|it| !it.0.is_empty() && usage.is_crowded());
    let bytes = |(_, new): &(_, Footprint)| if usage.is_of_memory { new.memory } else { new.size };
    let bytes_max = share_max(&Vec::from_iter(teams.iter().map(bytes)), usage.used, usage.free);
    (usage, teams.iter().filter(|it| bytes(it) > bytes_max).map(|it| it.0.clone()).collect())
}

/// Returns the bytes above which a team is refused, given the bytes that each team takes.
fn share_max(shares: &[u64], store_bytes: u64, free: u64) -> u64 {
    let bound = free.saturating_mul(FREE_FACTOR);
    // A store that is full for another reason refuses everybody, with etcd's error.
    if shares.iter().sum::<u64>() <= bound.max(store_bytes / SMALL_PART) {
        return u64::MAX;
    }
    // If only the largest team were refused, equally busy teams would fill the store in turns.
    bound.min(shares.iter().max().map_or(0, |largest| largest / 2))
}

/// Keeps the refused teams current.
pub async fn watch(service: Arc<MemberHandle>) {
    let limits = || service.setup.sizes.load().space;
    // At most this much. Without new changes, the history of an idle store causes no count.
    let usage_of = |ReadState { view, history, .. }: &ReadState| {
        let is_old = view.revision().0 <= history.new_after && !history.is_kept_whole;
        Usage::of(view, &limits(), if is_old { view.history_size() } else { Footprint::default() })
    };
    loop {
        let (state, began) = (service.published.load_full(), Instant::now());
        let (usage, view) = (usage_of(&state), &state.view);
        let grants: usize = service.crowding.grants().values().map(Vec::len).sum();
        let has_teams = grants > 0 || view.quotas().next().is_some();
        let refused = if has_teams && usage.is_crowded()
            || grants > 2 * view.lease_count() + ENDED_LEASES_MAX
        {
            let (shared, limits) = (Arc::clone(&service), limits());
            let count = move |_: &dyn Fn() -> bool| {
                shared.crowding.count(&state.view, &limits, state.history)
            };
            service.resources.executors.readers.run(Holder::default(), Length::Long, count).await
        } else {
            drop(state);
            Refused::default()
        };
        service.crowding.publish(refused, usage.free);
        let due = Instant::now() + (10 * began.elapsed()).min(50 * PAUSE);
        tokio::time::sleep(PAUSE).await;
        let is_similar =
            |now: Usage| now.is_of_memory == usage.is_of_memory && now.free >= usage.free / 4 * 3;
        while Instant::now() < due && is_similar(usage_of(&service.published.load())) {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use store::{Amount, CostLimits, Put, Quota, Store};

    #[test]
    fn each_quota_refuses_the_team_that_fills_it_with_new_history() {
        let costs = CostLimits { long_value_bytes_min: Some(512), ..CostLimits::default() };
        let mut store = Store::with_cost_limits(costs.sliced());
        for (key, value_bytes, versions) in [("short", 400, 500), ("long", 100_000, 30)] {
            let quota = Quota { prefix: key.into(), max: Amount { keys: 9, bytes: 0 } };
            store.apply(&Command::SetQuota(quota)).unwrap();
            let value = Bytes::from(vec![b'v'; value_bytes]);
            let put = Command::Put(Put { key: key.into(), value, ..Put::default() });
            for _ in 0..versions {
                store.apply(&put).unwrap();
            }
        }
        let (view, none) = (store.view(), SpaceLimits::default());
        let of_disk = SpaceLimits { quota_bytes: Some(view.size() / 10 * 11), ..none };
        let of_memory = SpaceLimits { memory_bytes: Some(view.memory() / 10 * 11), ..none };
        for (limits, team) in [(of_disk, "long"), (of_memory, "short")] {
            let refused = |new_after| {
                crowding_prefixes(&view, &limits, HistoryState { new_after, ..Default::default() })
                    .1
            };
            assert_eq!(refused(0), BTreeSet::from([Bytes::from(team)]));
            assert_eq!(refused(525), BTreeSet::new());
        }
        let with_tombstones = SpaceLimits { tombstone_bytes_max: Some(0), ..of_memory };
        let free = |limits| Usage::of(&view, limits, Footprint::default()).free;
        assert!(free(&with_tombstones) < free(&of_memory));
    }

    #[test]
    fn nested_team_is_not_refused_for_the_history_of_the_outer_one() {
        let (prefixes, nested) = (["/a/".into()].into(), vec!["/a/in/".into()]);
        let refused = Refused { prefixes, nested, ..Refused::default() };
        let is_refused = |key: &str| refused.prefix_of(key.as_bytes()).is_some();
        assert_eq!(["/a/k", "/a/in/k", "/b/k"].map(is_refused), [true, false, false]);
    }

    #[test]
    fn equally_busy_teams_are_stopped_before_the_store_is_full() {
        for teams in [1, 2, 8, 50] {
            let (mut shares, mut free) = (vec![0; teams], 1000);
            for _ in 0..1000 {
                let bytes_max = share_max(&shares, 1000 - free, free);
                for share in shares.iter_mut().filter(|it| **it <= bytes_max) {
                    *share += 1;
                    free -= 1;
                }
            }
            assert!((150..200).contains(&free), "{teams} teams leave {free}");
        }
    }

    #[test]
    fn second_team_is_refused_only_when_it_crowds_the_remaining_space() {
        assert!((50..810).contains(&share_max(&[810, 50], 860, 140)));
        assert!(share_max(&[810, 160], 970, 30) < 160);
    }

    #[test]
    fn store_that_is_full_of_live_data_refuses_no_team() {
        assert_eq!(share_max(&[50, 50], 999, 1), u64::MAX);
    }
}

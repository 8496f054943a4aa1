//! Stops the team that fills the store with history or leases, before NOSPACE stops all teams.
//!
//! A prefix or a user is refused once it takes [`FREE_FACTOR`] times the free space. Each member decides for its
//! own clients, so no stored format is involved. It counts the leases that it has granted since its start.

use crate::base::fair_queue::Holder;
use crate::base::logging::key_text;
use crate::base::workers::Length;
use crate::node::shared::Shared;
use crate::settings::memory::mebibytes;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use store::{Command, LEASE_OVERHEAD, LeaseId, View};
use tonic::Status;
use tracing::{info, warn};

/// A team may take this many times the free space, so a lone one is stopped at four fifths of the quota.
const FREE_FACTOR: u64 = 4;
/// A team is never refused for less than the store divided by this.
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
}

type Grants = BTreeMap<Bytes, Vec<LeaseId>>;

#[derive(Default, PartialEq, Eq)]
struct Refused {
    prefixes: BTreeSet<Bytes>,
    users: BTreeSet<Bytes>,
}

impl Crowding {
    /// Refuses a command with a put below a prefix whose history crowds the store.
    #[inline]
    pub fn check_puts(&self, command: &Command) -> Result<(), Status> {
        let refused = self.refused.load();
        let Some(refused) = refused.as_ref() else { return Ok(()) };
        let covers = |prefix: &&Bytes| command.puts().any(|put| put.key.starts_with(prefix));
        refused.prefixes.iter().find(covers).map_or(Ok(()), |prefix| {
            Err(Status::resource_exhausted(format!(
                "raft-kv: the history below the prefix {:?} nearly fills the store; its puts are \
                 refused until a compaction",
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

    /// Forgets the leases that have ended, and returns the teams to refuse beside so many free bytes.
    fn count(&self, view: &View, free: u64) -> Refused {
        let bytes_max = free.saturating_mul(FREE_FACTOR);
        let mut grants = std::mem::take(&mut *self.grants());
        grants.retain(|_, leases| {
            leases.sort_unstable();
            leases.dedup();
            leases.retain(|id| view.lease(*id).is_some());
            !leases.is_empty()
        });
        // A store that is full for another reason refuses everybody, with etcd's error.
        let bytes_max = bytes_max.max(view.size() / SMALL_PART);
        // Other members and earlier starts have granted leases too, perhaps to the same user.
        let do_leases_crowd = view.lease_count() as u64 * LEASE_OVERHEAD > bytes_max;
        let has_too_many = |leases: &[LeaseId]| {
            do_leases_crowd && leases.len() as u64 * LEASE_OVERHEAD > free / SMALL_PART
        };
        let users = grants.iter().filter(|it| has_too_many(it.1)).map(|it| it.0.clone()).collect();
        for (user, mut leases) in grants {
            let mut all = self.grants();
            let newer = all.entry(user).or_default();
            leases.append(newer);
            *newer = leases;
        }
        Refused { prefixes: crowding_prefixes(view, bytes_max), users }
    }

    fn publish(&self, refused: Refused, free: u64) {
        let refused = Some(refused).filter(|it| *it != Refused::default());
        if self.refused.load().as_deref() == refused.as_ref() {
            return;
        }
        let names =
            |all: &BTreeSet<Bytes>| Vec::from_iter(all.iter().map(|it| key_text(it))).join(",");
        match &refused {
            Some(Refused { prefixes, users }) => warn!(
                prefixes = names(prefixes),
                users = names(users),
                free = mebibytes(free),
                "the history below these prefixes, or the leases of these users, nearly fill the store, \
                 so they may add no more. Compact, or revoke leases"
            ),
            None => info!("no prefix or user crowds the store any more"),
        }
        self.refused.store(refused.map(Arc::new));
    }

    fn grants(&self) -> MutexGuard<'_, Grants> {
        self.grants.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the prefixes with more history than this. That of a small one counts for the quota around it.
fn crowding_prefixes(view: &View, bytes_max: u64) -> BTreeSet<Bytes> {
    let prefixes = Vec::from_iter(view.quotas().map(|(quota, _)| &quota.prefix));
    if view.size() <= bytes_max || prefixes.is_empty() {
        return BTreeSet::new();
    }
    let (mut histories, mut crowding) = (view.history_by_quota(), BTreeSet::new());
    for (place, prefix) in prefixes.into_iter().enumerate().rev() {
        let (history, Some((_, shorter))) = (histories[place], prefix.split_last()) else {
            continue;
        };
        if history > bytes_max {
            crowding.insert(prefix.clone());
        } else if let Some(outer) =
            view.quota_of(shorter).filter(|_| history <= view.size() / SMALL_PART)
        {
            histories[outer] += history;
        }
    }
    crowding
}

/// Keeps the refused teams current.
pub async fn watch(service: Arc<Shared>) {
    let free_in = |view: &View| service.setup.quota_for(view).saturating_sub(view.size());
    loop {
        let (view, began) = (service.published.load().view.clone(), Instant::now());
        let free = free_in(&view);
        let grants: usize = service.crowding.grants().values().map(Vec::len).sum();
        let has_teams = grants > 0 || view.quotas().next().is_some();
        let refused = if has_teams && view.size() / FREE_FACTOR > free
            || grants > 2 * view.lease_count() + ENDED_LEASES_MAX
        {
            let shared = Arc::clone(&service);
            let count = move |_: &dyn Fn() -> bool| shared.crowding.count(&view, free);
            service.resources.readers.run(Holder::default(), Length::Long, count).await
        } else {
            drop(view);
            Refused::default()
        };
        service.crowding.publish(refused, free);
        let due = Instant::now() + (10 * began.elapsed()).min(50 * PAUSE);
        tokio::time::sleep(PAUSE).await;
        while Instant::now() < due && free_in(&service.published.load().view) >= free / 4 * 3 {
            tokio::time::sleep(PAUSE).await;
        }
    }
}

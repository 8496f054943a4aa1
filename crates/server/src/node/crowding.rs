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
use replica::Actor;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use store::{Command, LEASE_OVERHEAD, LeaseId, View};
use tonic::Status;
use tracing::{info, warn};

/// A team may take this many times the free space, so a lone one is stopped at four fifths of the quota.
const FREE_FACTOR: u64 = 4;
/// The shortest pause between two counts. A pause also lasts ten times as long as the count before it.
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
    pub fn check_puts(&self, command: &Command, view: impl FnOnce() -> View) -> Result<(), Status> {
        let refused = self.refused.load();
        let Some(refused) = refused.as_ref() else { return Ok(()) };
        let view = view();
        let prefix_of = |key| Some(&view.quotas().nth(view.quota_of(key)?)?.0.prefix);
        let mut prefixes = command.puts().filter_map(|put| prefix_of(&put.key));
        prefixes.find(|it| refused.prefixes.contains(*it)).map_or(Ok(()), |prefix| {
            Err(Status::resource_exhausted(format!(
                "raft-kv: the history below the prefix {:?} nearly fills the store; its puts are \
                 refused until a compaction",
                key_text(prefix)
            )))
        })
    }

    /// Notes the grant of a lease, unless the leases of its user crowd the store.
    pub fn admit_grant(&self, actor: &Actor, lease: LeaseId) -> Result<(), Status> {
        let Actor::User { name, .. } = actor else { return Ok(()) };
        if self.refused.load().as_ref().is_some_and(|it| it.users.contains(name)) {
            return Err(Status::resource_exhausted(
                "raft-kv: the leases of this user nearly fill the store; revoke some, or let them expire",
            ));
        }
        self.grants().entry(name.clone()).or_default().push(lease);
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
        let is_crowding = |bytes: u64| bytes > bytes_max.max(view.size() / 8);
        let has_too_many = |leases: &[LeaseId]| is_crowding(leases.len() as u64 * LEASE_OVERHEAD);
        let users = grants.iter().filter(|it| has_too_many(it.1)).map(|it| it.0.clone()).collect();
        for (user, mut leases) in grants {
            let mut all = self.grants();
            let newer = all.entry(user).or_default();
            leases.append(newer);
            *newer = leases;
        }
        let may_crowd = view.size() > bytes_max && view.quotas().next().is_some();
        let histories = if may_crowd { view.history_by_quota() } else { Vec::new() };
        let prefixes = (view.quotas().zip(histories))
            .filter(|((quota, _), history)| !quota.prefix.is_empty() && is_crowding(*history));
        Refused { prefixes: prefixes.map(|((quota, _), _)| quota.prefix.clone()).collect(), users }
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

/// Keeps the refused teams current.
pub async fn watch(service: Arc<Shared>) {
    loop {
        let (view, began) = (service.published.load().view.clone(), Instant::now());
        let free = service.setup.quota_for(&view).saturating_sub(view.size());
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
        tokio::time::sleep(PAUSE.max(10 * began.elapsed()).min(50 * PAUSE)).await;
    }
}

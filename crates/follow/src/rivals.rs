//! The *rivals* of a primary: the clusters that it watches, because they may accept writes beside it.
//!
//! They are its old source, and a replicated list. That has each primary that was lost, the clusters
//! that were promoted from a rival, and the URLs that an operator names at a restored cluster. Standbys
//! copy the list, so it outlasts switchovers.

mod stopping;

pub(crate) use stopping::{forget, stop_command};

use crate::dialling::is_standby;
use crate::error::{Cause, Error};
use crate::fences::FENCE_PAUSE;
use crate::host::{Connection, Host, State, commit, report, urls};
use crate::source::{Kind, Source};
use crate::succession::{DENIED_PAUSE, look_at};
use proto::follow::StatusResponse;
use replica::Following;
use std::collections::BTreeSet;
use std::convert::Infallible;
use tasks::join_few;
use tokio::time::sleep;
use tracing::warn;
use wire::checkpoint::Rival;
use wire::log::SetRivals;
use wire::log::follow_change::Step;
use wire::log::follow_report::Finding;

/// The length of the list from which a new rival replaces the oldest.
const RIVALS_MAX: usize = 32;
/// The standbys through which a rival's primary is traced.
const HOPS_MAX: usize = 4;
/// The id of a named rival whose address a new cluster has taken. No cluster has it.
pub(crate) const GONE: u64 = u64::MAX;

/// Returns whether this is the cluster from which this one was promoted.
pub(crate) fn is_old_source(following: &Following, rival: &Rival) -> bool {
    rival.cluster != 0 && rival.cluster == following.source
}

fn is_known(following: &Following, cluster: u64) -> bool {
    following.source == cluster || following.rivals.iter().any(|it| it.cluster == cluster)
}

/// Returns whether the cluster with this status was promoted after one of these clusters.
fn comes_after(status: &StatusResponse, is_it: impl Fn(u64) -> bool) -> bool {
    let earlier = status.rivals.iter().map(|it| it.cluster_id).chain([status.source_cluster_id]);
    earlier.filter(|id| ![0, GONE].contains(id)).any(is_it)
}

/// Returns whether the cluster with this status knows this one as an earlier primary.
pub(crate) fn is_watched_by(host: &impl Host, status: &StatusResponse) -> bool {
    let own = host.state().client_urls();
    comes_after(status, |id| id == host.cluster_id())
        || status.rivals.iter().flat_map(|it| &it.client_urls).any(|url| own.contains(url))
}

/// Returns the old source if it should be watched. It may have no URLs, because only `--follow` names
/// them until the feature level allows the list.
fn old_source(host: &impl Host, following: &Following) -> Option<Rival> {
    let (cluster, common_revision) = (following.source, following.promoted_at);
    (following.is_primary() && cluster != 0 && !following.is_stopped).then(|| {
        // A restart may have removed or changed `--follow`, so only an operator drops a URL.
        let stored = following.rivals.iter().filter(|it| is_old_source(following, it));
        let mut urls = BTreeSet::from_iter(urls(host));
        urls.extend(stored.flat_map(|it| it.urls.clone()));
        Rival { cluster, urls: Vec::from_iter(urls), common_revision }
    })
}

fn watched(host: &impl Host, following: &Following) -> Vec<Rival> {
    if !following.is_primary() {
        return Vec::new();
    }
    let old_source = old_source(host, following).filter(|it| !it.urls.is_empty());
    let others = following.rivals.iter().filter(|it| !is_old_source(following, it));
    old_source.into_iter().chain(others.cloned()).collect()
}

/// Returns whether a lost source should be watched, but has no known URL.
pub(crate) fn is_source_unwatched(host: &impl Host, following: &Following) -> bool {
    following.was_source_lost && old_source(host, following).is_some_and(|it| it.urls.is_empty())
}

/// Watches all rivals while this cluster is primary.
pub(crate) async fn watch_all(host: &impl Host) -> Infallible {
    // A higher feature level restarts the watches, which then store their rivals.
    let work = |state: &State| {
        (state.following().session, watched(host, state.following()), state.can_switch_over())
    };
    loop {
        let current = work(&host.until(|state| !work(state).1.is_empty()).await);
        let (session, rivals, _) = &current;
        let watches = rivals.iter().enumerate().map(|numbered| watch(host, numbered, *session));
        tokio::select! {
            biased;
            _ = host.until(|state| work(state) != current) => {}
            _ = join_few(watches) => {}
        }
        (0..rivals.len()).for_each(|number| host.note_rival(number, None));
    }
}

async fn watch(host: &impl Host, (number, rival): (usize, &Rival), session: u64) -> Infallible {
    let mut connections = 0;
    loop {
        let following = &host.state().cluster.following;
        if following.was_source_lost && !following.rivals.contains(rival) {
            remember(host, rival.clone(), session).await;
        }
        let is_rival = |source: &Source<_>| match source.require_id(rival.cluster) {
            // The machines may have become another cluster, which is harmless or watched itself.
            Err(_) if source.is_standby || is_known(following, source.cluster) => {
                Err(Error::Source(Cause::Harmless, "it is a standby or a known cluster".to_owned()))
            }
            checked => checked,
        };
        connections += 1;
        let Err(error): Result<Infallible, Error> = async {
            let source = Source::first_of(host, &rival.urls, connections, &is_rival).await?;
            loop {
                let obstacle = look_at(host, &source, rival, session).await?;
                // Such a look may have logged in at a third cluster.
                let pause = if obstacle.is_some() { DENIED_PAUSE } else { FENCE_PAUSE };
                host.note_rival(number, obstacle);
                sleep(pause).await;
            }
        }
        .await;
        let is_replaced = matches!(error.cause(), Some(Cause::Standby | Cause::Harmless))
            && is_old_source(following, rival);
        if is_replaced && !host.state().following().obstacle.is_empty() {
            let _ = report(host, session, Finding::Obstacle(String::new())).await;
        }
        host.note_rival(number, failure_to_fence(following, rival, &error));
        sleep(if error.is_denial() { DENIED_PAUSE } else { FENCE_PAUSE }).await;
    }
}

/// Returns the obstacle for a failed look. Silence is none, because a rival may be gone for ever.
fn failure_to_fence(following: &Following, rival: &Rival, error: &Error) -> Option<String> {
    let may_serve = match error.cause()? {
        Cause::Replaced | Cause::Refused | Cause::Denied => true,
        // A restored cluster may share its id with the old primary.
        Cause::OwnCluster => following.source == 0,
        Cause::NoResponse | Cause::Harmless | Cause::Standby => false,
    };
    may_serve.then(|| {
        let error = if rival.cluster == GONE {
            "it is a new cluster".to_owned()
        } else {
            error.to_string()
        };
        format!(
            "a server at an earlier primary's address may accept writes, and cannot be fenced: \
             {error}. If it is that primary, run `raft-kv follow fence` there. If the primary is \
             gone, run {} here. If only a URL is wrong, run `raft-kv follow stop URL`",
            stop_command(following, rival)
        )
    })
}

/// Finds the primary that a rival follows or has stepped down for. If that was promoted after a known
/// cluster, it becomes a rival too. Otherwise it may be unrelated, so this returns an obstacle.
pub(crate) async fn trace_primary(
    host: &impl Host,
    rival: &Rival,
    status: &StatusResponse,
    session: u64,
) -> Option<String> {
    let following = &host.state().cluster.following;
    let is_related = |id: u64| id == host.cluster_id() || is_known(following, id);
    let (mut status, mut cluster) = (status.clone(), 0);
    for _ in 0..HOPS_MAX {
        cluster = if is_standby(&status) {
            status.source_cluster_id
        } else {
            status.successor_cluster_id
        };
        if cluster == 0 || is_related(cluster) {
            return None;
        }
        let urls = std::mem::take(&mut status.source_urls);
        let found = async {
            let next = Source::first_of(host, &urls, 0, &|it| it.require_id(cluster)).await?;
            next.follow_status().await
        };
        let Ok(next) = found.await else { break };
        if !is_standby(&next) && next.successor_cluster_id == 0 {
            if comes_after(&next, is_related) {
                warn!(cluster = format_args!("{cluster:x}"), "another cluster was promoted too");
                remember(host, Rival { cluster, urls, common_revision: 0 }, session).await;
            }
            break;
        }
        status = next;
    }
    Some(format!(
        "an earlier primary has given way to cluster {cluster:x}, which may accept writes too. Run \
         `raft-kv follow fence` at one of the two. If that cluster is unrelated or gone, run {} here",
        stop_command(following, rival)
    ))
}

/// Adds a rival to the list, in place of its outdated entries. The next look repeats a failed attempt.
pub(crate) async fn remember(host: &impl Host, rival: Rival, session: u64) {
    let following = &host.state().cluster.following;
    let mut rivals = following.rivals.clone();
    rivals.retain(|it| match it.cluster {
        0 => it.urls != rival.urls,
        cluster if cluster != rival.cluster => true,
        _ => it.common_revision == rival.common_revision && !is_old_source(following, it),
    });
    if !rivals.contains(&rival) {
        rivals.drain(..rivals.len().saturating_sub(RIVALS_MAX - 1));
        rivals.push(rival);
    }
    let _ = set(host, rivals, session).await;
}

/// Makes the list that of the source.
pub(crate) async fn copy(
    host: &impl Host,
    source: &Source<impl Connection>,
    session: u64,
) -> Result<(), Error> {
    if source.kind != Kind::RaftKv {
        return Ok(());
    }
    let others = source.follow_status().await?.rivals.into_iter();
    let rivals = others.filter(|it| it.cluster_id != host.cluster_id()).map(|it| Rival {
        cluster: it.cluster_id,
        urls: it.client_urls,
        common_revision: it.common_revision,
    });
    set(host, rivals.collect(), session).await
}

/// Replaces the list with the URLs that an operator has named. Each may lead to another cluster.
pub(crate) async fn name(host: &impl Host, urls: &[String]) -> Result<(), Error> {
    let rivals = urls.iter().map(|url| Rival { urls: vec![url.clone()], ..Rival::default() });
    let session = host.state().following().session;
    set(host, rivals.collect(), session).await
}

async fn set(host: &impl Host, rivals: Vec<Rival>, session: u64) -> Result<(), Error> {
    let is_due = |state: State| state.can_switch_over() && state.following().rivals != rivals;
    if is_due(host.state()) {
        let step = SetRivals { session, rivals, dropped_urls: Vec::new() };
        commit(host, Step::SetRivals(step)).await?;
    }
    Ok(())
}

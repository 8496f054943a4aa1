//! The operations that an operator asks of any member, besides a planned promotion.

use crate::comparison::compare;
use crate::download::Download;
use crate::error::Error;
use crate::host::{Connection, Host, Member, Progress, State, commit, current, report};
use crate::promotion::first_attempt;
use crate::settings;
use crate::source::{Kind, Source};
use replica::{Auth, SKIPPED_REVISIONS};
use std::time::Duration;
use tokio::time::timeout;
use wire::checkpoint::following::Phase;
use wire::log::follow_change::Step;
use wire::log::follow_report::Finding;
use wire::log::{Attach, CopiedSettings};

/// The time in which this cluster must reach the source's revision for a comparison.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Compares everything with the source, and describes the result. A difference ends following.
///
/// # Errors
/// The difference, or the reason why there is no result.
pub async fn verify(host: &impl Host, progress: Progress<'_>) -> Result<String, Error> {
    let source = connect_following(host).await?;
    let (revision, _) = verify_with(host, &source, progress).await?;
    let State { cluster, store } = host.state();
    Ok(format!(
        "The keys and their history equal the source's up to revision {revision}. Its leases ({}) and \
         users ({}) are current.",
        store.lease_count(),
        cluster.auth.user_names().count()
    ))
}

/// Connects to the source of a cluster that follows it without an obstacle.
pub(crate) async fn connect_following<H: Host>(host: &H) -> Result<Source<H::Connection>, Error> {
    let State { cluster, store } = current(host).await?;
    let (following, own) = (&cluster.following, store.revision().0);
    drop(store);
    let why = match following.phase() {
        _ if !following.difference.is_empty() => {
            return Err(Error::Difference(following.difference.clone()));
        }
        Phase::Primary if following.source == 0 => "this cluster does not follow another yet",
        Phase::Primary => "this cluster was promoted already",
        Phase::Fenced => "this cluster is fenced; run `raft-kv follow resume` to follow again",
        Phase::Promoting | Phase::TakingOver => "a promotion is in progress",
        Phase::Following if following.is_copying() => {
            "the source is still being copied; see `raft-kv follow status`"
        }
        Phase::Following => {
            let source = Source::any(host, 0).await?;
            source.require(following.source)?;
            // A comparison ends with the snapshot, so it accepts a source that has lost its last writes.
            return source.revision_from(own).await.map(|_| source);
        }
    };
    Err(Error::obstacle(why))
}

/// Waits until this member has the source's current revision.
pub(crate) async fn catch_up_with(
    member: &impl Member,
    source: &Source<impl Connection>,
    limit: Duration,
) -> Result<State, Error> {
    let revision = source.revision().await?;
    // A difference ends following, so the revision would never be reached.
    let is_decided =
        |state: &State| state.has_reached(revision) || !state.following().difference.is_empty();
    let state = timeout(limit, member.until(is_decided)).await.map_err(|_| {
        Error::Obstacle(format!(
            "this cluster is more than {} ms behind its source; see `raft-kv follow status`",
            limit.as_millis()
        ))
    })?;
    let difference = state.following().difference.clone();
    if difference.is_empty() { Ok(state) } else { Err(Error::Difference(difference)) }
}

/// Returns the revision up to which the keys are equal, and the source's users.
pub(crate) async fn verify_with<H: Host>(
    host: &H,
    source: &Source<H::Connection>,
    progress: Progress<'_>,
) -> Result<(i64, Auth), Error> {
    let download = Download::begin(source).await?;
    let state = catch_up_with(host, source, CATCH_UP_TIMEOUT).await?;
    let session = state.following().session;
    let mut snapshot = download.finish(host, progress).await?;
    let compared = compare(&mut snapshot, &state, progress).await;
    if let Err(Error::Difference(text)) = &compared {
        let session = host.state().following().session;
        let _ = report(host, session, Finding::Difference(text.clone())).await;
    }
    let revision = compared?.revision;
    drop(state);
    progress("comparing the leases and users", 0, 0);
    // These make no event, so a difference is only a delay, and is corrected. Later users stay.
    let is_later = host.state().cluster.auth.revision() > snapshot.auth.revision();
    let users =
        if is_later { Default::default() } else { settings::changed_users(host, &snapshot.auth)? };
    let leases = settings::leases(host, source, usize::MAX).await?;
    settings::commit(host, session, CopiedSettings { users, ..leases }).await?;
    report(host, session, Finding::Verified(revision)).await?;
    Ok((revision, snapshot.auth))
}

/// Makes this cluster accept writes although its source does not respond, and describes the result.
///
/// # Errors
/// When the source responds, or there is no complete copy.
pub async fn take_over(host: &impl Host, is_dry_run: bool) -> Result<String, Error> {
    let State { cluster, store } = current(host).await?;
    let following = &cluster.following;
    let kept = following.partial.map_or(store.revision().0, |partial| partial.whole_revision);
    drop(store);
    let why = match following.phase() {
        Phase::Primary | Phase::Fenced => Some("this cluster does not follow another"),
        Phase::Promoting => Some("a promotion is in progress; retry in a few seconds"),
        _ if kept == 0 => Some("the first copy is incomplete, so there is no state to promote"),
        Phase::Following if following.difference.is_empty() => {
            require_silence(host, following.source).await?;
            None
        }
        Phase::Following | Phase::TakingOver => None,
    };
    why.map_or(Ok(()), |why| Err(Error::obstacle(why)))?;
    if is_dry_run {
        return Ok(format!("Promotion would keep revision {kept}. {}", loss(kept)));
    }
    commit(host, Step::TakeOver(true)).await?;
    // The leader does the rest.
    let state = host.until(|state| state.following().phase() != Phase::TakingOver).await;
    let kept = state.following().promoted_at;
    Ok(format!("Promoted with the data of revision {kept}. {}", loss(kept)))
}

async fn require_silence(host: &impl Host, cluster: u64) -> Result<(), Error> {
    let is_serving = async |url: &String| match Source::at(host, url).await? {
        source if source.cluster == cluster => source.revision().await.map(|_| true),
        _ => Ok(false),
    };
    let results = futures_util::future::join_all(host.urls().iter().map(is_serving)).await;
    if results.contains(&Ok(true)) {
        return Err(Error::obstacle(
            "the source responds; promote without --source-lost, which loses nothing",
        ));
    }
    match results.into_iter().filter_map(Result::err).find(Error::is_of_response) {
        Some(error) => Err(Error::Obstacle(format!(
            "the source responds, but {error}. Correct that, and promote without --source-lost. If \
             another server or a proxy has its address, restart this member with an unused one in \
             --follow"
        ))),
        None => Ok(()),
    }
}

fn loss(kept: i64) -> String {
    format!(
        "All writes that the source accepted after revision {kept} are lost, and so are its last changes \
         of leases and users. The revision rises by {SKIPPED_REVISIONS} and the history is compacted, so \
         watchers list again. The source is not fenced: keep it stopped."
    )
}

/// Follows the cluster at the host's URLs, if that has all of this cluster's data.
///
/// # Errors
/// When it has other data, or cannot show that it has all.
pub async fn resume(host: &impl Host, progress: Progress<'_>) -> Result<String, Error> {
    let state = current(host).await?;
    let (following, revision) = (state.following(), state.store.revision().0);
    let source = Source::any(host, 0).await?;
    let why = match following.phase() {
        Phase::Fenced => None,
        Phase::Following
            if following.source != source.cluster || !following.difference.is_empty() =>
        {
            None
        }
        Phase::Primary => Some("this cluster accepts writes; run `raft-kv follow fence` first"),
        _ => Some("this cluster follows that source already"),
    };
    why.map_or(Ok(()), |why| Err(Error::obstacle(why)))?;
    let theirs = source.revision().await?;
    if theirs < revision {
        return Err(Error::Difference(format!(
            "the source is at revision {theirs}, before this cluster's {revision}"
        )));
    }
    let mut snapshot = Download::begin(&source).await?.finish(host, progress).await?;
    let has_gap = compare(&mut snapshot, &state, progress).await?.kept.is_some();
    // In a gap, keys that the source never had look like keys that it has deleted.
    if has_gap && !is_successor(&source, [host.cluster_id(), following.source], revision).await? {
        return Err(Error::Obstacle(format!(
            "the source has compacted past revision {revision}, so it cannot show that it has all of \
             this cluster's writes. Follow it with empty data directories instead"
        )));
    }
    let first_attempt = first_attempt(host)?;
    commit(host, Step::Attach(Attach { source: source.cluster, revision, first_attempt })).await?;
    Ok(format!(
        "The data is equal up to revision {revision}. Following cluster {:x}.",
        source.cluster
    ))
}

/// Returns whether the source was promoted from one of these clusters, with this revision or more.
async fn is_successor(
    source: &Source<impl Connection>,
    clusters: [u64; 2],
    revision: i64,
) -> Result<bool, Error> {
    if source.kind != Kind::RaftKv {
        return Ok(false);
    }
    let status = source.follow_status().await?;
    Ok(clusters.contains(&status.source_cluster_id) && status.promoted_revision >= revision)
}

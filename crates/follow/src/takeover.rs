//! A promotion without the source.

use crate::attaching::require_trusted;
use crate::error::{Cause, Error};
use crate::host::{Host, Progress, State, commit, current, urls};
use crate::rivals;
use crate::source::{Kind, Source};
use crate::succession::is_open;
use proto::follow::{RunRequestV2, StatusResponse};
use replica::{FeatureLevel, Following, SKIPPED_REVISIONS, takeover_skip};
use std::time::Duration;
use tasks::join_few;
use tokio::time::{Instant, sleep};
use wire::checkpoint::following::Phase;
use wire::log::Start;
use wire::log::follow_change::Step;

/// The time in which a member notices that its source is gone, and reports that to the others.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const REPORT_POLL: Duration = Duration::from_millis(100);

const NOT_RESTORED: &str = "--old-primary is only for a restored cluster that accepts writes, and \
    has feature level 17; see `raft-kv upgrade status`";

/// The finding at one URL. Of several, the last in this order counts.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Presence {
    Silent,
    Refuses(String),
    /// The source follows this cluster or a lost one, or has stepped down for this one.
    Yields,
    /// The source follows the cluster at these URLs, which responds.
    Follows(String),
    /// The source or its primary is fenced, and knows this generation or raised revision.
    Fenced(i64),
    /// The source accepts writes, and is at this revision.
    Serves(i64),
}

/// Makes this cluster accept writes although its source does not respond, and describes the result.
/// The source of a fenced cluster is its successor.
pub(crate) async fn take_over(
    host: &impl Host,
    request: &RunRequestV2,
    progress: Progress<'_>,
) -> Result<String, Error> {
    let State { cluster, store } = current(host).await?;
    let following = &cluster.following;
    let kept = following.partial.map_or(store.revision().0, |partial| partial.whole_revision);
    drop(store);
    // A restored cluster knows no other, and must outrank the one whose backup it has.
    let outranks = request.is_forced
        && following.counterpart() == 0
        && cluster.feature_level >= FeatureLevel::SWITCHOVER;
    let loss = |kept| loss(kept, takeover_skip(cluster.feature_level));
    let refused = |why: &str| Err(Error::obstacle(why));
    let mut generation = 0;
    match following.phase() {
        Phase::Primary | Phase::Fenced if outranks => require_absence(host, &request.urls).await?,
        _ if !request.urls.is_empty() => {
            return refused(NOT_RESTORED);
        }
        Phase::Primary => return refused("this cluster does not follow another"),
        Phase::Fenced if following.fences == [0] && following.successor.is_none() => {
            return refused("an operator has fenced this cluster; run `raft-kv follow unfence`");
        }
        Phase::Promoting => return refused("a promotion is in progress; retry in a few seconds"),
        _ if kept == 0 => {
            return refused("the first copy is incomplete, so there is no state to promote");
        }
        Phase::Following | Phase::Fenced => {
            generation = require_silence(host, following, request.is_forced, progress).await?;
        }
        Phase::TakingOver => {}
    }
    // A repeated command only corrects the URLs, and so keeps the history.
    if following.is_primary() && following.promoted_at > 0 && !request.urls.is_empty() {
        if !request.is_dry_run {
            rivals::name(host, &request.urls).await?;
        }
        return Ok("This cluster was promoted already; only the URLs change.".to_owned());
    }
    if request.is_dry_run {
        let contact = host.contact();
        let age = format!(", which was current {} s ago", contact.lag.as_secs());
        let age = if contact.source_revision > 0 && following.follows() { &age } else { "" };
        return Ok(format!("Promotion would keep revision {kept}{age}. {}", loss(kept)));
    }
    if generation > following.generation() && host.state().can_switch_over() {
        commit(host, Step::Start(Start { generation, ..Start::default() })).await?;
    }
    if matches!(following.phase(), Phase::Primary | Phase::Fenced) {
        let common = take_back(host, following, &request.urls).await?;
        return Ok(format!("Promoted with the data of revision {kept}. {}", loss(common)));
    }
    commit(host, Step::TakeOver(true)).await?;
    // The leader does the rest.
    let state = host.until(|state| state.following().phase() != Phase::TakingOver).await;
    let kept = state.following().promoted_at;
    Ok(format!("Promoted with the data of revision {kept}. {}", loss(kept)))
}

/// Promotes a cluster that has its own data. Returns the last revision that its successor has too.
async fn take_back(host: &impl Host, following: &Following, urls: &[String]) -> Result<i64, Error> {
    if following.is_primary() {
        commit(host, Step::Fence(0)).await?;
    }
    commit(host, Step::TakeBack(following.session)).await?;
    if !urls.is_empty() {
        rivals::name(host, urls).await?;
    }
    Ok(host.state().following().promoted_at)
}

/// Fails unless nothing responds at the URLs of an old primary. Its id is unknown, so a typo could
/// otherwise fence an unrelated cluster.
async fn require_absence(host: &impl Host, urls: &[String]) -> Result<(), Error> {
    require_trusted(host, urls)?;
    let look = async |url: &String| match Source::at(host, url).await {
        Err(error) if error.cause() == Some(Cause::NoResponse) => Ok(()),
        Err(error) => Err(Error::Obstacle(format!("cannot use --old-primary: {error}"))),
        Ok(Source { cluster, .. }) => Err(Error::Obstacle(format!(
            "cluster {cluster:x} responds at {url}; if that is the old primary, stop it first. \
             Otherwise correct --old-primary"
        ))),
    };
    join_few(urls.iter().map(look)).await.into_iter().collect()
}

/// Fails unless the source may be taken for lost. Returns a generation that the promotion must exceed.
async fn require_silence(
    host: &impl Host,
    following: &Following,
    is_forced: bool,
    progress: Progress<'_>,
) -> Result<i64, Error> {
    let cluster = following.counterpart();
    if cluster == 0 {
        return Ok(0);
    }
    let found = presence_at_any(host, &urls(host), cluster, true).await;
    // Only then can a planned promotion take this one's place.
    let is_current = following.follows() && following.difference.is_empty();
    let probed = raised(host, host.contact().source_revision);
    let why = match found {
        Presence::Serves(_) if is_current => {
            "the source responds; promote without --source-lost, which loses nothing".to_owned()
        }
        Presence::Yields => return Ok(0),
        // No generation would fence that primary, because the two do not know each other.
        Presence::Follows(urls) => format!(
            "the source responds, and follows another primary; run `raft-kv follow start {urls}`"
        ),
        Presence::Fenced(generation) if is_forced => return Ok(generation),
        Presence::Serves(revision) if is_forced => return Ok(raised(host, revision)),
        _ if is_forced && !is_current => return Ok(probed),
        Presence::Serves(_) => "the source responds, and accepts writes; stop it, or add --force \
                                to fence it and continue with this cluster's data"
            .to_owned(),
        Presence::Fenced(_) => {
            "the source or its primary responds, but is fenced; see `raft-kv follow status`. Add \
             --force if no other cluster accepts writes"
                .to_owned()
        }
        Presence::Refuses(error) if !is_forced => format!(
            "the source responds, but {error}. Correct that, and promote without --source-lost. If \
             another server or a proxy has its address, add --force"
        ),
        Presence::Refuses(_) | Presence::Silent => {
            if following.follows() || following.successor.is_some() {
                require_silence_at_peers(host, progress).await?;
            }
            return Ok(probed);
        }
    };
    Err(Error::Obstacle(why))
}

/// Returns a revision of the source if a restore or a promotion has raised it beyond those that
/// this cluster knows, and otherwise 0. The usual skip may not pass a raised revision.
fn raised(host: &impl Host, revision: i64) -> i64 {
    let state = host.state();
    let following = state.following();
    let kept = following.partial.map_or(state.store.revision().0, |it| it.whole_revision);
    let known = following.successor.map_or(0, |it| it.generation).max(kept);
    if revision.saturating_sub(known) > SKIPPED_REVISIONS / 2 { revision } else { 0 }
}

/// Returns the presence of a cluster. If it `is_source`, that includes the primary that it may follow.
async fn presence_at_any(
    host: &impl Host,
    urls: &[String],
    cluster: u64,
    is_source: bool,
) -> Presence {
    let found = join_few(urls.iter().map(|url| presence(host, url, cluster, is_source)));
    found.await.into_iter().max().unwrap_or(Presence::Silent)
}

async fn presence_of_standby(
    host: &impl Host,
    status: StatusResponse,
    is_source: bool,
) -> Presence {
    let (primary, urls) = (status.source_cluster_id, &status.source_urls);
    match () {
        () if primary == host.cluster_id() => Presence::Yields,
        () if status.obstacles.is_empty() => Presence::Follows(urls.join(",")),
        () if !is_source => Presence::Fenced(status.generation),
        // A standby that is stopped or broken does not show whether its own source is lost.
        () => match Box::pin(presence_at_any(host, urls, primary, false)).await {
            Presence::Serves(_) | Presence::Follows(_) => Presence::Follows(urls.join(",")),
            Presence::Silent => Presence::Yields,
            found => found,
        },
    }
}

async fn presence(host: &impl Host, url: &str, cluster: u64, is_source: bool) -> Presence {
    let found = async {
        let source = Source::at(host, url).await?;
        source.require_id(cluster)?;
        if source.is_standby {
            return Ok(presence_of_standby(host, source.follow_status().await?, is_source).await);
        }
        let revision = source.revision().await?;
        let fenced = |generation: i64| Presence::Fenced(generation.max(raised(host, revision)));
        if source.kind != Kind::RaftKv {
            let is_fenced = !source.followers_fences().await?.is_empty();
            return Ok(if is_fenced { fenced(0) } else { Presence::Serves(revision) });
        }
        Ok(match source.follow_status().await? {
            status if is_open(&status) => Presence::Serves(revision),
            status if status.successor_cluster_id == host.cluster_id() => Presence::Yields,
            status => fenced(status.generation),
        })
    };
    found.await.unwrap_or_else(|error: Error| match error.cause() {
        Some(Cause::Refused | Cause::Denied) => Presence::Refuses(error.to_string()),
        _ => Presence::Silent,
    })
}

async fn require_silence_at_peers(host: &impl Host, progress: Progress<'_>) -> Result<(), Error> {
    let deadline = Instant::now() + REPORT_TIMEOUT;
    while let Some(member) = host.contact().peer_with_source {
        if Instant::now() >= deadline {
            return Err(Error::Obstacle(format!(
                "the source responds to member {member}; promote there without --source-lost, which \
                 loses nothing"
            )));
        }
        progress("waiting until no member reaches the source", 0, 0);
        sleep(REPORT_POLL).await;
    }
    Ok(())
}

fn loss(kept: i64, skip: i64) -> String {
    format!(
        "All writes that the source accepted after revision {kept} are lost, and so are its last changes \
         of leases and users. The revision rises by {skip} or more and the history is compacted, so \
         watchers list again. The source is not fenced until this cluster reaches it: keep it stopped."
    )
}

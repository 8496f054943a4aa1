//! A promotion without the source.

mod decision;

use crate::claims::Own;
use crate::dialling::require_trusted;
use crate::error::{Cause, Error};
use crate::host::{Host, Kind};
use crate::limits::{lower_limits, warnings};
use crate::rival_list;
use crate::source::Source;
use crate::state::{Progress, State, commit, failover};
use decision::{Candidate, Check, Presence};
use proto::follow::{RunRequest, StatusResponse};
use replica::{Following, Stage, takeover_skip};
use std::time::Duration;
use tasks::join_few;
use tokio::time::{Instant, sleep};
use wire::log::Start;
use wire::log::follow_change::Step;

/// The time in which a member notices that its source is gone, and reports that to the others.
const REPORT_TIMEOUT: Duration = Duration::from_secs(10);
const REPORT_POLL: Duration = Duration::from_millis(100);

/// Makes this cluster accept writes although its source does not respond, and describes the result.
/// The source of a fenced cluster is its successor.
pub(crate) async fn take_over(
    host: &impl Host,
    state: State,
    request: &RunRequest,
    progress: Progress<'_>,
) -> Result<String, Error> {
    let candidate = Candidate { own: Own::new(host, &state), kept: state.whole_revision() };
    let skip = takeover_skip(state.cluster.feature_level);
    drop(state);
    let (following, kept) = (&candidate.own.following, candidate.kept);
    let (generation, is_withdrawn) = match candidate.check(request).map_err(Error::obstacle)? {
        Check::Absence => require_absence(host, &request.urls).await.map(|()| (0, false))?,
        Check::Silence => require_silence(host, &candidate, request.is_forced, progress).await?,
        Check::None => (0, false),
    };
    let loss = |common: i64| describe_loss(common, skip, is_withdrawn);
    let claim = match following.counterpart() {
        _ if is_withdrawn => String::new(),
        0 if request.urls.is_empty() => String::new(),
        0 => format!("\nThis fences any cluster at {}.", request.urls.join(",")),
        cluster => format!("\n{}", candidate.own.describe_claim(cluster)),
    };
    let warnings = if following.standby().is_some() { warnings(host) } else { String::new() };
    let warnings = warnings + &lower_limits(host);
    // A repeated command only corrects the URLs, and so keeps the timeline.
    if following.is_primary() && following.promoted_at() > 0 && !request.urls.is_empty() {
        if !request.is_dry_run {
            rival_list::name(host, &request.urls).await?;
        }
        return Ok(format!("This cluster was promoted already; only the URLs change.{claim}"));
    }
    if request.is_dry_run {
        let common = Some(following.detached_at()).filter(|it| *it > 0).unwrap_or(kept);
        let (age, own) = (describe_age(host, following), describe_own_writes(common, kept));
        return Ok(format!(
            "Promotion would keep revision {kept}{age}. {}{claim}{own}{warnings}",
            loss(common)
        ));
    }
    if generation > following.generation() {
        commit(host, Step::Start(Start { generation, ..Start::default() })).await?;
    }
    if following.standby().is_none() {
        let common = take_back(host, following, &request.urls).await?;
        return Ok(format!(
            "Promoted with the data of revision {kept}. {}{warnings}",
            loss(common)
        ));
    }
    commit(host, failover(host, None)).await?;
    // The leader does the rest.
    let state = host.until(|state| state.following().stage() != Some(Stage::TakingOver)).await;
    let kept = state.following().promoted_at();
    Ok(format!("Promoted with the data of revision {kept}. {}{warnings}", loss(kept)))
}

/// Promotes a cluster that has its own data. Returns the last revision that its successor has too.
async fn take_back(host: &impl Host, following: &Following, urls: &[String]) -> Result<i64, Error> {
    if following.is_primary() {
        commit(host, Step::Fence(0)).await?;
    }
    commit(host, failover(host, Some(following.session))).await?;
    if !urls.is_empty() {
        rival_list::name(host, urls).await?;
    }
    Ok(host.state().following().promoted_at())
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

/// Fails unless the source may be taken for lost. Returns a generation that the promotion must exceed,
/// and whether the source is a successor that has withdrawn.
async fn require_silence(
    host: &impl Host,
    candidate: &Candidate,
    is_forced: bool,
    progress: Progress<'_>,
) -> Result<(i64, bool), Error> {
    let (urls, cluster) = (&candidate.own.source_urls, candidate.own.following.counterpart());
    let found = presence_at_any(host, candidate, (urls, cluster)).await;
    let is_withdrawn = found == Presence::Withdrawn;
    let permit = candidate
        .decide(found, is_forced, host.contact().source_revision)
        .map_err(Error::Obstacle)?;
    if permit.needs_peers {
        require_silence_at_peers(host, progress).await?;
    }
    Ok((permit.generation, is_withdrawn))
}

/// Returns the presence of a cluster. For the source, that includes the primary that it may follow.
async fn presence_at_any(
    host: &impl Host,
    candidate: &Candidate,
    (urls, cluster): (&[String], u64),
) -> Presence {
    let found = join_few(urls.iter().map(|url| presence(host, candidate, (url, cluster))));
    found.await.into_iter().max().unwrap_or(Presence::Silent)
}

async fn presence_of_standby(
    host: &impl Host,
    candidate: &Candidate,
    status: StatusResponse,
) -> Presence {
    let (primary, urls) = (status.source_cluster_id, &status.source_urls);
    match () {
        () if primary == host.cluster_id() => Presence::Yields,
        () if status.obstacles.is_empty() => Presence::Follows(urls.join(",")),
        () if status.cluster_id != candidate.own.following.counterpart() => {
            Presence::Fenced(status.generation)
        }
        // A standby that is stopped or broken does not show whether its own source is lost.
        () => match Box::pin(presence_at_any(host, candidate, (urls, primary))).await {
            Presence::Serves(_) | Presence::Follows(_) => Presence::Follows(urls.join(",")),
            Presence::Silent => Presence::Yields,
            found => found,
        },
    }
}

async fn presence(
    host: &impl Host,
    candidate: &Candidate,
    (url, cluster): (&str, u64),
) -> Presence {
    let found = async {
        let source = Source::at(host, url).await?;
        source.require_id(cluster)?;
        if source.is_standby {
            return Ok(presence_of_standby(host, candidate, source.follow_status().await?).await);
        }
        let revision = source.revision().await?;
        Ok(match source.kind {
            Kind::RaftKv => candidate.presence(&source.follow_status().await?, revision),
            _ if source.followers_fences().await?.is_empty() => Presence::Serves(revision),
            _ => Presence::Fenced(candidate.raised(revision)),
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

/// Describes the age of a standby's copy, if this member has reached the source.
fn describe_age(host: &impl Host, following: &Following) -> String {
    let contact = host.contact();
    if contact.source_revision == 0 || !following.follows() {
        return String::new();
    }
    format!(", which was current {} s ago", contact.lag.as_secs())
}

/// Names the revisions that a detached copy has made after the `common` one, and the way to undo them.
fn describe_own_writes(common: i64, kept: i64) -> String {
    if kept <= common {
        return String::new();
    }
    let first = common + 1;
    format!(
        "\nWarning: this cluster is a detached copy. Revisions {first} to {kept} are its own writes, such \
         as a test's. The promotion keeps them, and compacts the history from before them. To undo \
         them first:\n  \
         raft-kv get '' --prefix --keys-only --min-create-rev={first}   # delete these keys\n  \
         raft-kv undelete '' --at={common} --overwrite\n\
         Also undo its changes of users, roles, quotas and leases, which have no revisions. Run \
         these commands only once; this warning stays, because they are writes too."
    )
}

fn describe_loss(kept: i64, skip: i64, is_withdrawn: bool) -> String {
    let jump = format!(
        "The revision rises by {skip} or more and the history is compacted, so watchers list again."
    );
    if is_withdrawn {
        return format!("The successor has withdrawn, and keeps its own writes. {jump}");
    }
    format!(
        "All writes that the source accepted after revision {kept} are lost, and so are its last changes \
         of leases and users. {jump} The source is not fenced until this cluster reaches it: keep it stopped."
    )
}

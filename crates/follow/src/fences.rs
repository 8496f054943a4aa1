//! The leader's care for promotions that nobody completes, and for the fences at the source.

use crate::error::Error;
use crate::host::{Connection, Host, Member, commit, current, report};
use crate::promotion::CUTOVER_TIMEOUT;
use crate::source::{IS_STANDBY, Kind, Source};
use proto::follow::State;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use wire::checkpoint::following::Phase;
use wire::log::follow_change::Step;
use wire::log::follow_report::Finding;

/// The time between two looks at the source's fences. One that timed out may arrive at any time.
const FENCE_PAUSE: Duration = Duration::from_secs(1);
/// The time between two attempts to reach a source that was promoted from, and may be gone for ever.
const GONE_PAUSE: Duration = Duration::from_secs(5);

pub(crate) async fn tend(host: &impl Host) -> Infallible {
    tokio::select! {
        biased;
        never = finish_promotions(host) => never,
        never = watch_source(host) => never,
    }
}

/// Gives up a promotion that takes too long, and completes one without the source.
async fn finish_promotions(member: &impl Member) -> Infallible {
    loop {
        let is_open = |phase| matches!(phase, Phase::Promoting | Phase::TakingOver);
        let cluster = member.until(|state| is_open(state.following().phase())).await.cluster;
        let step = match cluster.following.standing_attempt() {
            None => Step::TakeOver(true),
            Some(attempt) => {
                let ended = member.until(|it| {
                    it.following().phase() != Phase::Promoting
                        || it.following().standing_attempt() != Some(attempt)
                });
                if timeout(CUTOVER_TIMEOUT, ended).await.is_ok() {
                    continue;
                }
                warn!("the promotion takes too long; undoing it");
                Step::Abort(attempt)
            }
        };
        if commit(member, step).await.is_err() {
            sleep(FENCE_PAUSE / 10).await;
        }
    }
}

async fn watch_source(host: &impl Host) -> Infallible {
    let mut connections = 0;
    loop {
        host.until(|state| is_watched(state.following())).await;
        connections += 1;
        let cluster = host.state().cluster;
        let is_replaced = match Source::any(host, connections).await {
            Ok(source) => {
                // A failure is reported by the session, or means that the source was stopped.
                while look_at(host, &source).await == Ok(true) {
                    sleep(FENCE_PAUSE).await;
                }
                false
            }
            Err(error) => error.to_string().contains(IS_STANDBY),
        };
        let following = &cluster.following;
        if is_replaced && following.is_primary() && !following.obstacle.is_empty() {
            let _ = report(host, following.session, Finding::Obstacle(String::new())).await;
        }
        let is_primary = host.state().following().is_primary();
        sleep(if is_primary { GONE_PAUSE } else { FENCE_PAUSE }).await;
    }
}

fn is_watched(following: &replica::Following) -> bool {
    following.follows() && following.attempts > 0 || following.is_primary() && following.source != 0
}

/// Returns false if there is nothing to look for at this source.
async fn look_at(member: &impl Member, source: &Source<impl Connection>) -> Result<bool, Error> {
    let before = member.state().cluster;
    if !is_watched(&before.following) || source.cluster != before.following.source {
        return Ok(false);
    }
    if !before.following.is_primary() {
        return lift_given_up(member, source).await.map(|()| true);
    }
    let is_open = match source.kind {
        Kind::RaftKv => {
            matches!(source.follow_status().await?.state(), State::Primary | State::Promoted)
        }
        Kind::Etcd | Kind::OldRaftKv => source.fences().await?.is_empty(),
    };
    let revision = if is_open || source.kind == Kind::Etcd { source.revision().await? } else { 0 };
    if !is_open && (revision <= before.following.promoted_at || before.following.was_source_lost) {
        return Ok(true);
    }
    // This cluster may have been fenced meanwhile, so that the source could take over again.
    let cluster = current(member).await?.cluster;
    let following = &cluster.following;
    if !following.is_primary() || following.session != before.following.session {
        return Ok(true);
    }
    if let Some(attempt) = following.standing_attempt().filter(|_| is_open) {
        warn!("the old source's fence was lifted; raising it again");
        source.fence(attempt, false).await?;
    }
    if following.obstacle.is_empty()
        && (revision > following.promoted_at || following.was_source_lost)
    {
        let text = format!(
            "the old source was found accepting writes that this cluster lacks, after revision {}. \
             Move its clients here. Then make it a standby, or stop it and remove --follow",
            following.promoted_at
        );
        warn!("{text}");
        report(member, following.session, Finding::Obstacle(text)).await?;
    }
    Ok(true)
}

/// Lifts the fences of all attempts that were given up.
pub(crate) async fn lift_given_up(
    member: &impl Member,
    source: &Source<impl Connection>,
) -> Result<(), Error> {
    for id in source.fences().await? {
        if member.state().following().has_given_up(id) {
            source.fence(id, true).await?;
            info!("lifted the fence of a promotion that was undone");
        }
    }
    Ok(())
}

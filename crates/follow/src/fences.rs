//! The leader's care for promotions that nobody completes, and for the fences that they have left.

use crate::error::Error;
use crate::host::{Connection, Host};
use crate::source::Source;
use crate::state::{Member, State, commit};
use replica::Stage;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};
use wire::log::follow_change::Step;

/// The time after which a cutover is undone.
pub(crate) const CUTOVER_TIMEOUT: Duration = Duration::from_secs(3);
/// The time between two looks at the source's fences. One that timed out may arrive at any time.
pub(crate) const FENCE_PAUSE: Duration = Duration::from_secs(1);
/// The pause after a denied login, each of which costs the other cluster a password check.
pub(crate) const DENIED_PAUSE: Duration = Duration::from_secs(5);

pub(crate) async fn tend(host: &impl Host) -> Infallible {
    tokio::select! {
        biased;
        never = finish_promotions(host) => never,
        never = lift_late_fences(host) => never,
    }
}

/// Gives up a promotion that takes too long, and completes one without the source.
async fn finish_promotions(member: &impl Member) -> Infallible {
    loop {
        let is_open = |stage: Stage| stage != Stage::Following;
        let cluster = member.until(|it| it.following().stage().is_some_and(is_open)).await.cluster;
        let step = match cluster.following.standing_attempt() {
            None => crate::state::failover(member, None),
            Some(attempt) => {
                let ended = member.until(|it| {
                    it.following().stage() != Some(Stage::Promoting)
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

async fn lift_late_fences(host: &impl Host) -> Infallible {
    let is_due = |state: &State| {
        let following = state.following();
        following.follows() && following.attempts > 0 && !following.is_stopped
    };
    let mut connections = 0;
    loop {
        host.until(is_due).await;
        connections += 1;
        // The session reports a failure.
        if let Ok(source) = Source::any(host, connections).await {
            while is_due(&host.state())
                && source.cluster == host.state().following().source
                && lift_given_up(host, &source).await.is_ok()
            {
                sleep(FENCE_PAUSE).await;
            }
        }
        sleep(FENCE_PAUSE).await;
    }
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

//! The operations that an operator asks of any member, and the steps that they share.

use crate::attaching::{restart, set_relay, start, stop};
use crate::error::Error;
use crate::host::{Connection, Host, Member, Progress, State, current};
use crate::promotion::promote;
use crate::source::Source;
use crate::takeover::take_over;
use crate::verification::verify;
use proto::follow::{Operation, RunRequestV2};
use std::time::Duration;
use tokio::time::timeout;
use wire::checkpoint::following::Phase;

/// Runs an operation, and describes its result. If the future is dropped during a cutover, the leader
/// undoes that.
///
/// # Errors
/// The text says whether anything has changed.
pub async fn operate(
    host: &impl Host,
    request: &RunRequestV2,
    progress: Progress<'_>,
) -> Result<String, Error> {
    match Operation::try_from(request.operation) {
        Ok(Operation::Verify) => verify(host, progress).await,
        Ok(Operation::Promote) => promote(host, request, progress).await,
        Ok(Operation::PromoteWithoutSource) => take_over(host, request, progress).await,
        Ok(Operation::Restart) => restart(host, request).await,
        Ok(Operation::Resume | Operation::Start) => start(host, request, progress).await,
        Ok(Operation::Stop) => stop(host, request).await,
        Ok(Operation::RelayOn) => set_relay(host, true).await,
        Ok(Operation::RelayOff) => set_relay(host, false).await,
        _ => Err(Error::obstacle("this release lacks that operation")),
    }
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
        Phase::Fenced => "this cluster is fenced; see `raft-kv follow status`",
        _ if following.is_stopped => "following is stopped; run `raft-kv follow start`",
        Phase::Promoting | Phase::TakingOver => "a promotion is in progress",
        Phase::Following if following.is_copying() => {
            "the source is still being copied; see `raft-kv follow status`"
        }
        Phase::Following => {
            let source = Source::any(host, 0).await?;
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

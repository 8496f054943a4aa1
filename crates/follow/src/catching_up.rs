//! Waits for the source's revision, for the commands that compare this cluster with it.

use crate::error::Error;
use crate::host::{Connection, Host};
use crate::source::Source;
use crate::state::{Member, State};
use std::time::Duration;
use tokio::time::timeout;

/// Connects to the source, which must have the revisions of a state from before the call.
pub(crate) async fn connect<H: Host>(
    host: &H,
    state: State,
) -> Result<Source<H::Connection>, Error> {
    let own = state.store.revision().0;
    drop(state);
    let source = Source::any(host, 0).await?;
    // A comparison ends with the snapshot, so it accepts a source that has lost its last writes.
    source.revision_from(own).await.map(|_| source)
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
        |state: &State| state.has_reached(revision) || state.following().difference().is_some();
    let state = timeout(limit, member.until(is_decided)).await.map_err(|_| {
        let obstacle = member.state().following().obstacle.clone();
        Error::Obstacle(format!(
            "this cluster is more than {} ms behind its source; {}",
            limit.as_millis(),
            obstacle.as_deref().unwrap_or("see `raft-kv follow status`")
        ))
    })?;
    let difference = state.following().difference().map(str::to_owned);
    difference.map_or(Ok(state), |it| Err(Error::Difference(it)))
}

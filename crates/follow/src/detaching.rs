//! The commands that make a cluster independent: `follow detach` and `follow withdraw`.

use crate::claims::comes_after;
use crate::error::Error;
use crate::host::{Connection, Host, Kind};
use crate::source::Source;
use crate::state::{State, commit};
use proto::follow::StatusResponse;
use wire::log::follow_change::Step;

const WAY_BACK: &str =
    "Here, `raft-kv follow restart` discards the data, and makes this cluster a standby again.";
const IS_MISSED: &str = "A Raft-KV source reports a silent standby until this cluster follows again, or \
    you run `raft-kv follow stop URLS` there.";
const MAY_BE_FENCED: &str = "\nWarning: the source is below feature level 20, so it fences this copy \
    while it watches these URLs. Upgrade it, or run `raft-kv follow stop` there.";

/// Makes a standby accept writes, while its source stays primary.
pub(crate) async fn detach(
    host: &impl Host,
    state: State,
    is_dry_run: bool,
) -> Result<String, Error> {
    let (cluster, source) = (host.cluster_id(), state.following().source);
    let (revision, is_stopped) = (state.store.revision().0, state.following().is_stopped);
    drop(state);
    let connected = if is_stopped { None } else { Source::any(host, 0).await.ok() };
    let warning = match &connected {
        Some(source) if may_fence(source, cluster).await => MAY_BE_FENCED,
        _ => "",
    };
    if is_dry_run {
        return Ok(format!(
            "Cluster {cluster:x} would keep revision {revision}, accept writes, and copy no more from \
             cluster {source:x}, which would stay primary without this standby. Nothing was changed.{warning}"
        ));
    }
    commit(host, Step::Detach(true)).await?;
    let revision = host.state().following().detached_at();
    Ok(format!(
        "Detached at revision {revision}. This cluster accepts writes, and cluster {source:x} stays \
         primary.\n{IS_MISSED}\n{WAY_BACK}{warning}"
    ))
}

/// Returns whether the source has replaced this cluster once, and cannot recognize a detached copy.
async fn may_fence(source: &Source<impl Connection>, own: u64) -> bool {
    let has_replaced = |status: StatusResponse| comes_after(&status, |id| id == own);
    source.kind == Kind::RaftKv
        && source.ancestry.id() == 0
        && source.follow_status().await.is_ok_and(has_replaced)
}

/// Gives up the claims of a promoted cluster.
pub(crate) async fn withdraw(
    host: &impl Host,
    state: State,
    is_dry_run: bool,
) -> Result<String, Error> {
    let (cluster, session) = (host.cluster_id(), state.following().session);
    drop(state);
    if is_dry_run {
        return Ok(format!(
            "Cluster {cluster:x} would no longer fence the clusters that it has replaced, so they would \
             accept writes beside it. Nothing was changed."
        ));
    }
    commit(host, Step::Withdraw(session)).await?;
    Ok(format!(
        "Withdrawn. This cluster fences no other, and none steps down for it. One that is fenced \
         already stays so, until you run `raft-kv follow unfence` there.\n{WAY_BACK}"
    ))
}

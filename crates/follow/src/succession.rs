//! Keeps one primary among two clusters that reach each other.
//!
//! A promoted cluster watches its [rivals]. Of two, the one with the lower generation is fenced, and records
//! the other as its successor. After a planned promotion it then follows that successor. Every member
//! does this work, because the leader may be the one that lacks the link.

use crate::dialling::is_standby;
use crate::error::Error;
use crate::fences::FENCE_PAUSE;
use crate::host::{Connection, Host, Member, State, commit, current, report};
use crate::promotion::first_attempt;
use crate::rivals;
use crate::source::{Kind, Source};
use crate::status::needs_source;
use proto::follow::{self as pb, FenceRequestV2, StatusResponse};
use replica::{Following, implied_generation};
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::timeout;
use tonic::Status;
use tracing::{info, warn};
use wire::checkpoint::{Rival, Successor};
use wire::log::follow_change::Step;
use wire::log::follow_report::Finding;
use wire::log::{Attach, Start, StepDown};

/// The pause after a denied login, each of which costs the other cluster a password check.
pub(crate) const DENIED_PAUSE: Duration = Duration::from_secs(5);

/// Returns the generation in a status. Release 0.2.0 reports only its last promotion.
pub(crate) fn generation_of(status: &StatusResponse) -> i64 {
    implied_generation(status.promoted_revision, status.was_source_lost).max(status.generation)
}

/// Returns whether a status is that of a cluster which accepts writes.
pub(crate) fn is_open(status: &StatusResponse) -> bool {
    [pb::State::Primary, pb::State::Promoted].map(i32::from).contains(&status.state)
}

/// Returns whether the cluster with this status is newer than this one. Both come to the same result.
fn is_newer(status: &StatusResponse, host: &impl Host, own: &Following) -> bool {
    // Of equal generations, a restored cluster is a copy of the promoted one's past.
    (generation_of(status), status.promoted_revision > 0, status.cluster_id)
        > (own.generation(), own.promoted_at > 0, host.cluster_id())
}

/// Returns the id with which a promoted cluster fences its rivals.
fn fence_id(following: &Following) -> u64 {
    following.standing_attempt().unwrap_or(following.next_attempt()).max(1)
}

/// Fences the older of this cluster and a rival. Returns an obstacle that lasts until the next look.
pub(crate) async fn look_at(
    host: &impl Host,
    source: &Source<impl Connection>,
    rival: &Rival,
    session: u64,
) -> Result<Option<String>, Error> {
    let before = &host.state().cluster.following;
    let (is_old_source, mut third_primary) = (rivals::is_old_source(before, rival), None);
    let revision = if source.kind == Kind::RaftKv {
        let status = source.follow_status().await?;
        let has_yielded = is_standby(&status) || status.successor_cluster_id == host.cluster_id();
        if rival.cluster == 0 && has_yielded {
            // From now on its generation counts, because it may be promoted again.
            let known = Rival { cluster: source.cluster, ..rival.clone() };
            rivals::remember(host, known, session).await;
        }
        if rival.cluster == 0 && is_open(&status) && status.revision <= 1 {
            rivals::remember(host, Rival { cluster: rivals::GONE, ..rival.clone() }, session).await;
            return Ok(None);
        }
        third_primary = rivals::trace_primary(host, rival, &status, session).await;
        // A standby's own writes are gone.
        if is_standby(&status) && is_old_source && !before.obstacle.is_empty() {
            report(host, session, Finding::Obstacle(String::new())).await?;
        }
        if is_standby(&status) || !settle(host, source, (rival, &status), session).await? {
            return Ok(third_primary);
        }
        status.revision
    } else {
        if source.fences().await?.is_empty() {
            let id = fence_id(&still_primary(host, session).await?);
            warn!("the old source accepts writes; fencing it");
            source.fence(id, false).await?;
        }
        source.revision().await?
    };
    let (common, stop) = (rival.common_revision, rivals::stop_command(before, rival));
    let recovery = format!(
        "Move its clients here. Then run `raft-kv follow restart` there, or stop or wipe it and run \
         {stop} here"
    );
    // Only the old source's obstacle is replicated, so that it outlasts the link.
    if !is_old_source && revision > common {
        return Ok(third_primary.or(Some(format!(
            "cluster {:x} is fenced, and may have writes that this cluster lacks. {recovery}",
            source.cluster
        ))));
    }
    if revision > common && before.obstacle.is_empty() {
        let text = format!(
            "the old source has writes that this cluster lacks, after revision {common}, and is \
             fenced. {recovery}"
        );
        warn!("{text}");
        report(host, session, Finding::Obstacle(text)).await?;
    }
    Ok(third_primary)
}

/// Returns the current state, unless this cluster has been fenced so that the other can take over.
async fn still_primary(member: &impl Member, session: u64) -> Result<Following, Error> {
    let following = current(member).await?.following().clone();
    let is_same = following.is_primary() && following.session == session;
    is_same.then_some(following).ok_or(Error::Superseded)
}

/// Makes the older of two Raft-KV clusters record the newer. Returns whether this is the newer one.
async fn settle(
    host: &impl Host,
    source: &Source<impl Connection>,
    (rival, status): (&Rival, &StatusResponse),
    session: u64,
) -> Result<bool, Error> {
    let own = host.state().following().clone();
    let has_own_fence = status.fences.contains(&fence_id(&own));
    let is_settled = match status.successor_cluster_id {
        0 => has_own_fence && status.session == 0,
        id => id == host.cluster_id() && status.generation >= own.generation(),
    };
    if is_settled {
        return Ok(true);
    }
    // The status of a member without a quorum may be outdated.
    source.revision().await?;
    let own = still_primary(host, session).await?;
    let is_superseded_by_other =
        status.successor_cluster_id != 0 && status.generation >= own.generation();
    if is_superseded_by_other {
        return Ok(true);
    }
    let is_from_here = status.source_cluster_id == host.cluster_id();
    // An operator has named it as older, which a restored cluster's generation may not show.
    let is_named = rival.cluster == 0 && !rivals::is_watched_by(host, status);
    let is_old_source = rivals::is_old_source(&own, rival);
    if !has_own_fence && !is_named && is_newer(status, host, &own) {
        let successor = Successor {
            cluster: status.cluster_id,
            generation: generation_of(status),
            common_revision: if is_from_here { status.promoted_revision } else { 0 },
            is_planned: false,
        };
        let step = StepDown {
            session,
            fence: status.cluster_id,
            successor: Some(successor),
            urls: if is_old_source { Vec::new() } else { rival.urls.clone() },
        };
        return step_down(host, step).await.map(|()| false);
    }
    if is_open(status) {
        let cluster = status.cluster_id;
        warn!(cluster = format_args!("{cluster:x}"), "an older cluster accepts writes; fencing it");
    }
    let mut successor = pb::Successor::default();
    let outranked = if is_named { generation_of(status) } else { 0 };
    (successor.cluster_id, successor.generation) =
        (host.cluster_id(), own.generation().max(outranked));
    (successor.promoted_revision, successor.was_source_lost) =
        (rival.common_revision, own.was_source_lost || !is_old_source);
    (successor.client_urls, successor.session) = (host.state().client_urls(), status.session);
    let mut request = FenceRequestV2::default();
    (request.id, request.successor) = (fence_id(&own), Some(successor));
    source.request_fence(request).await.map(|()| true)
}

async fn step_down(member: &impl Member, step: StepDown) -> Result<(), Error> {
    let successor = step.successor.unwrap_or_default().cluster;
    let can_record = member.state().can_switch_over();
    commit(member, if can_record { Step::StepDown(step) } else { Step::Fence(step.fence) }).await?;
    warn!(
        successor = format_args!("{successor:x}"),
        "a newer cluster accepts writes, so this one is fenced; see `raft-kv follow status`"
    );
    Ok(())
}

/// Follows the successor of a planned promotion, and relays this cluster's clients to it.
pub(crate) async fn follow_successor(host: &impl Host) -> Infallible {
    let is_due =
        |state: &State| state.following().should_follow_successor(state.store.revision().0);
    let mut connections = 0;
    loop {
        let state = host.until(is_due).await;
        let (following, revision) = (state.following().clone(), state.store.revision().0);
        drop(state);
        connections += 1;
        let error = match attach(host, &following, revision, connections).await {
            Ok(()) => continue,
            Err(error) => error,
        };
        // The members' failures may differ, so the first one stays.
        if error != Error::Superseded && host.state().following().obstacle.is_empty() {
            let text = format!("this cluster cannot follow its successor: {error}");
            let _ = report(host, following.session, Finding::Obstacle(text)).await;
        }
        let pause = if error.is_denial() { DENIED_PAUSE } else { FENCE_PAUSE };
        let _ = timeout(pause, host.until(|state| !is_due(state))).await;
    }
}

async fn attach(host: &impl Host, own: &Following, revision: i64, first: u64) -> Result<(), Error> {
    let source = Source::any(host, first).await?;
    let (status, successor) = (source.follow_status().await?, own.successor.unwrap_or_default());
    // The promotion has compared the data, which holds only for the cluster that it has made primary.
    if (status.generation, status.promoted_revision) != (successor.generation, revision) {
        return Err(Error::obstacle("it was restored or promoted again"));
    }
    let attach = Attach { source: source.cluster, revision, first_attempt: first_attempt(host)? };
    let start = Start {
        session: own.session,
        attach: Some(attach),
        relays: host.settings().can_relay,
        generation: status.generation,
        ..Start::default()
    };
    commit(host, Step::Start(start)).await?;
    info!(source = format_args!("{:x}", source.cluster), "following this cluster's successor");
    Ok(())
}

/// Serves the RPC `Fence`. `is_follower` is false for an operator's call.
///
/// # Errors
/// When the cluster has no quorum, or its state forbids the change.
pub async fn serve_fence(
    host: &impl Host,
    request: FenceRequestV2,
    is_follower: bool,
) -> Result<(), Status> {
    let refused = |text: &str| Err(Status::failed_precondition(format!("raft-kv: {text}")));
    const FOLLOWS: &str = "this cluster follows another, so it cannot be fenced";
    host.catch_up().await?;
    let (state, FenceRequestV2 { id, lifts, successor, .. }) = (host.state(), request);
    let step = match successor.filter(|it| it.session != 0 && state.can_switch_over()) {
        _ if lifts && !is_follower && state.following().successor.is_some() => {
            return refused(
                "another cluster has taken this one's place; if it is lost, run `raft-kv follow \
                 promote --source-lost`",
            );
        }
        _ if lifts => Step::Unfence(id),
        _ if needs_source(host, &state) => return refused(FOLLOWS),
        None => Step::Fence(id),
        Some(it) => Step::StepDown(StepDown {
            session: it.session - 1,
            fence: id,
            successor: Some(Successor {
                cluster: it.cluster_id,
                generation: it.generation,
                common_revision: it.promoted_revision,
                is_planned: !it.was_source_lost,
            }),
            urls: it.client_urls,
        }),
    };
    drop(state);
    let is_plain_fence = matches!(step, Step::Fence(_));
    match crate::host::propose(host, step).await? {
        true => info!(id, lifted = lifts, "a fence of this cluster has changed"),
        false if !is_plain_fence => {}
        false if needs_source(host, &host.state()) => return refused(FOLLOWS),
        false => return refused("this cluster is being promoted, or has too many fences"),
    }
    Ok(())
}

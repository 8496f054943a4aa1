//! The commands that choose the source, stop following, and turn relaying on or off.

use crate::comparison::compare;
use crate::copy::require_copyable;
use crate::download::Download;
use crate::error::Error;
use crate::host::{Connection, Host, Progress, State, commit, current, report, urls};
use crate::positions::Reading;
use crate::promotion::first_attempt;
use crate::rivals;
use crate::source::{Kind, Source};
use crate::status::{CANNOT_RELAY, STEP_WHEN_BROKEN, wants_relay};
use crate::succession::generation_of;
use crate::verification::verify_with;
use proto::follow::{Operation, RunRequestV2};
use wire::checkpoint::following::Phase;
use wire::log::follow_change::Step;
use wire::log::follow_report::Finding;
use wire::log::{Attach, Start};

const ACCEPTS_WRITES: &str = "this cluster accepts writes; run `raft-kv follow fence` first";
const IS_PROMOTING: &str = "a promotion is in progress; retry in a few seconds";
const DOES_NOT_FOLLOW: &str = "this cluster does not follow another";

/// Follows the cluster at the request's URLs or the known ones, if that has all of this cluster's data.
pub(crate) async fn start(
    host: &impl Host,
    request: &RunRequestV2,
    progress: Progress<'_>,
) -> Result<String, Error> {
    let state = current(host).await?;
    let (following, revision) = (state.following(), state.store.revision().0);
    let is_unused = following.is_unused(&state.store, &state.cluster.auth);
    match following.phase() {
        Phase::Primary if !is_unused => return Err(Error::obstacle(ACCEPTS_WRITES)),
        Phase::Promoting | Phase::TakingOver => return Err(Error::obstacle(IS_PROMOTING)),
        Phase::Primary | Phase::Following | Phase::Fenced => {}
    }
    let source = match find(host, &state, request).await {
        // The flags are newer if the members were restarted with another source.
        Err(error) if request.urls.is_empty() && !following.urls.is_empty() => {
            Source::first_of(host, host.urls(), 0, &|it| it.require(0)).await.map_err(|_| error)?
        }
        found => found?,
    };
    let follows = format!("Following cluster {:x}.", source.cluster);
    let mut step = step(host, &state, &source, request).await?;
    if following.follows() && following.source == source.cluster && following.difference.is_empty()
    {
        step.attach = None;
        if !step.urls.is_empty() {
            refuse_clone(host, &state, &source).await?;
        }
        if following.is_stopped {
            end_stop(host, &state, &source, step, progress).await?;
        } else if !step.urls.is_empty() {
            commit(host, Step::Start(step)).await?;
        }
        if request.operation() != Operation::Resume || following.is_copying() {
            return Ok(follows);
        }
        drop(state);
        let (revision, _) = verify_with(host, &source, progress).await?;
        return Ok(format!("The data is equal up to revision {revision}. {follows}"));
    }
    let is_empty =
        (revision, state.store.lease_count(), state.cluster.auth.revision()) == (1, 0, 1);
    if is_unused {
        step.attach = step.attach.map(|it| Attach { revision: 0, ..it });
    } else if is_empty && state.can_switch_over() {
        step.discards = true;
    } else {
        require_contained(host, &state, &source, progress).await?;
    }
    let plain = step.attach.filter(|_| step.urls.is_empty() && !state.can_switch_over());
    commit(host, plain.map_or(Step::Start(step), Step::Attach)).await?;
    Ok(if is_unused {
        follows
    } else {
        format!("The data is equal up to revision {revision}. {follows}")
    })
}

/// Fails if the named cluster was restored, while its original is still at the known URLs. A trial
/// restore can have the same id and the same data, but a promotion must fence the original.
async fn refuse_clone<H: Host>(
    host: &H,
    state: &State,
    named: &Source<H::Connection>,
) -> Result<(), Error> {
    let (known, id) = (urls(host), named.cluster);
    if is_restored(named, state).await?
        && let Ok(original) = Source::first_of(host, &known, 0, &|it| it.require(id)).await
        && !is_restored(&original, state).await?
    {
        return Err(Error::Obstacle(format!(
            "the source still responds at {}, and these URLs lead to another cluster with its id, \
             such as a trial restore. Nothing was changed. To replace the source, stop it first",
            known.join(",")
        )));
    }
    Ok(())
}

async fn is_restored(source: &Source<impl Connection>, state: &State) -> Result<bool, Error> {
    Ok(source.revision().await? < state.store.revision().0
        || Reading::take(source).await?.shows_restore(state))
}

/// Commits the step that starts a stopped standby, and fails if that differs from its source by now.
async fn end_stop<H: Host>(
    host: &H,
    state: &State,
    source: &Source<H::Connection>,
    step: Start,
    progress: Progress<'_>,
) -> Result<(), Error> {
    let checked = require_copyable(host, state, source, progress).await;
    // The check may take minutes, and this step applies in any session.
    if current(host).await?.following().session != step.session {
        return Err(Error::Superseded);
    }
    let Err(Error::Difference(text)) = checked else {
        checked?;
        return commit(host, Step::Start(step)).await;
    };
    // Only a broken standby may be promoted beside a source that responds.
    report(host, step.session, Finding::Difference(text.clone())).await?;
    commit(host, Step::Start(step)).await?;
    Err(Error::Difference(format!("{text}. To continue, {STEP_WHEN_BROKEN}")))
}

/// Discards this cluster's keys, and copies the cluster at the request's URLs or the known ones.
pub(crate) async fn restart(host: &impl Host, request: &RunRequestV2) -> Result<String, Error> {
    let state = current(host).await?;
    match state.following().phase() {
        Phase::Primary => return Err(Error::obstacle(ACCEPTS_WRITES)),
        Phase::Promoting | Phase::TakingOver => return Err(Error::obstacle(IS_PROMOTING)),
        Phase::Following | Phase::Fenced => {}
    }
    let source = find(host, &state, request).await?;
    let is_given_up = |id: &u64| state.following().has_given_up(*id);
    if !source.followers_fences().await?.iter().all(is_given_up) {
        return Err(Error::Obstacle(format!(
            "cluster {:x} is fenced, so its data may be older than this cluster's; name the primary's \
             URLs, or lift that fence first",
            source.cluster
        )));
    }
    let own = format!("{} keys of revision {}", state.store.keys(), state.store.revision().0);
    let theirs = format!("cluster {:x} at revision {}", source.cluster, source.revision().await?);
    if request.is_dry_run {
        return Ok(format!(
            "This would discard the {own}, and copy {theirs}. Nothing was changed."
        ));
    }
    let step = Start { discards: true, ..step(host, &state, &source, request).await? };
    commit(host, Step::Start(step)).await?;
    Ok(format!("Discarded the {own}. Copying {theirs}."))
}

/// Connects to the cluster that a command names. Without URLs, those of the last command or switchover
/// take precedence, because the flags may still name an earlier source.
async fn find<H: Host>(
    host: &H,
    state: &State,
    request: &RunRequestV2,
) -> Result<Source<H::Connection>, Error> {
    require_trusted(host, &request.urls)?;
    let lists = [&request.urls[..], &state.following().urls, host.urls()];
    let urls = lists.into_iter().find(|it| !it.is_empty()).unwrap_or_default();
    Source::first_of(host, urls, 0, &|source| source.require(0)).await
}

/// Fails unless this member may log in at the URLs that a command names.
pub(crate) fn require_trusted(host: &impl Host, urls: &[String]) -> Result<(), Error> {
    let is_new = |url: &String| !host.urls().contains(url);
    if !host.settings().may_log_in_anywhere && urls.iter().any(is_new) {
        return Err(Error::obstacle(
            "this cluster has no users, so any client could direct the password of --follow-user to \
             its own server; set --follow-cacert, or put the URLs into --follow",
        ));
    }
    Ok(())
}

/// Returns the step that follows a source from this cluster's revision on.
async fn step(
    host: &impl Host,
    state: &State,
    source: &Source<impl Connection>,
    request: &RunRequestV2,
) -> Result<Start, Error> {
    let generation = match source.kind {
        Kind::RaftKv => generation_of(&source.follow_status().await?),
        Kind::Etcd | Kind::OldRaftKv => 0,
    };
    let (revision, first_attempt) = (state.store.revision().0, first_attempt(host)?);
    Ok(Start {
        session: state.following().session,
        urls: request.urls.clone(),
        attach: Some(Attach { source: source.cluster, revision, first_attempt }),
        generation,
        ..Start::default()
    })
}

/// Fails unless the source has all of this cluster's keys and history.
async fn require_contained<H: Host>(
    host: &H,
    state: &State,
    source: &Source<H::Connection>,
    progress: Progress<'_>,
) -> Result<(), Error> {
    const ACTION: &str =
        "`raft-kv follow restart` discards this cluster's data, and copies the source";
    let (revision, theirs) = (state.store.revision().0, source.revision().await?);
    if theirs < revision {
        return Err(Error::Difference(format!(
            "the source is at revision {theirs}, before this cluster's {revision}. {ACTION}"
        )));
    }
    let mut snapshot = Download::begin(source).await?.finish(host, progress).await?;
    let has_gap = match compare(&mut snapshot, state, progress).await {
        Err(Error::Difference(text)) => return Err(Error::Difference(format!("{text}. {ACTION}"))),
        compared => compared?.kept.is_some(),
    };
    // In a gap, keys that the source never had look like keys that it has deleted. After a restore of
    // this cluster, equal revision numbers may stand for other writes.
    let was_restored = state.cluster.auth.has_new_history_since(&snapshot.auth);
    if has_gap && (was_restored || !is_successor(host, source, state).await?) {
        return Err(Error::Obstacle(format!(
            "the source has compacted past revision {revision}, so it cannot show that it has all of \
             this cluster's writes. {ACTION}"
        )));
    }
    Ok(())
}

/// Returns whether the source was promoted with all of this cluster's revisions: from this cluster,
/// or from this cluster's source.
async fn is_successor(
    host: &impl Host,
    source: &Source<impl Connection>,
    state: &State,
) -> Result<bool, Error> {
    // After a difference, equal revision numbers may stand for other writes.
    if source.kind != Kind::RaftKv || !state.following().difference.is_empty() {
        return Ok(false);
    }
    let (status, revision) = (source.follow_status().await?, state.store.revision().0);
    if status.source_cluster_id == host.cluster_id() {
        // A lower revision is that of a restore, after which this cluster may have accepted writes.
        return Ok(status.promoted_revision == revision);
    }
    Ok(status.source_cluster_id == state.following().source && status.promoted_revision >= revision)
}

/// Ends all contact with the source, or with the rivals at the request's URLs.
pub(crate) async fn stop(host: &impl Host, request: &RunRequestV2) -> Result<String, Error> {
    let state = current(host).await?;
    let following = state.following();
    let refusal = match following.phase() {
        _ if following.counterpart() == 0 && following.rivals.is_empty() => DOES_NOT_FOLLOW,
        Phase::Promoting | Phase::TakingOver => IS_PROMOTING,
        Phase::Primary => return rivals::forget(host, &request.urls).await,
        _ if !request.urls.is_empty() => "only a primary watches URLs; leave them out",
        Phase::Following if wants_relay(host, &state) => {
            "this cluster relays its clients; run `raft-kv follow relay off` first"
        }
        Phase::Following | Phase::Fenced => {
            commit(host, Step::Stop(true)).await?;
            let text = "Stopped following. The cluster keeps its data, and accepts no writes; \
                        `raft-kv follow start` continues.";
            return Ok(text.to_owned());
        }
    };
    Err(Error::obstacle(refusal))
}

/// Turns relaying on or off at all members, whatever their flags say.
pub(crate) async fn set_relay(host: &impl Host, relays: bool) -> Result<String, Error> {
    let state = current(host).await?;
    let result = match relays {
        _ if !state.following().follows() => Err(DOES_NOT_FOLLOW),
        true if state.following().is_stopped => {
            Err("following is stopped; run `raft-kv follow start`")
        }
        true if !host.settings().can_relay => Err(CANNOT_RELAY),
        true => Ok("All members relay their clients to the source."),
        false => Ok("The members serve reads from their copy, and refuse writes."),
    };
    let text = result.map_err(Error::obstacle)?;
    commit(host, Step::Relay(relays)).await.map(|()| text.to_owned())
}

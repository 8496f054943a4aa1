//! The work of the leader, which is one session with the source after another, and of every member.

use crate::copy::copy;
use crate::error::Error;
use crate::events::Events;
use crate::host::{Host, Kind, first_attempt, needs_source};
use crate::positions::Reading;
use crate::sampling::sample;
use crate::settings::{self, poll, poll_users, refresh_users};
use crate::source::Source;
use crate::spool::Spool;
use crate::state::{Progress, State, commit, current, report};
use crate::status::PAUSED;
use crate::{direct_clients, fences, rivals, succession};
use replica::AlarmKind;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use wire::log::Attach;
use wire::log::follow_change::Step;
use wire::log::follow_report::Finding;

/// The revisions by which the store may be behind before it takes a snapshot instead of events. To
/// send old events, etcd reads all that follow them again for every thousand, and holds its writers.
const EVENTS_BEHIND_MAX: i64 = 20_000;
/// The pauses after a session that has failed at once, and after many of them.
const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);
/// After a long session that has failed, a pause lasts a part of its time, up to this. It may have
/// downloaded a snapshot for nothing.
const COPY_PAUSE_MAX: Duration = Duration::from_secs(60);

/// Follows the source, and tends the fences. The caller drops the future when it no longer leads.
pub async fn lead(host: &impl Host, progress: Progress<'_>) -> Infallible {
    tokio::select! {
        biased;
        never = fences::tend(host) => never,
        never = follow(host, progress) => never,
    }
}

/// Keeps one primary among this cluster and its rivals, and takes part in the checks of
/// promotions. Every member runs it, whether it leads or not.
pub async fn guard(host: &impl Host) -> Infallible {
    tokio::select! {
        biased;
        never = rivals::watch_all(host) => never,
        never = succession::follow_successor(host) => never,
        never = direct_clients::explain(host) => never,
    }
}

/// The state that one session leaves to the next.
#[derive(Default)]
struct Attempts {
    count: u64,
    /// The session that this leader has begun last.
    session: u64,
    needs_copy: bool,
    /// The beginning of the copy that is in progress.
    copying_since: Option<Instant>,
}

fn is_due(host: &impl Host, state: &State) -> bool {
    let following = state.following();
    needs_source(host, state) && following.difference().is_none() && !following.is_stopped
}

async fn follow(host: &impl Host, progress: Progress<'_>) -> Infallible {
    if host.until(|state| is_due(host, state)).await.is_paused() {
        info!("{PAUSED}");
        host.until(|state| !state.is_paused()).await;
    }
    let (mut attempts, mut pause) = (Attempts::default(), RETRY_PAUSE_MIN);
    loop {
        let discarded_at = host.until(|state| is_due(host, state)).await.following().discarded_at;
        let has_ended =
            |it: &State| !is_due(host, it) || it.following().discarded_at != discarded_at;
        let began = Instant::now();
        let Err(error) = tokio::select! {
            biased;
            _ = host.until(has_ended) => continue,
            failed = session(host, &mut attempts, progress) => failed,
        };
        attempts.count += 1;
        attempts.needs_copy |= error == Error::HistoryLost;
        note_failure(host, attempts.session, error).await;
        let was_copying = attempts.copying_since.is_some();
        pause = match attempts.copying_since.take() {
            Some(since) => (4 * since.elapsed()).clamp(pause, COPY_PAUSE_MAX.max(pause)),
            None if began.elapsed() > RETRY_PAUSE_MAX + pause => RETRY_PAUSE_MIN,
            None => (2 * pause).min(RETRY_PAUSE_MAX),
        };
        sleep(pause).await;
        let is_full = |it: &State| it.cluster.alarms.restrict(AlarmKind::NoSpace);
        if was_copying && is_full(&host.state()) {
            info!("the source is not copied again until NOSPACE has ended");
            host.until(|it| !is_full(it) || has_ended(it)).await;
        }
    }
}

async fn note_failure(host: &impl Host, session: u64, error: Error) {
    let (cluster, text) = (host.state().cluster, error.to_string());
    let finding = match error {
        Error::Difference(difference) => Finding::Difference(difference),
        Error::Obstacle(obstacle) | Error::Source(_, obstacle)
            if Some(&obstacle) != cluster.following.obstacle.as_ref() =>
        {
            Finding::Obstacle(obstacle)
        }
        Error::HistoryLost => return info!("{text}; copying it again"),
        Error::Obstacle(_) | Error::Source(..) | Error::Superseded => return,
    };
    warn!("following has stopped: {text}");
    // The next session finds the same.
    let _ = report(host, session, finding).await;
}

async fn session<H: Host>(
    host: &H,
    attempts: &mut Attempts,
    progress: Progress<'_>,
) -> Result<Infallible, Error> {
    // Before the source's revision is read, which must not be older.
    let State { cluster, store } = current(host).await?;
    let (following, own) = (&cluster.following, store.revision().0);
    drop(store);
    attempts.session = following.session;
    let source = Source::any(host, attempts.count).await?;
    source.require(following.source)?;
    let revision = source.revision_from(own).await?;
    let reading = Reading::take(&source).await?;
    let first_attempt = first_attempt(host)?;
    let attach = Step::Attach(Attach { source: source.cluster, revision: 0, first_attempt });
    commit(host, if following.source == 0 { attach } else { Step::EndSession(following.session) })
        .await?;
    attempts.session = following.session.wrapping_add(1);
    let State { cluster, store } = host.state();
    let (session, own) = (attempts.session, store.revision().0);
    drop(store);
    // Events would continue on another timeline, and the next position would erase the sign.
    let needs_copy = attempts.needs_copy
        || reading.shows_restore(&host.state())
        || cluster.following.partial().is_some()
        || revision - own > EVENTS_BEHIND_MAX;
    // From a revision that the store has by then. At a compacted one, old releases of etcd lose events.
    let watch = source.watch(if needs_copy { revision } else { own }).await?;
    let spool = Spool::new(host);
    let copied = async {
        if needs_copy {
            info!(source = format_args!("{:x}", source.cluster), revision, "copying the source");
            attempts.copying_since = Some(Instant::now());
            copy(host, &source, session, &reading, progress).await?;
            (attempts.needs_copy, attempts.copying_since) = (false, None);
        }
        stay_current(host, &source, &spool, (session, reading), needs_copy).await
    };
    tokio::select! {
        biased;
        failed = spool.fill(watch) => failed,
        failed = copied => failed,
    }
}

/// Runs each periodic activity once, because the obstacle may be that of any of them.
async fn rehearse<H: Host>(
    host: &H,
    source: &Source<H::Connection>,
    session: u64,
) -> Result<(), Error> {
    let version = source.auth_version().await?;
    if !version.is_some_and(|it| host.state().has_users_of(it)) {
        refresh_users(host, source, session).await?;
    }
    settings::commit(host, session, settings::recent_leases(host, source, 0).await?).await?;
    settings::copy_limits(host, source).await?;
    let known = host.state().store.compacted();
    source.compacted_after(known).await.map(drop)
}

async fn stay_current<H: Host>(
    host: &H,
    source: &Source<H::Connection>,
    spool: &Spool<'_, H>,
    (session, reading): (u64, Reading),
    has_copied: bool,
) -> Result<Infallible, Error> {
    let state = host.state();
    // A restored source reuses auth revisions, and a restore of etcd may leave no trace.
    let has_etcd_users = source.kind == Kind::Etcd
        && state.cluster.auth.revision() > 1
        && !state.following().keeps_users();
    let doubts_users = !has_copied && has_etcd_users;
    let (events, revision) = (Events::new(&state.store, session), state.store.revision().0);
    drop(state);
    let recovered = async {
        // Not before the session has shown that it works, or a lasting obstacle would come and go.
        let next = source.revision().await?;
        host.until(|state| state.has_reached(next)).await;
        info!(source = format_args!("{:x}", source.cluster), revision, "following the source");
        if doubts_users {
            refresh_users(host, source, session).await?;
        }
        if host.state().following().obstacle.is_some() {
            rehearse(host, source, session).await?;
            report(host, session, Finding::Obstacle(String::new())).await?;
        }
        tokio::select! {
            biased;
            failed = reading.track(host, source, session) => failed,
            failed = sample(host, source, session) => failed,
        }
    };
    tokio::select! {
        biased;
        failed = events.apply(host, source, spool) => failed,
        failed = poll(host, source, session) => failed,
        failed = poll_users(host, source, session) => failed,
        failed = recovered => failed,
        _ = host.until(|state| state.following().session != session) => Err(Error::Superseded),
    }
}

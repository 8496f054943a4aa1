//! The thread that follows the source while this member leads, and runs operators' requests about it.

use crate::base::limits::{FOLLOW_PROGRESS_INTERVAL, FOLLOW_WINDOW_BYTES};
use crate::node::shared::Shared;
use crate::node::source::FollowHost;
use crate::node::threads::pending_requests::{self, PendingHandle};
use crate::settings::follow::FollowConfig;
use follow::{Error, Member as _, Progress};
use proto::follow::{Operation, RunRequest, RunResponse};
use std::cell::Cell;
use std::io;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tokio::sync::{oneshot, watch};
use tracing::info;

/// An operator's request, with the channels for its progress and its result.
pub struct Job {
    pub request: RunRequest,
    pub progress: watch::Sender<RunResponse>,
    pub result: oneshot::Sender<Result<String, Error>>,
}

/// Starts the thread, if the member has a source. It ends when the member stops.
///
/// # Errors
/// When the system gives no thread.
pub fn start(service: &Arc<Shared>, handle: PendingHandle) -> io::Result<()> {
    let Some(config) = service.config.follow.clone() else { return Ok(()) };
    let (service, (jobs, queued)): (_, (Sender<Job>, _)) = (Arc::clone(service), channel(1));
    let _ = service.follow_jobs.set(jobs);
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new().name("follow".to_owned()).spawn(move || {
        runtime.block_on(async {
            pending_requests::install(handle);
            tokio::select! {
                () = run(&service, &config, queued) => {}
                // After the calls in flight, which may be relayed through this thread's connection.
                _ = service.has_drained.wait() => {}
            }
        });
        runtime.shutdown_background();
    })?;
    Ok(())
}

async fn run(service: &Shared, config: &FollowConfig, mut queued: Receiver<Job>) {
    let host = FollowHost { service, config, window: FOLLOW_WINDOW_BYTES };
    let jobs = async {
        while let Some(job) = queued.recv().await {
            run_job(&host, job).await;
        }
    };
    tokio::join!(service.link.maintain(service, config), lead(&host), jobs);
}

async fn lead(host: &FollowHost<'_>) {
    let leads = || {
        let state = host.service.published.load();
        let can_follow = state.cluster.feature_level >= replica::FeatureLevel::FOLLOWING;
        state.status.leader == Some(state.status.id) && state.has_quorum && can_follow
    };
    let logged_at = Cell::new(Instant::now());
    let log = |step: &'static str, done: u64, total: u64| {
        if logged_at.get().elapsed() >= FOLLOW_PROGRESS_INTERVAL {
            logged_at.set(Instant::now());
            info!(step, done_bytes = done, total_bytes = total, "copying the source");
        }
    };
    // A replayed log shows states of the past.
    host.service.ready.wait().await;
    loop {
        host.until(|_| leads()).await;
        tokio::select! {
            _ = host.until(|_| !leads()) => {}
            never = follow::lead(host, &log) => match never {},
        }
    }
}

async fn run_job(host: &FollowHost<'_>, Job { request, progress, mut result }: Job) {
    let is_cutting_over = Cell::new(false);
    let note = |step: &'static str, done: u64, total: u64| {
        is_cutting_over.set(step == follow::CUTTING_OVER);
        progress.send_modify(|it| {
            step.clone_into(&mut it.text);
            (it.done_bytes, it.total_bytes) = (done, total);
        });
    };
    let abandoned = async {
        result.closed().await;
        if is_cutting_over.get() {
            std::future::pending::<()>().await;
        }
    };
    let outcome = tokio::select! {
        biased;
        () = abandoned => return,
        outcome = operate(host, request, &note) => outcome,
    };
    let _ = result.send(outcome);
}

async fn operate(
    host: &FollowHost<'_>,
    request: RunRequest,
    progress: Progress<'_>,
) -> Result<String, Error> {
    match request.operation() {
        Operation::Verify => follow::verify(host, progress).await,
        Operation::Promote => follow::promote(host, request.is_dry_run, progress).await,
        Operation::PromoteWithoutSource => follow::take_over(host, request.is_dry_run).await,
        Operation::Resume => follow::resume(host, progress).await,
        _ => Err(Error::Obstacle("this release lacks that operation".to_owned())),
    }
}

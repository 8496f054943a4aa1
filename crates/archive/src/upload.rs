//! A member's part in continuous backup.
//!
//! A leader runs four tasks side by side, so that none delays new writes: it uploads entries,
//! uploads bases, surveys the names in its history, and reads objects back. The archive is the only
//! lasting state. After an error, as after an election, the leader lists the end of its history and
//! continues from there. The other members check that they could do so.

mod bases;
mod entries;
pub(crate) mod member;
mod merging;
mod reporter;
mod retention;
mod scrub;
mod standby;
pub(crate) mod status;
mod survey;
mod tail;
mod uploader;

use futures_util::future::LocalBoxFuture;
use member::{Member, Schedule, leads};
use raft::Index;
use reporter::Reporter;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tracing::warn;
use uploader::Uploader;

/// The time between two checks whether the member leads.
const ROLE_POLL: Duration = Duration::from_millis(50);

/// Does the work of the member's role until `stop` completes. Dropping it is safe at any moment.
///
/// The future is boxed, so that its code is compiled in this crate, which is optimised for size.
pub fn run_backup<'a>(
    member: &'a dyn Member,
    schedule: Schedule,
    stop: LocalBoxFuture<'a, ()>,
) -> LocalBoxFuture<'a, ()> {
    Box::pin(run(member, schedule, stop))
}

async fn run(member: &dyn Member, schedule: Schedule, mut stop: LocalBoxFuture<'_, ()>) {
    let until_leading_is = async |wanted| {
        while leads(member) != wanted {
            sleep(ROLE_POLL).await;
        }
    };
    loop {
        tokio::select! {
            biased;
            _ = &mut stop => return,
            () = until_leading_is(true) => {}
            never = standby::run(member, schedule) => match never {},
        }
        let (reporter, mut uploader) = (Reporter::new(member, true), None);
        let mut is_stopped = tokio::select! {
            biased;
            _ = &mut stop => true,
            () = until_leading_is(false) => false,
            never = lead(&reporter, schedule, &mut uploader) => match never {},
        };
        // The whole cluster may be stopping, so that no successor uploads these entries.
        if let Some(uploader) = &uploader {
            let _ = timeout(schedule.finish_timeout, uploader.upload_entries()).await;
            // A successor records no fork, because it may itself be the stale copy.
            is_stopped = is_stopped
                || tokio::select! {
                    biased;
                    _ = &mut stop => true,
                    _ = timeout(schedule.finish_timeout, uploader.list_tail()) => false,
                };
        }
        let (status, revision) = (reporter.status(), member.state().view.revision());
        // A member that stops hands its leadership over first.
        if status.revision < revision && (is_stopped || !status.errors.is_empty()) {
            warn!(
                archived_revision = status.revision.0,
                revision = revision.0,
                "the last writes are not in the backup; the next leader uploads them"
            );
        }
        if is_stopped {
            return;
        }
    }
}

/// Uploads to one history after another. `current` has the uploader when the future is dropped.
async fn lead<'a>(
    reporter: &'a Reporter<'a>,
    schedule: Schedule,
    current: &mut Option<Uploader<'a>>,
) -> Infallible {
    loop {
        let uploader = current.insert(Uploader::open(reporter, schedule).await);
        let ended = async {
            while !uploader.has_ended() {
                sleep(ROLE_POLL).await;
            }
        };
        tokio::select! {
            biased;
            () = ended => {}
            () = uploader.follow_entries() => {}
            never = uploader.follow_checkpoints() => match never {},
            never = uploader.survey() => match never {},
            never = uploader.scrub() => match never {},
        }
        if uploader.has_ended() {
            reporter.update(|status| status.index = Index(0));
        }
        *current = None;
    }
}

//! Compares the whole copy with a snapshot of the source.

use crate::catching_up::{catch_up_with, connect};
use crate::comparison::compare;
use crate::download::Download;
use crate::error::Error;
use crate::host::Host;
use crate::positions::{Reading, require_protection, users_show_restore};
use crate::settings;
use crate::source::Source;
use crate::state::{Progress, State, report};
use replica::Auth;
use std::time::Duration;
use wire::log::CopiedSettings;
use wire::log::follow_report::Finding;

/// The time in which this cluster must reach the source's revision for a comparison.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(30);

/// Compares everything with the source, and describes the result. A difference ends following.
pub(crate) async fn verify(
    host: &impl Host,
    state: State,
    progress: Progress<'_>,
) -> Result<String, Error> {
    let source = connect(host, state).await?;
    let (revision, _) = verify_with(host, &source, progress).await?;
    let State { cluster, store } = host.state();
    Ok(format!(
        "The keys and their history equal the source's up to revision {revision}. Its leases ({}) and \
         users ({}) are current.",
        store.lease_count(),
        cluster.auth.user_names().count()
    ))
}

/// Returns the revision up to which the keys are equal, and the source's users.
pub(crate) async fn verify_with<H: Host>(
    host: &H,
    source: &Source<H::Connection>,
    progress: Progress<'_>,
) -> Result<(i64, Auth), Error> {
    let download = Download::begin(source).await?;
    let state = catch_up_with(host, source, CATCH_UP_TIMEOUT).await?;
    let session = state.following().session;
    let mut snapshot = download.finish(host, progress).await?;
    let compared = compare(&mut snapshot, &state, progress).await;
    let (now, then) = (host.state().following().clone(), state.following());
    // The finding outlasts a session, but not the copy or the source that it is about.
    if let Err(Error::Difference(text)) = &compared
        && (now.source, now.discarded_at) == (then.source, then.discarded_at)
    {
        let _ = report(host, now.session, Finding::Difference(text.clone())).await;
    }
    let revision = compared?.revision;
    if let Err(obstacle) = require_protection(&state, snapshot.auth.is_enabled())
        && (users_show_restore(&snapshot.auth, &state)
            || Reading::take(source).await?.shows_restore(&state))
    {
        return Err(obstacle);
    }
    drop(state);
    progress("comparing the leases and users", 0, 0);
    // These make no event, so a difference is only a delay, and is corrected. Later users stay.
    let is_later = host.state().cluster.auth.revision() > snapshot.auth.revision();
    let users =
        if is_later { Default::default() } else { settings::changed_users(host, &snapshot.auth)? };
    let leases = settings::recent_leases(host, source, usize::MAX).await?;
    settings::commit(host, session, CopiedSettings { users, ..leases }).await?;
    report(host, session, Finding::Verified(revision)).await?;
    Ok((revision, snapshot.auth))
}

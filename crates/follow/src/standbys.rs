//! A standby's reports to its source, which lists its standbys so that a silent one is noticed.

use crate::error::Error;
use crate::host::{Connection, Host, Kind};
use crate::learning::bounded;
use crate::source::{Source, implemented};
use crate::state::{Member, propose};
use proto::follow::StandbyReport;
use replica::STANDBYS_MAX;
use tonic::Status;
use wire::checkpoint::KnownStandby;
use wire::log::follow_change::Step;

/// Tells the source that this cluster follows it.
pub(crate) async fn report(
    host: &impl Host,
    source: &Source<impl Connection>,
) -> Result<(), Error> {
    if source.kind != Kind::RaftKv {
        return Ok(());
    }
    let (state, mut report) = (host.state(), StandbyReport::default());
    (report.cluster_id, report.client_urls) = (host.cluster_id(), state.client_urls());
    drop(state);
    let sent = source.call::<()>("/raftkv.follow.v1.Standbys/Report", report).await;
    implemented(sent).map(drop).map_err(Error::of_source)
}

/// Serves the RPC `Report`. It commits an entry only if the list changes.
///
/// # Errors
/// When that entry cannot be committed.
pub async fn serve_report(member: &impl Member, report: StandbyReport) -> Result<(), Status> {
    let new = KnownStandby { cluster: report.cluster_id, urls: bounded(&report.client_urls) };
    let state = member.state();
    let listed = &state.following().standbys;
    let step = match listed.iter().find(|it| it.cluster == new.cluster) {
        // Release 0.4.0 reports a detachment. The standby stays listed, so that it is missed.
        _ if report.has_left || state.is_paused() || !state.following().is_primary() => None,
        Some(known) if *known != new => Some(Step::NoteStandby(new)),
        None if listed.len() < STANDBYS_MAX => Some(Step::NoteStandby(new)),
        Some(_) | None => None,
    };
    drop(state);
    if let Some(step) = step {
        propose(member, step).await?;
    }
    Ok(())
}

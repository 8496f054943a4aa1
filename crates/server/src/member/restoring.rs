//! The time between the start of a restored member and its first client: it waits for a majority of the
//! planned members, and then for the entry that raises the revision.

use crate::base::logging::warnings::warn_rate_limited;
use crate::datadir::layout::DataDir;
use crate::datadir::restore_record::RestoreRecord;
use crate::member::cancel::unless_cancelled;
use crate::member::new_cluster::archived_revision;
use crate::member::start_error::StartError;
use crate::node::client;
use crate::node::handle::MemberHandle;
use crate::node::monitors::health::describe_wait;
use crate::settings::Config;
use replica::{FirstRevision, Proposal, Reply, RequestKind, RestoredData, clock_revision};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::sleep;
use tracing::{info, warn};
use wire::log::RaiseRevision;

/// The pause between two looks at the state while clients wait, and afterwards.
const POLL: Duration = Duration::from_millis(10);
const LATER_POLL: Duration = Duration::from_secs(1);

/// Returns the directory's record for a member that will run. A lower `--planned-members` stays in
/// force, and a plan of one member is complete.
pub(super) fn settle_record(
    config: &Config,
    dir: &DataDir,
) -> Result<Option<RestoreRecord>, StartError> {
    let stored = RestoreRecord::read(&dir.files);
    let planned = stored.and_then(|it| it.planned).unwrap_or(0);
    let flag = config.bootstrap.planned_members;
    if flag.is_some_and(|it| it >= planned) {
        warn!(
            "--planned-members has no effect now, but would apply to the next restore; remove it"
        );
    }
    let planned = Some(planned.min(flag.unwrap_or(planned))).filter(|it| *it > 1).or(Some(0));
    let record = stored.map(|it| RestoreRecord { planned, ..it });
    if let Some(record) = record.filter(|_| record != stored) {
        record.write(&dir.files).map_err(StartError::at(&dir.root))?;
    }
    Ok(record)
}

/// Waits while the restore is about to complete. A voter that waits for further members is ready,
/// because they may find it only then, as through a Service of Kubernetes.
pub(super) async fn until_ready(service: &MemberHandle) {
    let is_ready = || {
        let state = service.published.load();
        let is_learner = state.known_members.get(state.status.id).is_some_and(|it| it.is_learner);
        let is_settled = is_learner || state.membership.is_voter(state.status.id);
        let may_wait = is_settled && !state.membership.is_joint();
        !state.is_restoring() || state.lacks_majority() && may_wait
    };
    while !is_ready() {
        sleep(POLL).await;
    }
}

/// Raises the revision once that is due, and records when all planned members have joined.
pub(super) async fn complete(service: Arc<MemberHandle>) {
    let facts = || {
        let state = service.published.load();
        (state.planned_members, state.lacks_majority(), state.cluster.is_revision_due)
    };
    loop {
        let (planned, lacks_majority, is_revision_due) = facts();
        if !lacks_majority && is_revision_due {
            raise_revision(&service).await;
        } else if lacks_majority && service.lifecycle.is_ready() {
            let wait = describe_wait(&service, &service.published.load());
            warn_rate_limited(format!("this member is restored, and {wait}"));
        } else if planned == 0 && service.lifecycle.is_ready() {
            break;
        }
        let is_urgent = is_revision_due || !service.lifecycle.is_ready();
        sleep(if is_urgent { POLL } else { LATER_POLL }).await;
    }
    let record = service.setup.restore.map(|it| RestoreRecord { planned: Some(0), ..it });
    let Some(record) = record.filter(|it| Some(*it) != service.setup.restore) else { return };
    if let Err(error) = service.setup.disk.own_path().and_then(|files| record.write(files)) {
        warn!(%error, "cannot record that all planned members have joined; check the disk");
    }
}

/// Proposes the entry. Every member does, and only the first one has an effect.
async fn raise_revision(service: &MemberHandle) {
    // The entry may be in the part of the log that is not applied yet.
    if client::read_barrier().await.is_err() || !service.published.load().cluster.is_revision_due {
        return;
    }
    let (record, kept) = (service.setup.restore, service.published.load().view.revision().0);
    // Without a record, the revision counts as that of the backup.
    let data = record.map_or(RestoredData { revision: kept, digest: 0 }, |it| it.data);
    let may_have_waited =
        record.is_some_and(|it| it.planned > Some(0)) || !service.config.neighbours().is_empty();
    let mut first = FirstRevision { revision: kept, fallback: None };
    // A member that is its own majority keeps the revision that its restore has printed.
    if may_have_waited || kept == data.revision {
        let config = Arc::clone(&service.config);
        // The archive's futures cannot move between threads.
        let list =
            move || unless_cancelled(archived_revision(config.backup.as_ref(), false), &|| false);
        let Ok(Ok(archived)) = tasks::spawn_blocking(list).await else { return };
        first = data.first_served(kept, clock_revision(service.agreed_time()), archived);
    }
    let request = RaiseRevision { revision: first.revision };
    let reply = client::propose(Proposal::new(RequestKind::RaiseRevision, &request)).await;
    let has_raised = service.published.load().view.compacted() == first.revision;
    if reply == Reply::Recorded && has_raised && first.revision > kept {
        first.fallback.into_iter().for_each(|fallback| warn!("{fallback}"));
        info!(revision = first.revision, "raised the revision of the restored cluster");
    }
}

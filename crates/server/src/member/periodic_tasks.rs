//! The list of a member's periodic tasks. They run on its main thread, and end with that runtime.

use crate::base::limits::JOIN_WARNING_INTERVAL;
use crate::member::{members, restoring};
use crate::node::handle::MemberHandle;
use crate::node::monitors::{crowding, declared, health, resources, space};
use crate::node::standby;
use crate::node::threads::inbox::NodeInbox;
use std::sync::Arc;
use tokio::runtime::Handle;
use tracing::{info, warn};

/// Starts the tasks that run from the moment at which the node runs.
pub(super) fn start(control: &Handle, service: &Arc<MemberHandle>, inbox: &NodeInbox) {
    let service = || Arc::clone(service);
    tasks::spawn_on(control, members::follow(service()));
    tasks::spawn_on(control, space::warn_of_shortage(service()));
    tasks::spawn_on(control, resources::follow(service(), inbox.clone()));
    tasks::spawn_on(control, standby::report_following(service(), inbox.clone()));
    tasks::spawn_on(control, resources::shed_connections(service()));
    tasks::spawn_on(control, restoring::complete(service()));
    tasks::spawn_on(control, crowding::watch(service()));
    tasks::spawn_on(control, declared::keep_current(service(), inbox.clone()));
}

/// Starts the tasks that run once the member serves clients.
pub(super) fn start_when_ready(control: &Handle, service: &Arc<MemberHandle>) {
    tasks::spawn_on(control, report_missing_members(Arc::clone(service)));
    tasks::spawn_on(control, health::log_changes(Arc::clone(service)));
    tasks::spawn_on(control, space::warn_early(Arc::clone(service)));
}

/// Returns the names of members that have never joined: their logs do not count yet.
pub(super) fn never_joined(member: &MemberHandle) -> Vec<String> {
    let published = member.published.load();
    let admitted = &published.logs.admitted;
    let is_new = |id: &_| !admitted.is_empty() && !admitted.contains_key(id);
    let voters = published.membership.voters().filter(is_new);
    voters.filter_map(|id| Some(published.known_members.get(id)?.name.clone())).collect()
}

/// Logs which members have never joined, and when all have. A member that comes for the first time cannot
/// stand in for one that was lost meanwhile (docs/internals/raft.md), so the others are needed.
async fn report_missing_members(member: Arc<MemberHandle>) {
    let mut is_reported = false;
    loop {
        tokio::time::sleep(JOIN_WARNING_INTERVAL).await;
        let missing = never_joined(&member);
        if missing.is_empty() {
            if is_reported {
                info!("all members have joined");
            }
            return;
        }
        if !is_reported {
            warn!(
                never_joined = missing.join(", "),
                "some members have never joined; start them. Until then, a quorum must come from \
                 the members that have joined"
            );
            is_reported = true;
        }
    }
}

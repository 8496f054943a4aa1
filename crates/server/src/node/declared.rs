//! The facts for a member's vitals that the replica does not know: settings, and where `--join` leads.

use crate::base::logging::warnings::warn_rate_limited;
use crate::node::peers::calls::progress_at;
use crate::node::shared::Shared;
use crate::node::threads::inbox::NodeInbox;
use crate::settings::Config;
use raft::NodeId;
use replica::{Declared, HistoryRetention, Input, NodeEvent, Retention};
use std::sync::Arc;
use std::time::Duration;
use tasks::join_few;

/// The pause between two looks at the URLs of `--join`.
const JOIN_PAUSE: Duration = Duration::from_secs(3);

/// Returns the facts that the flags give.
pub fn of_config(config: &Config) -> Declared {
    let retention = config.backup.as_ref().map_or_else(Retention::default, |backup| Retention {
        seconds: backup.schedule.retention.map_or(u64::MAX, |it| it.as_secs().max(1)),
        bases_min: backup.schedule.bases_min as u64,
    });
    let compaction = HistoryRetention::code(config.sizes.space.retention);
    Declared { retention, compaction, ..Declared::default() }
}

/// Tells the node these facts. It needs them before its first vitals, in which peers would take the
/// default for this member's retention.
pub fn send(declared: Declared, inbox: &NodeInbox) {
    let _ = inbox.send(NodeEvent::Inputs(vec![Input::Declared(declared)]).into());
}

/// Keeps the node's facts current, for as long as the member runs.
pub async fn keep_current(service: Arc<Shared>, inbox: NodeInbox) {
    tokio::join!(forward(Arc::clone(&service), inbox), watch_join(service));
}

/// Passes each change to the node.
async fn forward(service: Arc<Shared>, inbox: NodeInbox) {
    let mut changes = service.declared.subscribe();
    loop {
        send(*changes.borrow_and_update(), &inbox);
        let _ = changes.changed().await;
    }
}

/// Reports members of other clusters at the URLs of `--join`, while this member is alone. Members that
/// were restored without a common `--initial-cluster` would otherwise all look healthy.
async fn watch_join(service: Arc<Shared>) {
    let join = service.config.bootstrap.join.iter().flatten().find(|it| it.request.adds);
    let Some(join) = join else { return };
    loop {
        let is_alone = service.published.load().known_members.all.len() == 1;
        let urls = if is_alone { &join.urls[..] } else { &[] };
        let dialer = &service.setup.addresses.dialer;
        let found = join_few(urls.iter().map(|url| progress_at(dialer, url))).await;
        let members = service.published.load().known_members.clone();
        let is_foreign = |id: NodeId| members.get(id).is_none() && !members.is_gone(id);
        let mut responding =
            urls.iter().zip(found).filter_map(|(url, it)| Some((url, it?.member_id)));
        let foreign = responding.find(|(_, id)| *id != 0 && is_foreign(NodeId(*id)));
        if let Some((url, _)) = foreign {
            warn_rate_limited(format!(
                "this member is a cluster of its own, but --join leads to another at {url}. If both \
                 were restored, keep one, and let the others join it with empty data directories"
            ));
        }
        let is_split = foreign.is_some();
        service
            .declared
            .send_if_modified(|it| std::mem::replace(&mut it.is_split, is_split) != is_split);
        tokio::time::sleep(JOIN_PAUSE).await;
    }
}

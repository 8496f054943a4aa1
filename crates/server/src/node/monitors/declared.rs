//! The facts for a member's health report that the replica does not know: settings, and where
//! `--join` leads.

use crate::base::cluster::peer_urls;
use crate::base::limits::SAME_RESTORE_TERMS;
use crate::base::logging::warnings::warn_rate_limited;
use crate::base::urls::Url;
use crate::datadir::exclusion;
use crate::net::dialer::within;
use crate::node::exit::Exit;
use crate::node::handle::MemberHandle;
use crate::node::peers::calls::{health_at, origin_of, progress_at};
use crate::node::threads::inbox::NodeInbox;
use crate::settings::Config;
use raft::{Index, NodeId};
use replica::{Ailment, Declared, Exclusion, HistoryRetention, Input, NodeEvent, Retention};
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
    let has_root_password = config.auth.root_password.is_some();
    Declared { retention, compaction, has_root_password, ..Declared::default() }
}

/// Tells the node these facts. It needs them before its first health report, in which peers would
/// take the default for this member's retention.
pub fn send(declared: Declared, inbox: &NodeInbox) {
    let _ = inbox.send(NodeEvent::Inputs(vec![Input::Declared(declared)]).into());
}

/// Keeps the node's facts current, for as long as the member runs.
pub async fn keep_current(service: Arc<MemberHandle>, inbox: NodeInbox) {
    tokio::join!(forward(Arc::clone(&service), inbox), watch_join(service));
}

/// Passes each change to the node.
async fn forward(service: Arc<MemberHandle>, inbox: NodeInbox) {
    let mut changes = service.declared.subscribe();
    loop {
        send(*changes.borrow_and_update(), &inbox);
        let _ = changes.changed().await;
    }
}

/// Joins or reports other clusters at the URLs of `--join`. Members that could not reach each other at
/// their starts after a restore would otherwise all accept writes, and look healthy.
async fn watch_join(service: Arc<MemberHandle>) {
    let join = service.config.bootstrap.join.iter().flatten().find(|it| it.request.adds);
    let Some(join) = join else { return };
    loop {
        let found = join_few(join.urls.iter().map(|url| leads_elsewhere(&service, url))).await;
        let foreign = join.urls.iter().zip(found).filter_map(|(url, it)| it.then_some(url));
        let foreign = Vec::from_iter(foreign);
        for &url in &foreign {
            if yields_to(&service, url).await {
                // The next start then sets the files aside, and joins.
                let (setup, state) = (&service.setup, service.published.load());
                exclusion::record(&setup.dir, &state, Exclusion::Stale, Some(url.clone()));
                return setup.halt.report(Exit::RestoredTwice(url.clone()));
            }
        }
        if let Some(url) = foreign.first() {
            warn_rate_limited(format!(
                "--join leads to another cluster at {url}. If one of the two was restored, keep one, \
                 and let the members of the other join it with empty data directories"
            ));
        }
        let is_split = !foreign.is_empty();
        service
            .declared
            .send_if_modified(|it| std::mem::replace(&mut it.is_split, is_split) != is_split);
        tokio::time::sleep(JOIN_PAUSE).await;
    }
}

/// Returns whether this member is alone and has no writes to lose, and the cluster at a URL comes from
/// the same restore and stays: it has a higher revision, or writes, or more members, or else the higher
/// id. One with a lower revision may reuse revisions.
async fn yields_to(service: &MemberHandle, url: &Url) -> bool {
    let dialer = &service.setup.addresses.dialer;
    let Ok(other) = within(JOIN_PAUSE, health_at(dialer, url)).await else { return false };
    // After the call, so that a member which was joined or written to meanwhile stays.
    let own = service.published.load();
    let origin = own.cluster.ancestry.origin(own.stored().bump_revision());
    let others = origin_of(&other);
    own.known_members.all.len() == 1
        && own.known_members.refoundings() == 1
        && own.status.applied == own.status.last.index
        && !own.may_have_writes
        && origin.is_same_data(others)
        && own.status.term.0.abs_diff(other.term) <= SAME_RESTORE_TERMS
        && other.members.iter().all(|it| it.name != service.config.name)
        && (others.first_revision(), !other.is_as_restored, other.members.len(), other.member_id)
            > (origin.first_revision(), false, 1, own.status.id.0)
}

/// Returns whether another cluster responds at a URL. Looks only if this member is alone, or does not
/// reach a member of its own there.
async fn leads_elsewhere(service: &MemberHandle, url: &Url) -> bool {
    let (dialer, members) =
        (&service.setup.addresses.dialer, || service.published.load().known_members.clone());
    if members().all.len() == 1 {
        let id = progress_at(dialer, url).await.map_or(0, |it| it.member_id);
        return id != 0 && members().get(NodeId(id)).is_none() && !members().is_gone(NodeId(id));
    }
    let health = service.published.load().cluster_health(Index(0)).members;
    let is_unreachable =
        |id| health.get(&id).is_some_and(|it| it.ailment == Some(Ailment::Unreachable));
    if !members().present().any(|it| is_unreachable(it.id) && peer_urls(it).contains(url)) {
        return false;
    }
    // A restored member may have the ids of the member and the cluster that it replaces.
    let other = within(JOIN_PAUSE, health_at(dialer, url)).await.map_or(0, |it| it.history_number);
    let own = service.published.load().logs.timeline;
    own != 0 && other != 0 && own != other
}

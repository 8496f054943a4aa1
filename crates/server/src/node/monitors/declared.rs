//! The facts for a member's health report that the replica does not know: settings, and where
//! `--join` leads.

use crate::base::cluster::peer_urls;
use crate::base::logging::warnings::warn_rate_limited;
use crate::base::urls::Url;
use crate::datadir::exclusion;
use crate::node::exit::Exit;
use crate::node::handle::MemberHandle;
use crate::node::peers::neighbours;
use crate::node::threads::inbox::NodeInbox;
use crate::settings::Config;
use raft::Index;
use replica::{
    Ailment, Declared, Exclusion, HistoryRetention, Input, Meeting, NodeEvent, Retention, Waiting,
};
use std::sync::Arc;
use std::time::Duration;

/// The pause between two looks at the URLs of `--join`.
const JOIN_PAUSE: Duration = Duration::from_secs(3);
/// The time for which a caller's claim against this member is reported. A real one dials more often.
const CONTEST_TIME: Duration = Duration::from_secs(30);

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
    tokio::join!(forward(Arc::clone(&service), inbox), watch_others(service));
}

/// Passes each change to the node.
async fn forward(service: Arc<MemberHandle>, inbox: NodeInbox) {
    let mut changes = service.declared.subscribe();
    loop {
        send(*changes.borrow_and_update(), &inbox);
        let _ = changes.changed().await;
    }
}

/// Joins or reports other clusters: those at the URLs of `--join`, and those that dial this member.
async fn watch_others(service: Arc<MemberHandle>) {
    loop {
        let (dialer, urls) = (&service.setup.addresses.dialer, doubtful_urls(&service));
        let timeline = || service.published.load().logs.timeline;
        let is_other = |number| ![0, number].contains(&timeline());
        let (urls, found) =
            neighbours::find((dialer, &urls), service.setup.cluster.own.into(), is_other).await;
        // After the calls, so that a member which was joined meanwhile stays.
        let (setup, state) = (&service.setup, service.published.load_full());
        let plan = setup.restore.map(|it| (it.data, state.planned_members));
        let own = plan.and_then(|it| Waiting::of(&service.config.name, it, &state.known_members));
        let meeting = own.map(|it| it.meet(&found));
        if let Some(Meeting::Join(place)) = meeting {
            // The next start then sets the files aside, and joins.
            exclusion::record(&setup.dir, &state, Exclusion::Stale, Some(urls[place].clone()));
            return setup.halt.report(Exit::RestoredTwice(urls[place].clone()));
        }
        drop(state);
        if let Some(url) = urls.first() {
            warn_rate_limited(format!(
                "--join leads to another cluster at {url}. If one of the two was restored, keep one, \
                 and let the members of the other join it with empty data directories"
            ));
        }
        let contested_at = service.contested_at.load_full();
        let is_contested = contested_at.is_some_and(|it| it.elapsed() < CONTEST_TIME);
        service.declared.send_if_modified(|it| {
            let new = Declared { is_split: !urls.is_empty(), is_contested, ..*it };
            std::mem::replace(it, new) != new
        });
        tokio::time::sleep(JOIN_PAUSE).await;
    }
}

/// Returns the URLs of `--join` that may lead to another cluster: all if this member is alone or waits
/// for its majority, and otherwise those of its own members that it does not reach.
fn doubtful_urls(service: &MemberHandle) -> Vec<Url> {
    let (state, mut urls) = (service.published.load(), service.config.neighbours());
    let members = &state.known_members;
    if !urls.is_empty() && members.all.len() > 1 && !state.lacks_majority() {
        let health = state.cluster_health(Index(0)).members;
        let is_unreachable =
            |id| health.get(&id).is_some_and(|it| it.ailment == Some(Ailment::Unreachable));
        urls.retain(|url| {
            members.present().any(|it| is_unreachable(it.id) && peer_urls(it).contains(url))
        });
    }
    urls
}

//! A member that starts at a new address: it finds its peers, and publishes its URLs in the log.
//!
//! etcd ignores `--initial-advertise-peer-urls` after the first start, so service files often hold
//! an outdated value. The flag is therefore published only if it has changed since the previous
//! start, the listed URLs no longer lead to this member, and the new ones do.

use crate::api::update_own_peer_urls;
use crate::base::cluster::{Cluster, Join, label, peer_urls};
use crate::base::limits::MOVE_RETRY_INTERVAL;
use crate::base::logging::warnings::warn_rate_limited;
use crate::base::urls::{Url, are_equal, to_list};
use crate::datadir::text_files;
use crate::member::join;
use crate::member::running::Running;
use crate::member::start_error::StartError;
use crate::net::addresses::PeerAddresses;
use crate::net::dialer::Dialer;
use crate::node::handle::MemberHandle;
use crate::node::peers::Outgoing;
use crate::node::peers::probes::{has_other_timeline, member_at};
use crate::node::setup::Setup;
use crate::settings::Config;
use raft::NodeId;
use replica::{MemberHistory, Members};
use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use tasks::join_few;
use tracing::{info, warn};
use wal::FileDisk;

/// Checks that this member is not running already, from another copy of its data directory. Call it
/// before the peer port is bound, because a bound port that is not served yet delays the check.
///
/// # Errors
/// When a process with this member's id responds at its address.
pub async fn check_not_running(
    config: &Config,
    (cluster, files): (&Cluster, &Path),
    addresses: &PeerAddresses,
) -> Result<(), StartError> {
    let members = &cluster.known;
    let Some(own) = members.get(cluster.own.into()) else { return Ok(()) };
    let advertised = config.bootstrap.advertised_in(cluster);
    let has_moved = advertised.is_some_and(|urls| !are_equal(urls, &peer_urls(own)));
    // Unrelated one-member clusters that keep the default peer URL all have the same ids.
    let is_sole = members.present().count() == 1;
    if is_sole && !has_moved {
        return Ok(());
    }
    let urls = addresses.of(own);
    let found = join_few(urls.iter().map(|url| member_at(&addresses.dialer, url))).await;
    match urls.into_iter().zip(found).find(|(_, found)| *found == Some(own.id)) {
        // A restore for a drill has the same ids, and no peer that it could disturb.
        Some((url, _)) if is_sole && has_other_timeline(&addresses.dialer, &url, files).await => {
            Ok(())
        }
        Some((url, _)) => Err(StartError::RunsElsewhere { member: label(members, own.id), url }),
        None => Ok(()),
    }
}

/// Returns the advertised peer URLs if they may have to be published, and otherwise records them
/// for the next start. `is_new` is true at the first start.
pub fn changed_urls(setup: &Setup, is_new: bool) -> Option<Vec<Url>> {
    let (advertised, id) =
        (setup.config.bootstrap.advertised_in(&setup.cluster)?, setup.cluster.own.into());
    let listed = peer_urls(setup.cluster.known.get(id)?);
    let recorded = text_files::read_advertised(&setup.dir.files);
    // After a crash the stored list may lack the last move, so it cannot settle a changed flag.
    let has_changed = recorded.as_ref().is_some_and(|urls| !are_equal(urls, advertised));
    if is_new || (are_equal(advertised, &listed) && !has_changed) {
        record(setup, advertised);
        return None;
    }
    // Earlier releases kept no record, but a founder's first flags are known.
    let first = || setup.cluster.first.iter().find(|member| member.id == id).map(peer_urls);
    let previous = recorded.or_else(first);
    if !listed.is_empty() && previous.is_some_and(|previous| are_equal(&previous, advertised)) {
        warn_ignored(&listed);
        return None;
    }
    // If the move is interrupted, the next start must not take any value for unchanged.
    record(setup, &[]);
    Some(advertised.to_vec())
}

fn record(setup: &Setup, urls: &[Url]) {
    let written = setup.disk.own_path().and_then(|path| text_files::write_advertised(path, urls));
    if let Err(error) = written {
        warn!(%error, "cannot record the advertised peer URLs in the data directory; check the disk");
    }
}

fn warn_ignored(listed: &[Url]) {
    warn!(
        "--initial-advertise-peer-urls is ignored: peers dial this member at {}. To change that, \
         run `raft-kv member update`",
        to_list(listed)
    );
}

/// Completes the move in the background, if [`changed_urls`] found new URLs.
pub fn spawn(running: &Running, new_urls: Option<Vec<Url>>) {
    if let Some(urls) = new_urls {
        let (service, outgoing) = (Arc::clone(&running.service), Arc::clone(&running.outgoing));
        tasks::spawn_on(running.control.handle(), complete(service, outgoing, urls));
    }
}

/// Searches for the peers until this member's new URLs are published, or prove to be outdated.
async fn complete(service: Arc<MemberHandle>, outgoing: Arc<Outgoing>, advertised: Vec<Url>) {
    let search = async {
        let setup = Arc::clone(&service.setup);
        let _ = tasks::spawn_blocking(move || hint_from_log(&setup)).await;
        loop {
            if !outgoing.unconnected().is_empty() || outgoing.connected() == 0 {
                search_peers(&service, &advertised).await;
            }
            tokio::time::sleep(MOVE_RETRY_INTERVAL).await;
        }
    };
    tokio::select! {
        () = search => {}
        () = publish(&service, &advertised) => {}
    }
}

/// Adds the URLs in this member's log to the hints. After a crash, the log may have a peer's move
/// that the stored list lacks, and that is not applied before the two have met.
fn hint_from_log(setup: &Setup) {
    // The log is being written, so this may fail. Then the member has a leader, and needs no hint.
    let Ok(history) =
        FileDisk::open_read_only(setup.disk.path()).and_then(|it| MemberHistory::read(&it))
    else {
        return;
    };
    for member in history.latest_list(&setup.cluster.first).present() {
        setup.addresses.hint(member.id, peer_urls(member));
    }
}

/// Asks every known address which member is there, and for its member list. Two members that both
/// moved have no other way to meet, and one of them may be the leader.
async fn search_peers(service: &MemberHandle, advertised: &[Url]) {
    let Setup { cluster, addresses, .. } = &*service.setup;
    let known = service.published.load().known_members.clone();
    let mut request = Join::request(&service.config.name, advertised);
    request.member_id = cluster.own.0;
    let urls: BTreeSet<Url> = known.present().flat_map(|member| addresses.of(member)).collect();
    let ask = async |url: Url| {
        let id = member_at(&addresses.dialer, &url).await.filter(|id| *id != cluster.own.into())?;
        let told = join::ask(&addresses.dialer, &url, &request).await.map(|it| it.0);
        let told = told.ok().filter(|told| told.id == cluster.id)?;
        addresses.hint(id, [url]);
        if told.known.version > known.version {
            told.known.present().for_each(|member| addresses.hint(member.id, peer_urls(member)));
        }
        Some(())
    };
    join_few(urls.into_iter().map(ask)).await;
}

async fn publish(service: &Arc<MemberHandle>, advertised: &[Url]) {
    // From then on the member list is current.
    service.lifecycle.until_ready().await;
    let (own, dialer) = (service.setup.cluster.own.into(), &service.setup.addresses.dialer);
    let members = || service.published.load().known_members.clone();
    let Some(at_start) = members().get(own).map(peer_urls) else { return };
    loop {
        let members = members();
        let Some(listed) = members.get(own).map(peer_urls) else { return };
        if are_equal(&listed, advertised) {
            let (setup, urls) = (Arc::clone(&service.setup), listed);
            // The disk may hang, and this thread accepts the connections of clients.
            let _ = tasks::spawn_blocking(move || record(&setup, &urls)).await;
            return;
        }
        if !listed.is_empty() && !have_equal_addresses(&listed, advertised) {
            // A `member update` since the start takes precedence.
            if listed != at_start || all_lead_to(dialer, own, &listed).await {
                return warn_ignored(&listed);
            }
            if !all_lead_to(dialer, own, advertised).await {
                warn_rate_limited(format!(
                    "not publishing the peer URLs {}: this member cannot reach itself there. Check \
                     --initial-advertise-peer-urls and --listen-peer-urls, or run `raft-kv member \
                     update`",
                    to_list(advertised)
                ));
                tokio::time::sleep(MOVE_RETRY_INTERVAL).await;
                continue;
            }
        }
        let urls = unused_spelling(advertised, &members, own);
        let is_current = service.published.load().known_members.version == members.version;
        if is_current && !are_equal(&urls, &listed) {
            match update_own_peer_urls(service, &urls).await {
                Ok(()) => {
                    info!(urls = to_list(&urls), "published this member's new peer URLs");
                    continue;
                }
                Err(status) => warn_rate_limited(format!(
                    "cannot publish this member's new peer URLs yet: {}",
                    status.message()
                )),
            }
        }
        tokio::time::sleep(MOVE_RETRY_INTERVAL).await;
    }
}

async fn all_lead_to(dialer: &Dialer, member: NodeId, urls: &[Url]) -> bool {
    let found = join_few(urls.iter().map(|url| member_at(dialer, url))).await;
    found.iter().all(|found| *found == Some(member))
}

fn have_equal_addresses(one: &[Url], other: &[Url]) -> bool {
    let addresses = |urls: &[Url]| -> BTreeSet<_> {
        urls.iter().map(|url| (url.host().to_owned(), url.port())).collect()
    };
    addresses(one) == addresses(other)
}

/// Returns `urls`, with zeros before the port of each URL that another member is still listed at.
///
/// Every release refuses an update to another member's URL, so members that exchanged addresses
/// would wait for each other. The padded URL leads to the same address, and frees the old one.
fn unused_spelling(urls: &[Url], members: &Members, own: NodeId) -> Vec<Url> {
    let others = members.all.iter().filter(|member| member.id != own);
    let used: BTreeSet<Url> = others.flat_map(peer_urls).collect();
    let unused = |url: &Url| {
        let mut url = url.clone();
        while used.contains(&url) && url.socket_path().is_none() {
            url = url.with_padded_port();
        }
        url
    };
    urls.iter().map(unused).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::cluster::voter;
    use crate::base::identity::Id;

    #[test]
    fn only_urls_of_other_members_are_padded() {
        let urls = |text| Url::parse_list(text).unwrap();
        let members = Members::first(vec![
            voter(Id(1), "a", &urls("http://a:1")),
            voter(Id(2), "b", &urls("http://[::1]:2,http://[::1]:02")),
        ]);
        let wanted = urls("http://a:1,http://[::1]:2");
        let unused = unused_spelling(&wanted, &members, NodeId(1));
        assert_eq!(unused, urls("http://a:1,http://[::1]:002"));
        assert!(have_equal_addresses(&unused, &wanted));
    }
}

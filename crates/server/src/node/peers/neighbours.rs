//! Finds the members of other clusters at the URLs of `--join`.

use crate::base::limits::PEER_HANDSHAKE_TIMEOUT;
use crate::base::urls::Url;
use crate::datadir::restore_record::RestoreRecord;
use crate::net::dialer::{Dialer, within};
use crate::node::peers::calls::health_at;
use proto::members::HealthReport;
use raft::NodeId;
use replica::Neighbour;
use tasks::join_few;

/// Returns the report of the member at a URL, if one responds.
pub async fn report_at(dialer: &Dialer, url: &Url) -> Option<HealthReport> {
    within(PEER_HANDSHAKE_TIMEOUT, health_at(dialer, url)).await.ok()
}

/// Returns the members of other clusters among those at the `urls`. `is_other_timeline` says whether a
/// number is known not to be that of the timeline of the member `own`.
pub async fn find(
    (dialer, urls): (&Dialer, &[Url]),
    own: NodeId,
    is_other_timeline: impl Fn(u64) -> bool,
) -> (Vec<Url>, Vec<Neighbour>) {
    // A restored member may have the ids of the member and the cluster that it replaces. One that is
    // still joining has no timeline, and so nothing to compare.
    let is_foreign = |it: &HealthReport| {
        it.history_number != 0
            && (it.members.iter().all(|it| it.id != own.0) || is_other_timeline(it.history_number))
    };
    let describe = |it: HealthReport| Neighbour {
        data: it.restore.map(|it| RestoreRecord::decode(it).data),
        lacks_majority: it.lacks_majority,
        members: it.members.into_iter().map(|it| it.name).collect(),
    };
    let reports = join_few(urls.iter().map(|url| report_at(dialer, url))).await;
    let found = urls.iter().zip(reports);
    found.filter_map(|(url, it)| Some((url.clone(), describe(it.filter(is_foreign)?)))).unzip()
}

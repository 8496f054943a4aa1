//! Keeps a member from starting beside another cluster at the URLs of `--join`.
//!
//! A restored member that waits for its majority [meets](Waiting::meet) that cluster. An old member that
//! was down during a restore refuses to start beside the restored cluster. One that has run since then
//! starts, because it may have acknowledged writes that are newer than the restore.

use crate::base::cluster::{Cluster, Join, peer_urls};
use crate::base::os::random::random_u64;
use crate::base::urls::Url;
use crate::datadir::exclusion;
use crate::datadir::restore_record::RestoreRecord;
use crate::member::execution::Execution;
use crate::member::start_error::StartError;
use crate::node::peers::neighbours::{self, report_at};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use proto::members::HealthReport;
use replica::{Marks, Meeting, RestoredData, Waiting};
use std::cell::LazyCell;
use std::fs;
use std::net::{SocketAddr, UdpSocket};
use std::time::UNIX_EPOCH;
use tasks::join_few;
use tracing::warn;
use wal::FileDisk;

impl Execution<'_> {
    /// Returns a request to join, if the member has set its files aside for another cluster.
    pub(super) fn meet_neighbours(
        &mut self,
        cluster: &Cluster,
    ) -> Result<Option<Join>, StartError> {
        let Some(join) = self.config.bootstrap.join.iter().flatten().find(|it| it.request.adds)
        else {
            return Ok(None);
        };
        // A member that is planned alone has never run, because its first start ends that plan. It may
        // still be one of several that were restored like that.
        let plan = self.read_plan(cluster)?.map(|(data, it)| (data, if it == 1 { 2 } else { it }));
        let Some(own) = plan.and_then(|it| Waiting::of(&self.config.name, it, &cluster.known))
        else {
            return self.check_not_replaced(cluster, &join.urls).map(|()| None);
        };
        let marks = LazyCell::new(|| self.marks());
        let is_other = |number| marks.as_ref().is_some_and(|it| it.has_other_name(number));
        let places = (&self.addresses.dialer, &self.config.neighbours()[..]);
        let (urls, found) = self.wait(neighbours::find(places, cluster.own.into(), is_other))?;
        let (place, difference) = match own.meet(&found) {
            Meeting::Stay => return Ok(None),
            Meeting::OtherData(place) => (place, "was not restored from the same data"),
            Meeting::Listed(place) => (place, "already has a member of this name"),
            Meeting::Join(place) => {
                let url = &urls[place];
                warn!(%url, "another member was restored from the same data; joining it");
                let set_aside = exclusion::set_aside(&self.lock()?, random_u64()?);
                set_aside.map_err(StartError::at(&self.dir.root))?;
                let mut join = join.clone();
                join.urls.sort_by_key(|it| it != url);
                return Ok(Some(join));
            }
        };
        Err(StartError::Excluded(format!(
            "another cluster runs at {}, and {difference}. To join it, move {} away. To keep this \
             restore instead, stop that cluster's members, and move their data away. Then start again",
            urls[place],
            self.dir.files.display()
        )))
    }

    /// Returns the restored data, and the number of planned members. If the restore has planned none, a
    /// sole member counts those of `--join`, once, so that a later change of that flag stops no cluster.
    fn read_plan(&self, cluster: &Cluster) -> Result<Option<(RestoredData, usize)>, StartError> {
        let Some(mut record) = RestoreRecord::read(&self.dir.files) else { return Ok(None) };
        if record.planned.is_none() && cluster.known.all.len() == 1 {
            let urls = self.config.neighbours();
            let are_own = self.wait(join_few(urls.iter().map(|url| self.listens_at(url))))?;
            record.planned = Some(1 + are_own.into_iter().filter(|is_own| !is_own).count());
            record.write(&self.dir.files).map_err(StartError::at(&self.dir.root))?;
        }
        Ok(record.planned.map(|planned| (record.data, planned)))
    }

    /// Returns whether a URL is another name for a port of this member.
    async fn listens_at(&self, url: &Url) -> bool {
        let found = self.addresses.dialer.look_up(url).await.unwrap_or_default();
        let urls = self.config.listen_peer_urls.iter().chain(&self.config.listen_client_urls);
        urls.flat_map(Url::listen_address).any(|own| found.iter().any(|it| receives(own, *it)))
    }

    fn marks(&self) -> Option<Marks> {
        Marks::of(&FileDisk::open_read_only(&self.dir.files).ok()?).ok()
    }

    /// Fails if the cluster has no leader, and one of its members was restored after this one's last
    /// write. A majority of old members would otherwise accept writes beside that, or expel it.
    fn check_not_replaced(&self, cluster: &Cluster, urls: &[Url]) -> Result<(), StartError> {
        let Some(written) = self.last_write_milliseconds() else { return Ok(()) };
        // A member of this timeline has so high a term only if the clocks differ, so the log is rarely read.
        let marks = LazyCell::new(|| self.marks());
        let is_successor = |other: &HealthReport| {
            other.term > written
                && marks.as_ref().is_some_and(|it| it.has_other_name(other.history_number))
        };
        let others = cluster.known.present().filter(|it| it.id != cluster.own.into());
        let places = others.flat_map(|it| peer_urls(it).into_iter().map(move |url| (it, url)));
        let look = async |(member, url): (&replica::Member, Url)| {
            let seen = report_at(&self.addresses.dialer, &url).await?;
            is_from(&seen, &member.name).then_some((url, seen))
        };
        let looks = places.filter(|(_, url)| urls.contains(url)).map(look);
        let successor = self.wait(find_successor(looks, is_successor))?;
        successor.map_or(Ok(()), |url| {
            // The marker also refuses later starts, at which the other cluster may be down.
            let cause = format!("the member at {url} was restored as another cluster");
            Err(StartError::Excluded(exclusion::record_other_cluster(self.dir, &cause)))
        })
    }

    /// Returns the Unix time at which the log was last written.
    fn last_write_milliseconds(&self) -> Option<u64> {
        let files = fs::read_dir(&self.dir.files).ok()?.flatten();
        let log = files.filter(|it| it.file_name().to_str().is_some_and(wal::is_log_file));
        let last = log.filter_map(|it| it.metadata().ok()?.modified().ok()).max()?;
        last.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()
    }
}

/// Returns whether the connections to an address arrive at a `listener` on this machine.
fn receives(listener: SocketAddr, address: SocketAddr) -> bool {
    let is_local = || UdpSocket::bind((address.ip(), 0)).is_ok();
    listener == address
        || listener.port() == address.port() && listener.ip().is_unspecified() && is_local()
}

/// Returns whether the author of a report has this name.
fn is_from(report: &HealthReport, name: &str) -> bool {
    report.members.iter().any(|it| it.id == report.member_id && it.name == name)
}

/// Returns the place of a successor among the old members, unless one of the others has a leader.
async fn find_successor<P>(
    looks: impl Iterator<Item: Future<Output = Option<(P, HealthReport)>>>,
    is_successor: impl Fn(&HealthReport) -> bool,
) -> Option<P> {
    let (mut looks, mut successor) = (FuturesUnordered::from_iter(looks), None);
    while let Some(found) = looks.next().await {
        match found {
            Some((place, other)) if is_successor(&other) => successor = Some(place),
            Some((_, other)) if other.leader != 0 => return None,
            _ => {}
        }
    }
    successor
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::members::MemberHealth;

    #[test]
    fn same_port_at_another_address_is_another_member() {
        for (listener, address, expected) in [
            ("127.0.0.1:2380", "127.0.0.1:2380", true),
            ("0.0.0.0:2380", "127.0.0.1:2380", true),
            ("0.0.0.0:2380", "127.0.0.1:2381", false),
            ("0.0.0.0:2380", "192.0.2.1:2380", false),
            ("127.0.0.2:2380", "127.0.0.1:2380", false),
        ] {
            let found = receives(listener.parse().unwrap(), address.parse().unwrap());
            assert_eq!(found, expected, "{address} at {listener}");
        }
    }

    #[test]
    fn report_is_only_from_its_author() {
        let member = |id, name: &str| MemberHealth { id, name: name.into(), ..Default::default() };
        let members = vec![member(1, "a"), member(2, "b")];
        let report = HealthReport { member_id: 1, members, ..Default::default() };
        assert_eq!(["a", "b", "c"].map(|it| is_from(&report, it)), [true, false, false]);
    }

    #[tokio::test]
    async fn successor_counts_unless_the_old_cluster_has_a_leader() {
        let report = |place, term, leader| {
            Some((place, HealthReport { term, leader, ..Default::default() }))
        };
        for (leader, expected) in [(0, Some("restored")), (7, None)] {
            let mut reports = [report("old", 1, leader), None, report("restored", 2, 9)];
            for _ in 0..reports.len() {
                reports.rotate_left(1);
                let looks = reports.iter().cloned().map(std::future::ready);
                assert_eq!(find_successor(looks, |it| it.term == 2).await, expected);
            }
        }
    }
}

//! Makes one restore result in one cluster, by looking at the URLs of `--join` before a start.
//!
//! A sole restored member would serve at once, so the members of a restore on several machines exclude
//! each other with their ports. Each binds its ports first and looks at the others' second, so of any
//! two at least one sees the other. A member serves only if it has found every other port closed
//! while it held its own. The others join it.
//!
//! An old member that was down during a restore refuses to start beside the restored cluster. One that
//! has run since then starts, because it may have acknowledged writes that are newer than the restore.

use crate::base::cluster::{Cluster, Join, peer_urls};
use crate::base::limits::{JOIN_WARNING_INTERVAL, PEER_HANDSHAKE_TIMEOUT, SAME_RESTORE_TERMS};
use crate::base::logging::warnings::warn_rate_limited;
use crate::base::os::open_files::ConnectionKind;
use crate::base::os::random::random_u64;
use crate::base::urls::Url;
use crate::datadir::{exclusion, old_directories};
use crate::member::execution::{Execution, Sockets};
use crate::member::plan::{Action, Joining};
use crate::member::start_error::StartError;
use crate::net::connections::accept::LimitedListener;
use crate::net::connections::listeners::Port;
use crate::net::connections::socket::Socket;
use crate::net::dialer::{Dialer, open, within};
use crate::node::peers::calls;
use futures_util::StreamExt as _;
use futures_util::future::select_all;
use futures_util::stream::FuturesUnordered;
use proto::members::HealthReport;
use raft::Incarnation;
use replica::Marks;
use std::cell::LazyCell;
use std::net::{SocketAddr, UdpSocket};
use std::time::{Duration, UNIX_EPOCH};
use std::{fs, io};
use tasks::join_few;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::time::timeout;
use tracing::warn;
use wal::FileDisk;

/// The shortest time for which a member holds its ports while another one is bound but silent.
const HOLD_MIN: Duration = Duration::from_millis(500);

/// A URL, and one of its addresses; none for a Unix socket.
type Place<'a> = (&'a Url, Vec<SocketAddr>);

/// The result of one look at the other members.
enum Look {
    /// All their ports were closed while this member held these.
    Alone(Sockets),
    /// A member runs at this URL.
    Running(Url),
    /// The port of this URL was bound, but not served.
    Silent(Url),
    /// A silent port has turned out to be this member's.
    Itself,
}

impl Execution<'_> {
    /// Returns the cluster in which a member with a log continues, and its ports.
    pub(super) fn resume(&mut self, cluster: Cluster) -> Result<(Cluster, Sockets), StartError> {
        if let Some(join) = self.config.bootstrap.join.iter().flatten().find(|it| it.request.adds) {
            match self.term_before_first_start(&cluster) {
                Some(term) => return self.serve_alone_or_join(cluster, term, join),
                None => self.check_not_replaced(&cluster, &join.urls)?,
            }
        }
        self.bind(&cluster).map(|sockets| (cluster, sockets))
    }

    /// Returns the term of a sole restored member that has never written an entry.
    fn term_before_first_start(&self, cluster: &Cluster) -> Option<u64> {
        let disk = FileDisk::open_read_only(&self.dir.files).ok()?;
        let incarnation = wal::incarnation(&disk).ok()?;
        // These facts spare almost every start the reading of its log.
        let may_be_new = cluster.known.all.len() == 1
            && cluster.known.refoundings() == 1
            && incarnation.start == Incarnation::of_unnamed_log(incarnation.id).start;
        let examine = || wal::examine(&disk, &wal::Options::default()).ok()?.recovered;
        let log = may_be_new.then(examine)??;
        (log.base.index == 1 && log.entry_ids.is_empty()).then_some(log.hard_state.term)
    }

    fn serve_alone_or_join(
        &mut self,
        cluster: Cluster,
        term: u64,
        join: &Join,
    ) -> Result<(Cluster, Sockets), StartError> {
        let mut own = Vec::new();
        let (url, other) = loop {
            // A random time, so that one of two members releases its ports first.
            let hold = HOLD_MIN + Duration::from_millis(random_u64()? % 1000);
            let url =
                match self.wait(self.look(self.bind(&cluster)?, &join.urls, &mut own, hold))? {
                    Look::Alone(sockets) => return Ok((cluster, sockets)),
                    Look::Running(url) => match self.wait(self.report_with_data(&url))? {
                        Some(other) => break (url, other),
                        None => url,
                    },
                    Look::Itself => continue,
                    Look::Silent(url) => url,
                };
            warn_rate_limited(format!(
                "this restored member waits for the process at {url}, which may be another restored \
                 member. If that process is not a member, stop it, or remove its URL from --join"
            ));
        };
        self.check_same_restore(term, &url, other)?;
        warn!(%url, "another member was restored at the same time; joining it instead of serving alone");
        // Before the join, so that a later start cannot serve this data whatever it finds.
        let set_aside = exclusion::set_aside(&self.lock()?, random_u64()?);
        set_aside.map_err(StartError::at(&self.dir.root))?;
        self.run(Action::Join(Joining { join: join.clone(), owner: None, unresolved: None }))
    }

    /// Returns the report of the member at a URL, or pauses if there is none. One that is still joining
    /// has no log yet, and so cannot tell the origin of its cluster's data.
    async fn report_with_data(&self, url: &Url) -> Option<HealthReport> {
        let other = report(&self.addresses.dialer, url, 2 * JOIN_WARNING_INTERVAL).await;
        let other = other.filter(|it| it.history_number != 0);
        if other.is_none() {
            tokio::time::sleep(HOLD_MIN).await;
        }
        other
    }

    /// Fails unless the `other` member was restored from the same data as this one, at about its
    /// `term`, and beyond the revisions of this member's old data directories.
    fn check_same_restore(
        &self,
        term: u64,
        url: &Url,
        other: HealthReport,
    ) -> Result<(), StartError> {
        let is_twin = other.term.abs_diff(term) <= SAME_RESTORE_TERMS
            && other.members.iter().all(|it| it.name != self.config.name);
        let disk = FileDisk::open_read_only(&self.dir.files).ok();
        let own = disk.and_then(|it| replica::origin_of_newest(&it));
        let Some(own) = own.filter(|_| is_twin) else {
            return Err(self.exclude(&format!("another cluster runs at {url}")));
        };
        // The other members of this restore may be on this machine.
        let is_old = |owner: wal::Identity| other.members.iter().all(|it| it.id != owner.member);
        let other = calls::origin_of(&other);
        let (there, here) = (other.first_revision(), own.first_revision());
        // A higher revision alone proves nothing: a late restore also passes the first uploads of
        // the other member.
        let is_used = || {
            let used = old_directories::near(&self.dir.root, is_old, |text| warn!("{text}"));
            used.is_some_and(|it| it.0 >= old_directories::reused_from(other.revision, there))
        };
        let difference = if !own.is_same_data(other) {
            "from other data"
        } else if there < here && is_used() {
            "to revisions that may have been used before"
        } else {
            return Ok(());
        };
        Err(self.exclude(&format!(
            "another cluster runs at {url}, and was restored {difference} (revision {there} there, \
             and {here} here)"
        )))
    }

    /// Looks at the other members. Releases the `sockets` if one is still silent after `hold`, and adds
    /// the places that lead to them to `own`.
    async fn look<'a>(
        &self,
        sockets: Sockets,
        urls: &'a [Url],
        own: &mut Vec<Place<'a>>,
        hold: Duration,
    ) -> Look {
        let dialer = &self.addresses.dialer;
        let places = join_few(urls.iter().map(|url| self.places(url))).await.into_iter().flatten();
        let places = Vec::from_iter(places.filter(|it| !own.contains(it)));
        let connected = connect(&places).await;
        let Some(&(&(first, _), _)) = connected.first() else { return Look::Alone(sockets) };
        let greet = async |(&(url, _), socket): (&Place<'a>, Socket)| {
            calls::greet(dialer, url, socket).await.map(|_| url)
        };
        let mut greetings = FuturesUnordered::from_iter(connected.into_iter().map(greet));
        // A connection that fails was closed by its port's owner, or leads to no member.
        let mut running = std::pin::pin!(async {
            while let Some(greeted) = greetings.next().await {
                if let Ok(url) = greeted {
                    return Some(Look::Running(url.clone()));
                }
            }
            None
        });
        if let Ok(running) = timeout(hold, &mut running).await {
            return running.unwrap_or(Look::Alone(sockets));
        }
        let found = find_own(&sockets, &places).await;
        drop(sockets);
        if !found.is_empty() {
            own.extend(found);
            return Look::Itself;
        }
        let running = timeout(JOIN_WARNING_INTERVAL, running).await.ok().flatten();
        running.unwrap_or_else(|| Look::Silent(first.clone()))
    }

    /// Returns the places of a URL, without those that the flags show to be this member's.
    async fn places<'a>(&self, url: &'a Url) -> Vec<Place<'a>> {
        if self.config.bootstrap.advertised.contains(url) {
            return Vec::new();
        }
        let found = self.addresses.dialer.look_up(url).await.unwrap_or_default();
        let others = found.into_iter().filter(|it| !self.listens_at(*it)).map(|it| vec![it]);
        others.chain(url.socket_path().map(|_| Vec::new())).map(|it| (url, it)).collect()
    }

    fn listens_at(&self, address: SocketAddr) -> bool {
        let urls = self.config.listen_peer_urls.iter().chain(&self.config.listen_client_urls);
        urls.flat_map(Url::listen_address).any(|own| receives(own, address))
    }

    /// Fails if the cluster has no leader, and one of its members was restored after this one's last
    /// write. A majority of old members would otherwise accept writes beside that, or expel it.
    fn check_not_replaced(&self, cluster: &Cluster, urls: &[Url]) -> Result<(), StartError> {
        let Some(written) = self.last_write_milliseconds() else { return Ok(()) };
        // A member of this timeline has so high a term only if the clocks differ, so the log is rarely read.
        let marks =
            LazyCell::new(|| Marks::of(&FileDisk::open_read_only(&self.dir.files).ok()?).ok());
        let is_successor = |other: &HealthReport| {
            other.term > written
                && marks.as_ref().is_some_and(|it| it.has_other_name(other.history_number))
        };
        let others = cluster.known.present().filter(|it| it.id != cluster.own.into());
        let places = others.flat_map(|it| peer_urls(it).into_iter().map(move |url| (it, url)));
        let look = async |(member, url): (&replica::Member, Url)| {
            let seen = report(&self.addresses.dialer, &url, PEER_HANDSHAKE_TIMEOUT).await?;
            is_from(&seen, &member.name).then_some((url, seen))
        };
        let looks = places.filter(|(_, url)| urls.contains(url)).map(look);
        let successor = self.wait(find_successor(looks, is_successor))?;
        successor.map_or(Ok(()), |url| {
            Err(self.exclude(&format!("the member at {url} was restored as another cluster")))
        })
    }

    /// Returns the Unix time at which the log was last written.
    fn last_write_milliseconds(&self) -> Option<u64> {
        let files = fs::read_dir(&self.dir.files).ok()?.flatten();
        let log = files.filter(|it| it.file_name().to_str().is_some_and(wal::is_log_file));
        let last = log.filter_map(|it| it.metadata().ok()?.modified().ok()).max()?;
        last.duration_since(UNIX_EPOCH).ok()?.as_millis().try_into().ok()
    }

    /// Refuses this start and later ones, at which the other cluster may be down.
    fn exclude(&self, cause: &str) -> StartError {
        StartError::Excluded(exclusion::record_other_cluster(self.dir, cause))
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

/// Closes the connections to the ports of a member that waits for a cluster to join, so that a
/// restored member does not wait for it in turn. Returns only if it cannot listen.
pub(super) async fn turn_away(sockets: &Sockets) -> io::Error {
    // A join that succeeds sooner keeps the connections that the leader and clients open.
    tokio::time::sleep(PEER_HANDSHAKE_TIMEOUT).await;
    match listeners(sockets) {
        Ok(listeners) => loop {
            drop(accept(&listeners).await);
        },
        Err(error) => error,
    }
}

/// Returns the places that lead to these `sockets`, as through a TCP proxy or a port mapping. Each
/// place is sent a random number, which then arrives here.
///
/// This closes the connections of other members, so the caller must look again before it serves.
async fn find_own<'a>(sockets: &Sockets, places: &[Place<'a>]) -> Vec<Place<'a>> {
    let Ok(listeners) = listeners(sockets) else { return Vec::new() };
    let (mut sent, mut own, mut reads) = (Vec::new(), Vec::new(), FuturesUnordered::new());
    for (place, mut socket) in connect(places).await {
        if let Ok(number) = random_u64()
            && socket.write_u64(number).await.is_ok()
        {
            sent.push((number, place, socket));
        }
    }
    let read = async |mut socket: Socket| socket.read_u64().await;
    let receive = async {
        loop {
            tokio::select! {
                socket = accept(&listeners) => reads.push(read(socket)),
                Some(read) = reads.next() => {
                    let found = sent.iter().find(|it| read.as_ref().ok() == Some(&it.0));
                    own.extend(found.map(|it| it.1.clone()));
                }
            }
        }
    };
    let _: Result<(), _> = timeout(HOLD_MIN, receive).await;
    own
}

/// Returns the places whose ports are open, each with a connection.
async fn connect<'p, 'a>(places: &'p [Place<'a>]) -> Vec<(&'p Place<'a>, Socket)> {
    let sockets =
        join_few(places.iter().map(|(url, addresses)| open(url, addresses.clone()))).await;
    places.iter().zip(sockets).filter_map(|(place, socket)| Some((place, socket.ok()?))).collect()
}

/// Returns listeners for the ports that `--join` may name.
fn listeners(sockets: &Sockets) -> io::Result<Vec<LimitedListener>> {
    let limited = |port: &Port| {
        LimitedListener::new(port.try_clone()?, ConnectionKind::Peers, &sockets.files)
    };
    sockets.listeners.peers.iter().chain(&sockets.listeners.clients).map(limited).collect()
}

async fn accept(listeners: &[LimitedListener]) -> Socket {
    let ((incoming, ..), ..) = select_all(listeners.iter().map(|it| Box::pin(it.next()))).await;
    incoming.socket
}

async fn report(dialer: &Dialer, url: &Url, limit: Duration) -> Option<HealthReport> {
    within(limit, calls::health_at(dialer, url)).await.ok()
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

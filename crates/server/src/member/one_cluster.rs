//! Makes one restore result in one cluster, by looking at the URLs of `--join` before a start.
//!
//! A sole restored member would serve at once, so the members of a restore on several machines exclude
//! each other with their ports. Each binds its ports first and looks at the others' second, so of any
//! two at least one sees the other. A member serves only if it has found every other port closed
//! while it held its own. The others join it.
//!
//! An old member that was down during a restore refuses to start beside the restored cluster.

use crate::base::cluster::{Cluster, Join, peer_urls};
use crate::base::limits::{JOIN_WARNING_INTERVAL, PEER_HANDSHAKE_TIMEOUT};
use crate::base::logging::warnings::warn_rate_limited;
use crate::base::os::open_files::ConnectionKind;
use crate::base::os::random::random_u64;
use crate::base::urls::Url;
use crate::datadir::exclusion;
use crate::member::execution::{Execution, Sockets};
use crate::member::plan::{Action, Joining};
use crate::member::start_error::StartError;
use crate::net::connections::accept::LimitedListener;
use crate::net::connections::listeners::Port;
use crate::net::connections::socket::Socket;
use crate::net::dialer::{Dialer, open, within};
use crate::node::peers::{calls, founding};
use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use proto::etcdserverpb::ResponseHeader;
use proto::monitor::OverviewResponse;
use raft::Incarnation;
use std::io;
use std::net::{SocketAddr, UdpSocket};
use std::time::Duration;
use tasks::join_few;
use tokio::time::timeout;
use tracing::warn;
use wal::{FileDisk, Recovered};

/// Maximum difference between the first terms of members that count as one restore. The term of a
/// restored member is the Unix time in milliseconds, and machines differ in the time that they take.
const SAME_RESTORE_TERMS: u64 = 10 * 60 * 1000;
/// A term that only a cluster reaches whose first term was that time.
const RESTORED_TERM_MIN: u64 = 1 << 40;
/// The shortest time for which a member holds its ports while another one is bound but silent.
const HOLD_MIN: Duration = Duration::from_millis(500);

/// The result of one look at the other members.
enum Look {
    /// All their ports were closed while this member held these.
    Alone(Sockets),
    /// A member runs at this URL.
    Running(Url),
    /// The port of this URL was bound, but not served.
    Silent(Url),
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
        let incarnation =
            wal::incarnation(&FileDisk::open_read_only(&self.dir.files).ok()?).ok()?;
        // These facts spare almost every start the reading of its log.
        let may_be_new = cluster.known.all.len() == 1
            && cluster.known.refoundings() == 1
            && incarnation.start == Incarnation::of_unnamed_log(incarnation.id).start;
        let log = may_be_new.then(|| self.read_log())??;
        (log.base.index == 1 && log.entry_ids.is_empty()).then_some(log.hard_state.term)
    }

    fn read_log(&self) -> Option<Recovered> {
        let disk = FileDisk::open_read_only(&self.dir.files).ok()?;
        wal::examine(&disk, &wal::Options::default()).ok()?.recovered
    }

    fn serve_alone_or_join(
        &mut self,
        cluster: Cluster,
        term: u64,
        join: &Join,
    ) -> Result<(Cluster, Sockets), StartError> {
        let url = loop {
            // A random time, so that one of two members releases its ports first.
            let hold = HOLD_MIN + Duration::from_millis(random_u64()? % 1000);
            match self.wait(self.look(self.bind(&cluster)?, &join.urls, hold))? {
                Look::Alone(sockets) => return Ok((cluster, sockets)),
                Look::Running(url) => break url,
                Look::Silent(url) => warn_rate_limited(format!(
                    "this restored member waits for the process at {url}, which may be restored too. \
                     If that is no member, stop it, or remove its URL from --join"
                )),
            }
        };
        let other = self.wait(overview(&self.addresses.dialer, &url, 2 * JOIN_WARNING_INTERVAL))?;
        let is_same_restore = other.is_some_and(|(header, other)| {
            header.raft_term.abs_diff(term) <= SAME_RESTORE_TERMS
                && other.members.iter().all(|it| it.name != self.config.name)
        });
        if !is_same_restore {
            return Err(self.exclude(&format!("another cluster runs at {url}")));
        }
        warn!(%url, "another member was restored at the same time; joining it instead of serving alone");
        // Before the join, so that a later start cannot serve this data whatever it finds.
        let set_aside = exclusion::set_aside(&self.lock()?, random_u64()?);
        set_aside.map_err(StartError::at(&self.dir.root))?;
        self.run(Action::Join(Joining { join: join.clone(), owner: None, unresolved: None }))
    }

    /// Looks at the other members. Releases the `sockets` if one is still silent after `hold`.
    async fn look(&self, sockets: Sockets, urls: &[Url], hold: Duration) -> Look {
        let dialer = &self.addresses.dialer;
        let connected = join_few(urls.iter().map(|url| self.connect(url))).await;
        let connected = Vec::from_iter(connected.into_iter().flatten());
        let Some(&(first, _)) = connected.first() else { return Look::Alone(sockets) };
        let greet = async |(url, socket)| calls::greet(dialer, url, socket).await.map(|_| url);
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
        drop(sockets);
        let running = timeout(JOIN_WARNING_INTERVAL, running).await.ok().flatten();
        running.unwrap_or_else(|| Look::Silent(first.clone()))
    }

    /// Connects to each address of a URL that is not this member's.
    async fn connect<'a>(&self, url: &'a Url) -> Vec<(&'a Url, Socket)> {
        if self.config.bootstrap.advertised.contains(url) {
            return Vec::new();
        }
        let found = self.addresses.dialer.look_up(url).await.unwrap_or_default();
        let others = found.into_iter().filter(|it| !self.listens_at(*it)).map(|it| vec![it]);
        let places = others.chain(url.socket_path().map(|_| Vec::new()));
        let sockets = join_few(places.map(|addresses| open(url, addresses))).await;
        sockets.into_iter().flatten().map(|socket| (url, socket)).collect()
    }

    fn listens_at(&self, address: SocketAddr) -> bool {
        let urls = self.config.listen_peer_urls.iter().chain(&self.config.listen_client_urls);
        let is_local = || UdpSocket::bind((address.ip(), 0)).is_ok();
        urls.flat_map(Url::listen_address).any(|own| {
            own == address
                || own.port() == address.port() && own.ip().is_unspecified() && is_local()
        })
    }

    /// Fails if the cluster has no leader, and one of its members has since been restored as another
    /// cluster. A majority of old members would otherwise accept writes beside that.
    fn check_not_replaced(&self, cluster: &Cluster, urls: &[Url]) -> Result<(), StartError> {
        let others = cluster.known.present().filter(|it| it.id != cluster.own.into());
        let places = others.flat_map(|it| peer_urls(it).into_iter().map(move |url| (it, url)));
        let look = async |(member, url): (&replica::Member, Url)| {
            let (header, seen) =
                overview(&self.addresses.dialer, &url, PEER_HANDSHAKE_TIMEOUT).await?;
            let is_it =
                |it: &proto::monitor::Peer| it.id == header.member_id && it.name == member.name;
            seen.members.iter().any(is_it).then_some((url, header, seen.leader))
        };
        let successor = self.wait(async {
            let places = places.filter(|(_, url)| urls.contains(url));
            let (mut looks, mut successor) = (FuturesUnordered::from_iter(places.map(look)), None);
            while let Some(found) = looks.next().await {
                match found {
                    Some((url, header, _)) if header.cluster_id != cluster.id.0 => {
                        successor = successor.max(Some((header.raft_term, url.to_string())));
                    }
                    Some((_, _, 1..)) => return None,
                    _ => {}
                }
            }
            successor.filter(|(term, _)| *term >= RESTORED_TERM_MIN)
        })?;
        match successor {
            Some((term, url)) if self.read_log().is_some_and(|it| it.hard_state.term < term) => {
                Err(self.exclude(&format!("the member at {url} was restored as another cluster")))
            }
            _ => Ok(()),
        }
    }

    /// Refuses this start and later ones, at which the other cluster may be down.
    fn exclude(&self, cause: &str) -> StartError {
        StartError::Excluded(exclusion::record_other_cluster(self.dir, cause))
    }
}

/// Closes the connections to the peer ports of a member that waits for a cluster to join, so that a
/// restored member does not wait for it in turn. Returns only if it cannot listen.
pub(super) async fn turn_away(sockets: &Sockets) -> io::Error {
    // A join that succeeds sooner keeps the connection that the leader opens.
    tokio::time::sleep(PEER_HANDSHAKE_TIMEOUT).await;
    let limited = |port: &Port| {
        LimitedListener::new(port.try_clone()?, ConnectionKind::Peers, &sockets.files)
    };
    match sockets.listeners.peers.iter().map(limited).collect::<io::Result<Vec<_>>>() {
        Ok(peers) => loop {
            founding::listen(&peers, &Cluster::default()).await;
        },
        Err(error) => error,
    }
}

async fn overview(
    dialer: &Dialer,
    url: &Url,
    limit: Duration,
) -> Option<(ResponseHeader, OverviewResponse)> {
    let overview = within(limit, calls::overview_at(dialer, url)).await.ok()?;
    Some((overview.header?, overview))
}

//! The identity of this member: from its data directory or, at the first start, from the flags.

use crate::base::cluster::{Cluster, Join, label, peer_urls, voter};
use crate::base::identity;
use crate::base::urls::{Url, are_equal};
use crate::datadir::exclusion;
use crate::datadir::rebuild::{Rebuilt, rebuild};
use crate::datadir::text_files::{self, Contents};
use crate::member::new_cluster;
use crate::net::addresses::PeerAddresses;
use crate::settings::discovery::{self, Discovery};
use crate::settings::error::ConfigError;
use crate::settings::flags::Flags;
use crate::settings::registry::{self, Registry};
use crate::settings::typed_values::{invalid, urls};
use proto::members::JoinRequest;
use replica::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;

/// The cluster that the flags describe, and this member's URLs if they are still to be compared.
type Initial = (Cluster, Option<(Vec<Url>, Vec<Url>)>);

fn advertised(given: &Flags) -> Result<Vec<Url>, ConfigError> {
    urls(given, "initial-advertise-peer-urls")
}

/// Returns `--initial-advertise-peer-urls`. Its default counts only for a member that is listed
/// without peer URLs, because they were lost with the `MEMBERS` file.
pub fn advertise_peer_urls(
    given: &Flags,
    cluster: &Cluster,
) -> Result<Option<Vec<Url>>, ConfigError> {
    let is_given = given.given("initial-advertise-peer-urls").is_some_and(|urls| !urls.is_empty());
    let own = cluster.known.get(cluster.own.into());
    let is_needed = own.is_some_and(|own| own.peer_urls.is_empty());
    (is_given || is_needed).then(|| advertised(given)).transpose()
}

/// Returns the cluster that the flags describe for a first start, without reading any directory.
pub fn founding_cluster(given: &Flags) -> Result<Cluster, ConfigError> {
    initial(given, given.value("name")).map(|(cluster, _)| cluster)
}

fn initial(given: &Flags, name: &str) -> Result<Initial, ConfigError> {
    let advertised = advertised(given)?;
    let token = given.value("initial-cluster-token");
    let initial = initial_cluster(given, name, &advertised)?;
    let own = own_entry(&initial, name)?;
    let to_compare = if are_equal(own, &advertised) {
        None
    } else if own.iter().chain(&advertised).any(|url| url.socket_path().is_some()) {
        return Err(ConfigError::not_equal(name, own, &advertised));
    } else {
        match (addresses(own), addresses(&advertised)) {
            (Some(own), Some(advertised)) if own == advertised => None,
            (Some(_), Some(_)) => return Err(ConfigError::not_equal(name, own, &advertised)),
            _ => Some((own.to_vec(), advertised.clone())),
        }
    };
    let own = identity::member_id(own, token);
    let member =
        |(name, urls): (&String, &Vec<Url>)| voter(identity::member_id(urls, token), name, urls);
    let members: Vec<Member> = initial.iter().map(member).collect();
    let id = identity::cluster_id(members.iter().map(|member| member.id.into()));
    Ok((Cluster::new(id, own, members), to_compare))
}

/// Reads whom a member asks that is new in a running cluster; `None` if it is one of the first.
fn join(given: &Flags, name: &str) -> Result<Option<Join>, ConfigError> {
    let adds = !given.value("join").is_empty();
    let replaces = given.value("replace").to_owned();
    if !adds && !replaces.is_empty() {
        return Err(ConfigError::Conflict(
            "--replace needs --join with the address of a running member".to_owned(),
        ));
    }
    let mut own = advertised(given)?;
    let urls = if adds {
        let url = |text: &str| {
            let own_scheme = if own.iter().any(Url::is_tls) { "https://" } else { "http://" };
            let scheme = if text.contains("://") { "" } else { own_scheme };
            Url::parse(&format!("{scheme}{}", text.trim()))
        };
        let urls: Result<_, _> = given.value("join").split_terminator(',').map(url).collect();
        urls.map_err(|error| ConfigError::Url { flag: "join", error })?
    } else if given.value("initial-cluster-state") != "existing" {
        return Ok(None);
    } else if given.value("discovery-srv").is_empty() {
        let mut members = initial_cluster(given, name, &own)?;
        own = own_entry(&members, name)?.to_vec();
        members.remove(name);
        members.into_values().flatten().collect()
    } else {
        // Discovery fills in the URLs.
        Vec::new()
    };
    let request = JoinRequest { adds, replaces, ..Join::request(name, &own) };
    Ok(Some(Join { urls, request }))
}

/// The cluster and this member in it, and where else the others may be.
#[derive(Default)]
pub struct Membership {
    pub join: Option<Join>,
    pub discovery: Option<Discovery>,
    pub registry: Option<Registry>,
    pub cluster: Cluster,
    pub addresses: PeerAddresses,
    pub urls_to_compare: Option<(Vec<Url>, Vec<Url>)>,
}

pub fn read_membership(
    given: &Flags,
    name: &str,
    data_dir: &Path,
    warnings: &mut Vec<String>,
) -> Result<Membership, ConfigError> {
    let discovery = match discovery::domain(given)? {
        Some(domain) => Some(Discovery::new(given, domain, advertised(given)?)),
        None => None,
    };
    let has_registry = registry::is_named(given)?;
    let is_discovered = has_registry || discovery.is_some();
    let flags = initial(given, name).ok().filter(|_| !is_discovered).map(|(flags, _)| flags);
    let stored = match stored_cluster(given, flags.as_ref(), data_dir, warnings) {
        Some(Stored::Complete(stored)) => stored,
        Some(Stored::Partial(partial)) => return ask_peers(given, name, &partial, discovery),
        None if has_registry => {
            let registry = Some(Registry::of_flags(given, advertised(given)?)?);
            return Ok(Membership { registry, ..Membership::default() });
        }
        None if discovery.is_some() => {
            return Ok(Membership { join: join(given, name)?, discovery, ..Membership::default() });
        }
        None => {
            discovery::check_without_domain(given)?;
            let join = join(given, name)?;
            let is_added = join.as_ref().is_some_and(|join| join.request.adds);
            let (cluster, urls_to_compare) =
                if is_added { Initial::default() } else { initial(given, name)? };
            return Ok(Membership { join, cluster, urls_to_compare, ..Membership::default() });
        }
    };
    let is_as_founded = flags.is_some_and(|flags| flags.identity() == stored.identity());
    if !is_as_founded || stored.known.version > 0 {
        check_name(&stored, name)?;
    }
    let is_first = stored.first.iter().any(|member| member.id == stored.own.into());
    if !is_first || !given.value("join").is_empty() {
        check_not_new_member(given, &stored, name)?;
    } else if !is_as_founded && !is_discovered {
        warnings.push(format!(
            "the IDs derived from --initial-cluster and --initial-cluster-token apply to the first \
             start only: the data directory belongs to member {} of cluster {}",
            stored.own, stored.id
        ));
    }
    let addresses = addresses_with_hints(given, name, &stored);
    Ok(Membership { cluster: stored, addresses, ..Membership::default() })
}

/// The cluster in a data directory.
enum Stored {
    /// Enough to start from.
    Complete(Cluster),
    /// `MEMBERS` is lost, and the other files lack founders or peer URLs.
    Partial(Cluster),
}

/// Reads the cluster from the data directory. Returns `None` if there is no log, or its metadata is
/// unreadable, which opening the log reports.
fn stored_cluster(
    given: &Flags,
    flags: Option<&Cluster>,
    data_dir: &Path,
    warnings: &mut Vec<String>,
) -> Option<Stored> {
    let is_joining = given.value("force-new-cluster") != "true"
        && (!given.value("join").is_empty() || given.value("initial-cluster-state") == "existing");
    let has_log = matches!(text_files::inspect(data_dir), Ok(Contents::Log));
    if !has_log || is_joining && exclusion::is_stale(data_dir) {
        return None;
    }
    let fault = match text_files::read_members(data_dir) {
        Ok(Some(cluster)) => return Some(Stored::Complete(cluster)),
        Ok(None) => "MEMBERS is missing".to_owned(),
        Err(error) => error.to_string(),
    };
    let from_flags = flags.map_or(&[][..], |flags| &flags.first);
    let is_forced =
        given.value("force-new-cluster") == "true" && !new_cluster::was_forced(data_dir);
    let (stored, source) = match rebuild(data_dir, from_flags) {
        Ok(Rebuilt { latest, .. }) if is_forced && latest.is_valid() => {
            (Some(Stored::Complete(latest)), "the checkpoint and the log".to_owned())
        }
        Ok(Rebuilt { complete: Some(cluster), .. }) => {
            (Some(Stored::Complete(cluster)), "the checkpoint and the log".to_owned())
        }
        Ok(Rebuilt { latest, .. }) => (Some(Stored::Partial(latest)), "the peers".to_owned()),
        Err(error) => (None, format!("the flags, because the log is unreadable: {error}")),
    };
    let path = data_dir.display();
    warnings.push(format!("data directory {path}: {fault}; rebuilding it from {source}"));
    stored
}

/// Prepares a request for the member list, to every address that the flags or the log have. DNS is
/// used only if they have none.
fn ask_peers(
    given: &Flags,
    name: &str,
    partial: &Cluster,
    discovery: Option<Discovery>,
) -> Result<Membership, ConfigError> {
    let addresses = addresses_with_hints(given, name, partial);
    let mut urls = join(given, name)?.map_or_else(Vec::new, |join| join.urls);
    let others = partial.known.present().filter(|member| member.id != partial.own.into());
    let mut flagged = initial_cluster(given, name, &[]).unwrap_or_default();
    flagged.remove(name);
    for url in others.flat_map(|member| addresses.of(member)).chain(flagged.into_values().flatten())
    {
        if !urls.contains(&url) {
            urls.push(url);
        }
    }
    let discovery = discovery.filter(|_| urls.is_empty());
    let join = Some(Join { urls, request: Join::request(name, &advertised(given)?) });
    Ok(Membership { join, discovery, addresses, ..Membership::default() })
}

/// Checks that a member does not start under the name of another one, as it does when two
/// directories are mixed up. Addresses prove nothing, because members may exchange them.
fn check_name(stored: &Cluster, name: &str) -> Result<(), ConfigError> {
    let own = stored.known.get(stored.own.into());
    let is_renamed = own.is_some_and(|own| !own.name.is_empty() && own.name != name);
    match stored.known.all.iter().find(|member| member.name == name) {
        Some(other) if is_renamed => Err(ConfigError::Conflict(format!(
            "the data directory belongs to member {}, but the flags describe member {}: check \
             --data-dir and --name",
            label(&stored.known, stored.own.into()),
            label(&stored.known, other.id)
        ))),
        _ => Ok(()),
    }
}

/// Checks that the name and the peer URLs have not both changed, as they have when a directory is
/// copied to a machine that is to become a new member.
fn check_not_new_member(given: &Flags, stored: &Cluster, name: &str) -> Result<(), ConfigError> {
    let Some(own) = stored.known.get(stored.own.into()) else { return Ok(()) };
    let advertised = advertise_peer_urls(given, stored)?;
    let has_moved = advertised.is_some_and(|urls| !are_equal(&urls, &peer_urls(own)));
    if has_moved && !own.name.is_empty() && own.name != name {
        return Err(ConfigError::Conflict(format!(
            "the data directory belongs to member {}, which has a different name and peer URLs; \
             to join as a new member, use an empty --data-dir",
            label(&stored.known, own.id)
        )));
    }
    Ok(())
}

/// Returns the addresses of the members, with those in `--initial-cluster` as hints: when all
/// members move at once, no quorum can publish the new ones.
fn addresses_with_hints(given: &Flags, name: &str, stored: &Cluster) -> PeerAddresses {
    let addresses = PeerAddresses::default();
    let flagged = initial_cluster(given, name, &[]).unwrap_or_default();
    for member in stored.known.present().filter(|member| member.id != stored.own.into()) {
        let (listed, urls) = (peer_urls(member), flagged.get(&member.name).into_iter().flatten());
        addresses.hint(member.id, urls.filter(|url| !listed.contains(url)).cloned());
    }
    addresses
}

/// Reads `--initial-cluster`: URLs by the names of members. A name may have several URLs; no URL may occur
/// twice.
fn initial_cluster(
    given: &Flags,
    name: &str,
    advertise_peer_urls: &[Url],
) -> Result<BTreeMap<String, Vec<Url>>, ConfigError> {
    const FLAG: &str = "initial-cluster";
    let Some(text) = given.given(FLAG) else {
        return Ok(BTreeMap::from([(name.to_owned(), advertise_peer_urls.to_vec())]));
    };
    let mut members: BTreeMap<String, Vec<Url>> = BTreeMap::new();
    // `member add` prints no name for others that have not started yet.
    let is_existing = given.value("initial-cluster-state") == "existing";
    for part in text.split(',').filter(|part| !part.trim().is_empty()) {
        let (name, url) = part
            .split_once('=')
            .filter(|(name, _)| is_existing || !name.trim().is_empty())
            .ok_or_else(|| {
                invalid(given, FLAG, format!("{part:?} is not name=http://host:port"))
            })?;
        let url = Url::parse(url).map_err(|error| ConfigError::Url { flag: FLAG, error })?;
        if members.values().flatten().any(|known| *known == url) {
            return Err(ConfigError::Conflict(format!("--{FLAG} has {url} twice")));
        }
        members.entry(name.trim().to_owned()).or_default().push(url);
    }
    Ok(members)
}

/// Finds this member's URLs in `--initial-cluster`.
fn own_entry<'a>(
    initial: &'a BTreeMap<String, Vec<Url>>,
    name: &str,
) -> Result<&'a [Url], ConfigError> {
    let Some(own) = initial.get(name) else {
        let names: Vec<&str> = initial.keys().map(String::as_str).collect();
        return Err(ConfigError::Conflict(format!(
            "--name {name:?} is not in --initial-cluster, which has {}",
            names.join(", ")
        )));
    };
    Ok(own)
}

/// Returns the addresses of URLs, if no resolver is needed for that.
fn addresses(urls: &[Url]) -> Option<BTreeSet<SocketAddr>> {
    urls.iter().map(|url| url.listen_address().ok()).collect()
}

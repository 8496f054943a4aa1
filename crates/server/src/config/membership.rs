//! The identity of this member: from its data directory or, at the first start, from the flags.

use crate::config::addresses::PeerAddresses;
use crate::config::cluster::{Cluster, Join, label, peer_urls, voter};
use crate::config::error::ConfigError;
use crate::config::flags::Flags;
use crate::config::identity::{self, Id};
use crate::config::typed_values::{invalid, urls};
use crate::config::urls::Url;
use crate::process::data_dir::{self, Contents};
use proto::members::JoinRequest;
use replica::{FeatureLevel, Member};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::Path;

/// The cluster that the flags describe, and this member's URLs if they are still to be compared.
type Initial = (Cluster, Option<(Vec<Url>, Vec<Url>)>);

fn advertised(given: &Flags) -> Result<Vec<Url>, ConfigError> {
    let advertised = urls(given, "initial-advertise-peer-urls")?;
    for url in &advertised {
        let flag = "initial-advertise-peer-urls";
        url.check_for_peers().map_err(|error| ConfigError::Url { flag, error })?;
    }
    Ok(advertised)
}

fn initial(given: &Flags, name: &str) -> Result<Initial, ConfigError> {
    let advertised = advertised(given)?;
    let token = given.value("initial-cluster-token");
    let initial = initial_cluster(given, name, &advertised)?;
    let own = own_entry(&initial, name)?;
    let to_compare = if sorted(own) == sorted(&advertised) {
        None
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
            let scheme = if text.contains("://") { "" } else { "http://" };
            let url = Url::parse(&format!("{scheme}{}", text.trim()))?;
            url.check_for_peers().map(|()| url)
        };
        let urls: Result<_, _> = given.value("join").split_terminator(',').map(url).collect();
        urls.map_err(|error| ConfigError::Url { flag: "join", error })?
    } else if given.value("initial-cluster-state") == "existing" {
        let mut members = initial_cluster(given, name, &own)?;
        own = own_entry(&members, name)?.to_vec();
        members.remove(name);
        members.into_values().flatten().collect()
    } else {
        return Ok(None);
    };
    let request = JoinRequest {
        name: name.to_owned(),
        peer_urls: own.iter().map(Url::to_string).collect(),
        adds,
        replaces,
        member_id: 0,
        feature_level: FeatureLevel::LATEST.0,
    };
    Ok(Some(Join { urls, request }))
}

/// The cluster and this member in it, and where else the others may be.
#[derive(Default)]
pub struct Membership {
    pub join: Option<Join>,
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
    let Some(stored) = stored_cluster(data_dir, warnings) else {
        let join = join(given, name)?;
        let is_added = join.as_ref().is_some_and(|join| join.request.adds);
        let (cluster, urls_to_compare) =
            if is_added { Initial::default() } else { initial(given, name)? };
        return Ok(Membership { join, cluster, urls_to_compare, ..Membership::default() });
    };
    let flags = initial(given, name).ok().map(|(flags, _)| flags);
    let moved = flags.as_ref().map_or_else(BTreeMap::new, |flags| moved_members(&stored, flags));
    check_name(&stored, name)?;
    let is_first = stored.first.iter().any(|member| member.id == stored.own.into());
    if is_first && given.value("join").is_empty() {
        warnings.extend(difference(&stored, flags)?);
    } else if given.given("initial-advertise-peer-urls").is_some() {
        warnings.extend(other_urls(&stored, name, &advertised(given)?)?);
    }
    if !moved.is_empty() {
        warnings.push(
            "--initial-cluster has different peer URLs than the data directory; dialling both. To \
             change them permanently, run `raft-kv member update`"
                .to_owned(),
        );
    }
    let addresses = PeerAddresses::default();
    moved.into_iter().for_each(|(id, urls)| addresses.hint(id.into(), urls));
    Ok(Membership { cluster: stored, addresses, ..Membership::default() })
}

/// Reads the cluster from the data directory. If that has none, the flags count, and whether they are right
/// shows when the log is opened.
fn stored_cluster(data_dir: &Path, warnings: &mut Vec<String>) -> Option<Cluster> {
    if !matches!(data_dir::inspect(data_dir), Ok(Contents::Log)) {
        return None;
    }
    data_dir::read_members(data_dir).unwrap_or_else(|error| {
        warnings.push(format!(
            "data directory {}: {error}; taking the membership from --initial-cluster or --join \
             instead",
            data_dir.display()
        ));
        None
    })
}

/// Compares the flags with the data directory. Returns a warning if they describe another cluster.
///
/// # Errors
/// When the flags describe another member of the same cluster: two directories were mixed up, or this one is
/// a copy, and two processes that are one member would break promises to the others.
fn difference(stored: &Cluster, flags: Option<Cluster>) -> Result<Option<String>, ConfigError> {
    match flags {
        Some(flags) if (flags.id, flags.own) == (stored.id, stored.own) => Ok(None),
        Some(flags) if flags.id == stored.id => Err(mixed_up(stored, flags.own)),
        _ => Ok(Some(format!(
            "--initial-cluster, --initial-cluster-token and --initial-advertise-peer-urls apply \
             to the first start only and are ignored: the data directory belongs to member {} of \
             cluster {}",
            stored.own, stored.id
        ))),
    }
}

/// Checks that a member whose id no flags can tell does not start under the name of another one.
fn check_name(stored: &Cluster, name: &str) -> Result<(), ConfigError> {
    let own = stored.known.get(stored.own.into());
    let is_renamed = own.is_some_and(|own| !own.name.is_empty() && own.name != name);
    match stored.known.all.iter().find(|member| member.name == name) {
        Some(other) if is_renamed && stored.known.version > 0 => {
            Err(mixed_up(stored, other.id.into()))
        }
        _ => Ok(()),
    }
}

/// Returns a warning if a member that has joined advertises other URLs than the cluster has for it.
///
/// # Errors
/// When its name is another one, too: the directory was copied to a machine that is to be a new member.
fn other_urls(
    stored: &Cluster,
    name: &str,
    advertised: &[Url],
) -> Result<Option<String>, ConfigError> {
    let has_moved = |own: &&Member| sorted(&peer_urls(own)) != sorted(advertised);
    let Some(own) = stored.known.get(stored.own.into()).filter(has_moved) else { return Ok(None) };
    if !own.name.is_empty() && own.name != name {
        return Err(ConfigError::Conflict(format!(
            "the data directory belongs to member {}, which has a different name and peer URLs; \
             to join as a new member, use an empty --data-dir",
            label(&stored.known, own.id)
        )));
    }
    let urls = own.peer_urls.join(",");
    Ok(Some(format!(
        "--initial-advertise-peer-urls is ignored: peers dial this member at {urls}. To change \
         that, run `raft-kv member update`"
    )))
}

fn mixed_up(stored: &Cluster, other: Id) -> ConfigError {
    ConfigError::Conflict(format!(
        "the data directory belongs to member {}, but the flags describe member {}: check \
         --data-dir and --name",
        label(&stored.known, stored.own.into()),
        label(&stored.known, other.into())
    ))
}

/// Returns the URLs that the flags have for members whose URLs in the data directory differ.
fn moved_members(stored: &Cluster, flags: &Cluster) -> BTreeMap<Id, Vec<Url>> {
    let urls = |member: &Member| {
        let given = peer_urls(flags.first.iter().find(|flags| flags.name == member.name)?);
        (sorted(&given) != sorted(&peer_urls(member))).then_some(given)
    };
    let others = stored.known.all.iter().filter(|member| member.id != stored.own.into());
    others.filter_map(|member| Some((member.id.into(), urls(member)?))).collect()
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
        let url = Url::parse(url).and_then(|url| url.check_for_peers().map(|()| url));
        let url = url.map_err(|error| ConfigError::Url { flag: FLAG, error })?;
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

fn sorted(urls: &[Url]) -> Vec<&Url> {
    let mut urls: Vec<&Url> = urls.iter().collect();
    urls.sort_unstable();
    urls
}

/// Returns the addresses of URLs, if no resolver is needed for that.
fn addresses(urls: &[Url]) -> Option<BTreeSet<SocketAddr>> {
    urls.iter().map(|url| url.listen_address().ok()).collect()
}

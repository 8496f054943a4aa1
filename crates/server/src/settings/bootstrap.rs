//! The flags from which a member without data finds its cluster.

use crate::base::cluster::{Cluster, Join, voter};
use crate::base::identity;
use crate::base::urls::{Url, are_equal};
use crate::settings::discovery::{self, Discovery};
use crate::settings::error::ConfigError;
use crate::settings::flags::Flags;
use crate::settings::registry::{self, Registry};
use crate::settings::typed_values::number;
use crate::settings::typed_values::{invalid, urls};
use proto::members::JoinRequest;
use replica::Member;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::PathBuf;

/// The flags for a first start. A member with data ignores them, so their errors are kept here,
/// and count only if the start needs that part.
#[derive(Clone, Debug)]
pub struct Bootstrap {
    /// The source of the founders.
    pub source: Result<Source, ConfigError>,
    /// The request to a running cluster, with `--join` or `--initial-cluster-state=existing`.
    pub join: Option<Result<Join, ConfigError>>,
    /// The URLs in `--initial-cluster`, by name.
    pub listed: BTreeMap<String, Vec<Url>>,
    /// `--initial-advertise-peer-urls`, or its default.
    pub advertised: Vec<Url>,
    /// Whether that flag is given. Otherwise the member is meant to stay alone.
    pub is_advertised: bool,
    /// `--force-new-cluster`.
    pub forces_new_cluster: bool,
    /// `--repeat-force-new-cluster`.
    pub repeats_forcing: bool,
    /// `--import-etcd-data`.
    pub imports_etcd_data: bool,
    /// `--wal-dir`, which only a takeover reads.
    pub etcd_wal_dir: Option<PathBuf>,
    /// `--wait-for-founders` if it is given. It applies until the cluster has had a leader.
    pub waits_for_founders: Option<bool>,
    /// `--planned-members`, which lowers the plan of a restore.
    pub planned_members: Option<usize>,
}

/// The source of a cluster's founders.
#[derive(Clone, Debug)]
pub enum Source {
    /// `--initial-cluster`, or this member alone.
    Flags(Founders),
    /// `--discovery-srv`.
    Dns(Discovery),
    /// `--discovery-endpoints`.
    Registry(Box<Registry>),
}

/// The cluster that `--initial-cluster` describes.
#[derive(Clone, Debug)]
pub struct Founders {
    pub cluster: Cluster,
    /// This member's URLs there, if only a resolver can tell that they are the advertised ones.
    pub unresolved: Option<Vec<Url>>,
}

impl Bootstrap {
    /// Reads the flags.
    ///
    /// # Errors
    /// When they name several sources, or an invalid URL of this member.
    pub fn of_flags(given: &Flags, name: &str) -> Result<Bootstrap, ConfigError> {
        let (domain, advertised) = (discovery::domain(given)?, advertised(given)?);
        let source = match domain {
            _ if registry::is_named(given)? => {
                Registry::of_flags(given, advertised.clone()).map(|it| Source::Registry(it.into()))
            }
            Some(domain) => Ok(Source::Dns(Discovery::new(given, domain, advertised.clone()))),
            None => discovery::check_without_domain(given)
                .and_then(|()| founders(given, name))
                .map(Source::Flags),
        };
        let imports_etcd_data = given.is_on("import-etcd-data");
        if imports_etcd_data && !given.value("follow").is_empty() {
            return Err(ConfigError::Conflict(
                "--import-etcd-data and --follow exclude each other; remove one".to_owned(),
            ));
        }
        let flag = given.given("initial-advertise-peer-urls");
        Ok(Bootstrap {
            source,
            join: join(given, name).transpose(),
            listed: initial_cluster(given, name, &[]).unwrap_or_default(),
            advertised,
            is_advertised: flag.is_some_and(|urls| !urls.is_empty()),
            forces_new_cluster: given.is_on("force-new-cluster"),
            repeats_forcing: given.is_on("repeat-force-new-cluster"),
            imports_etcd_data,
            etcd_wal_dir: Some(given.value("wal-dir")).filter(|it| !it.is_empty()).map(Into::into),
            planned_members: (given.given("planned-members"))
                .map(|_| number(given, "planned-members", 1, replica::MEMBERS_MAX as u64))
                .transpose()?
                .map(|it| it as usize),
            waits_for_founders: (given.given("wait-for-founders"))
                .map(|_| given.is_on("wait-for-founders")),
        })
    }

    /// Returns the cluster of `--initial-cluster`, if that flag is valid and applies.
    pub fn founded(&self) -> Option<&Cluster> {
        match &self.source {
            Ok(Source::Flags(founders)) => Some(&founders.cluster),
            _ => None,
        }
    }

    /// Returns the advertised peer URLs. The default counts only for a member that is listed
    /// without any, because they were lost with the `MEMBERS` file.
    pub fn advertised_in(&self, cluster: &Cluster) -> Option<&[Url]> {
        let own = cluster.known.get(cluster.own.into());
        let is_needed = own.is_some_and(|own| own.peer_urls.is_empty());
        (self.is_advertised || is_needed).then_some(&self.advertised)
    }
}

fn advertised(given: &Flags) -> Result<Vec<Url>, ConfigError> {
    urls(given, "initial-advertise-peer-urls")
}

/// Returns the cluster that the flags describe for a first start.
///
/// # Errors
/// When they are invalid, or do not list this member.
pub fn founders(given: &Flags, name: &str) -> Result<Founders, ConfigError> {
    let advertised = advertised(given)?;
    let token = given.value("initial-cluster-token");
    let initial = initial_cluster(given, name, &advertised)?;
    let own = own_entry(&initial, name)?;
    let unresolved = if are_equal(own, &advertised) {
        None
    } else if own.iter().chain(&advertised).any(|url| url.socket_path().is_some()) {
        return Err(ConfigError::not_equal(name, own, &advertised));
    } else {
        match (addresses(own), addresses(&advertised)) {
            (Some(own), Some(advertised)) if own == advertised => None,
            (Some(_), Some(_)) => return Err(ConfigError::not_equal(name, own, &advertised)),
            _ => Some(own.to_vec()),
        }
    };
    let own = identity::member_id(own, token);
    let member =
        |(name, urls): (&String, &Vec<Url>)| voter(identity::member_id(urls, token), name, urls);
    let members: Vec<Member> = initial.iter().map(member).collect();
    let id = identity::cluster_id(members.iter().map(|member| member.id.into()));
    Ok(Founders { cluster: Cluster::new(id, own, members), unresolved })
}

/// Reads the request of a member that is new in a running cluster; `None` for a founder.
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

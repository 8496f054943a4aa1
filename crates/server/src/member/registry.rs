//! The first start with `--discovery-endpoints`: founders register in another cluster.
//!
//! The keys are etcd's. An operator writes the number of founders to `_config/size`, and each founder
//! writes `name=URL` to `members/ID`. The oldest of those keys, up to that number, are the cluster.

use crate::base::cluster::{Cluster, voter};
use crate::base::identity;
use crate::base::limits::LOOKUP_RETRY_INTERVAL;
use crate::base::logging::warnings::warn_rate_limited;
use crate::base::urls::Url;
use crate::settings::Registry;
use raft_kv_client::{Client, Error, Get, KeyValue, SortOrder, SortTarget};
use tracing::info;

/// A registered member.
#[derive(Debug, PartialEq, Eq)]
struct Founder {
    name: String,
    urls: Vec<Url>,
}

/// The reason why an attempt has not found all founders.
enum Failure {
    /// A later attempt may succeed.
    Pending(String),
    /// An operator must act.
    Final(String),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        match error {
            Error::Endpoint { .. } | Error::Options { .. } | Error::Refused { .. } => {
                Failure::Final(error.to_string())
            }
            _ => Failure::Pending(error.to_string()),
        }
    }
}

/// Registers this member, waits without a limit for the other founders, and returns the cluster.
///
/// # Errors
/// When the registry refuses a request, is full, or has invalid keys.
pub async fn register(registry: &Registry, name: &str) -> Result<Cluster, String> {
    let client = Client::with_options(&registry.endpoints, registry.options.clone());
    let client = client.map_err(|error| error.to_string())?;
    let founders = loop {
        match attempt(&client, registry, name).await {
            Ok(founders) => break founders,
            Err(Failure::Final(why)) => return Err(why),
            Err(Failure::Pending(why)) => warn_rate_limited(format!("discovery is waiting: {why}")),
        }
        tokio::time::sleep(LOOKUP_RETRY_INTERVAL).await;
    };
    info!(members = founders.len(), "discovered the members in the registry");
    let id = |urls: &[Url]| identity::member_id(urls, &registry.token);
    let first = founders.iter().map(|it| voter(id(&it.urls), &it.name, &it.urls)).collect();
    let cluster_id = identity::cluster_id(founders.iter().map(|it| id(&it.urls)));
    Ok(Cluster::new(cluster_id, id(&registry.advertised), first))
}

/// Registers this member unless it is listed, and returns the founders if all are listed.
async fn attempt(
    client: &Client,
    registry: &Registry,
    name: &str,
) -> Result<Vec<Founder>, Failure> {
    let prefix = format!("/_etcd/registry/{}", registry.token.trim_matches('/'));
    let size = read_size(client, &format!("{prefix}/_config/size")).await?;
    let id = |urls: &[Url]| identity::member_id(urls, &registry.token);
    let (members, own) = (format!("{prefix}/members/"), id(&registry.advertised));
    let mut founders = read_founders(client, &members, size).await?;
    let is_listed = |founders: &[Founder]| founders.iter().any(|it| id(&it.urls) == own);
    if !is_listed(&founders) && founders.len() < size {
        // A registration that collides would stop the other founders too.
        founders.push(Founder { name: name.to_owned(), urls: registry.advertised.clone() });
        check_distinct(&founders)?;
        let value: Vec<_> = registry.advertised.iter().map(|url| format!("{name}={url}")).collect();
        client.put(format!("{members}{own}"), value.join(",")).await?;
        founders = read_founders(client, &members, size).await?;
    }
    check_distinct(&founders)?;
    if founders.len() < size {
        Err(Failure::Pending(format!("{} of {size} members have registered", founders.len())))
    } else if is_listed(&founders) {
        Ok(founders)
    } else {
        let advice = "to add this one, use --join; to found a cluster, use a new --discovery-token";
        Err(Failure::Final(format!("the cluster is full with {size} members: {advice}")))
    }
}

async fn read_size(client: &Client, key: &str) -> Result<usize, Failure> {
    let found = client.get(key).await?.kvs;
    let size = found.first().and_then(|it| str::from_utf8(&it.value).ok()?.trim().parse().ok());
    size.filter(|size| *size > 0).ok_or_else(|| {
        Failure::Final(format!(
            "the key {key} is missing or not a positive number: put the number of members there"
        ))
    })
}

/// Reads the first `size` registrations. Every founder finds the same ones, whenever it reads.
async fn read_founders(
    client: &Client,
    prefix: &str,
    size: usize,
) -> Result<Vec<Founder>, Failure> {
    let oldest = Get::prefix(prefix).sort(SortTarget::Create, SortOrder::Ascend);
    let found = client.get(oldest).await?.kvs;
    let founder = |it: &KeyValue| {
        parse(&it.value).ok_or_else(|| {
            let key = it.key.escape_ascii();
            Failure::Final(format!("the value of {key} is not name=http://host:port: delete it"))
        })
    };
    found.iter().take(size).map(founder).collect()
}

/// Reads `name=URL`, which is repeated after a comma for each further URL.
fn parse(value: &[u8]) -> Option<Founder> {
    let text = str::from_utf8(value).ok()?.trim();
    let name = text.split_once('=')?.0;
    let url = |part: &str| Url::parse(part.strip_prefix(name)?.strip_prefix('=')?).ok();
    Some(Founder { name: name.to_owned(), urls: text.split(',').map(url).collect::<Option<_>>()? })
}

fn check_distinct(founders: &[Founder]) -> Result<(), Failure> {
    for (at, one) in founders.iter().enumerate() {
        let collides = |other: &&Founder| {
            other.name == one.name || other.urls.iter().any(|url| one.urls.contains(url))
        };
        if let Some(other) = founders[..at].iter().find(collides) {
            return Err(Failure::Final(format!(
                "the members {:?} and {:?} share a name or a peer URL: give each its own --name \
                 and --initial-advertise-peer-urls, and delete outdated registrations",
                other.name, one.name
            )));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registration_has_one_name_and_valid_urls() {
        let urls = Url::parse_list("http://a:1,https://a:2").unwrap();
        let expected = Founder { name: "a".to_owned(), urls };
        assert_eq!(parse(b"a=http://a:1,a=https://a:2\n"), Some(expected));
        for value in [&b""[..], b"a", b"a=", b"a=a:1", b"a=http://a:1,b=http://b:1", b"\xff=1"] {
            assert_eq!(parse(value), None);
        }
    }
}

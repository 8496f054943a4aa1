//! Decides how the member of a bundle gets its data, and provides the first state of a cluster.

use std::path::Path;

use proto::authpb::{Role, User, UserAddOptions};
use proto::etcdserverpb::Member as Listed;
use replica::{Auth, Dataset, EtcdAuth};
use server::cluster::{Cluster, peer_urls};
use server::identity::{Id, member_id};
use server::{DataDir, RestoreTarget};

use super::bundle::Bundle;
use super::later_members;
use super::plan::{Member, Plan};
use super::probe::{self, ProbeError, member_list};
use crate::cert::MEMBER_CN;

/// The operator's choice for a machine without data.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Intent {
    /// Join the running cluster.
    Join,
    /// Found the cluster unless it runs. Only the operator knows that it has never run: a reinstalled
    /// machine looks like a new one, and an old bundle lacks the members that were added later.
    Found,
    /// Restore the backup.
    Restore,
}

/// The source of a member's data.
pub enum Start {
    /// The data directory, which has data already.
    Resume,
    /// The [`first_state`], which is written before the start.
    Found(Box<RestoreTarget>),
    /// The running cluster, in which the member may replace the one with this id.
    Join(Option<String>),
    /// The archive. The member is restored alone, and the others then join it.
    Restore,
}

impl Start {
    /// Looks at the data directory and the other members. `is_installed` tells whether the machine
    /// has had a bundle of this cluster before.
    pub fn choose(
        bundle: &Bundle,
        data_dir: &Path,
        is_installed: bool,
        intent: Intent,
    ) -> Result<Start, String> {
        let path = data_dir.display();
        if intent == Intent::Restore {
            RestoreTarget::new(target_flags(bundle, data_dir, &bundle.member.entry()))?;
            let is_running = |it: &&Member| {
                !matches!(probe::connect(bundle, &it.peer_url()), Err(ProbeError::Unreachable(_)))
            };
            return match bundle.peers().into_iter().find(is_running) {
                None => Ok(Start::Restore),
                Some(peer) => Err(format!(
                    "{} is running, so a restore would create a second cluster; stop all old \
                     members, or omit --restore to join a restored one",
                    peer.name
                )),
            };
        }
        let stored = DataDir::locate(data_dir).and_then(|dir| server::read_members(&dir.files));
        let stored = stored
            .map_err(|error| format!("cannot read {path}: {error}; run `raft-kv doctor` on it"))?;
        if let Some(stored) = stored {
            return match other_owner(&stored, bundle, is_installed) {
                None => refuse_outdated_data(bundle, &stored, data_dir).map(|()| Start::Resume),
                Some(owner) => Err(format!(
                    "{path} holds the data of {owner}; use the right bundle, or stop the member \
                     and move the directory away"
                )),
            };
        }
        Start::without_data(bundle, data_dir, intent == Intent::Found && !is_installed)
    }

    fn without_data(bundle: &Bundle, data_dir: &Path, may_found: bool) -> Result<Start, String> {
        let mut faults = String::new();
        for peer in bundle.peers() {
            match member_list(bundle, peer) {
                Ok(list) => {
                    return predecessor(&bundle.plan, &bundle.member, &list.members)
                        .map(Start::Join);
                }
                Err(error) => faults += &format!("\n  {}: {error}", peer.client_url()),
            }
        }
        if may_found && bundle.plan.is_as_founded() && !has_survivor(bundle)? {
            // Several founders wait for each other, but a sole one would serve at once.
            if bundle.peers().is_empty() {
                later_members::require_none(bundle)?;
            }
            let flags = target_flags(bundle, data_dir, &bundle.plan.founders);
            return Ok(Start::Found(Box::new(RestoreTarget::new(flags)?)));
        }
        Err(format!(
            "{} has no data, and there is no cluster to join; start a majority of the members, \
             and use the latest bundle. If that majority is lost, see docs/recovery.md, or add \
             --restore. Only if the cluster has never run, add --new; if that fails too, repeat \
             `raft-kv setup cluster` with another --dir{faults}",
            data_dir.display()
        ))
    }
}

/// Returns the flags that describe the member's data directory in a cluster of these `founders`.
pub fn target_flags(bundle: &Bundle, data_dir: &Path, founders: &str) -> Vec<String> {
    vec![
        format!("--data-dir={}", data_dir.display()),
        format!("--name={}", bundle.member.name),
        format!("--initial-advertise-peer-urls={}", bundle.member.peer_url()),
        format!("--initial-cluster={founders}"),
        format!("--initial-cluster-token={}", bundle.plan.token),
    ]
}

/// Returns an empty store with authentication enabled, which is the same at every founder. The
/// members' user has no role, and no user has a password.
pub fn first_state() -> Dataset {
    let user = |name: &'static str, roles: Vec<String>| User {
        name: name.into(),
        roles,
        options: Some(UserAddOptions { no_password: true }),
        ..User::default()
    };
    let auth = Auth::from_etcd(EtcdAuth {
        is_enabled: true,
        revision: 1,
        users: vec![user(MEMBER_CN, Vec::new()), user("root", vec!["root".to_owned()])],
        roles: vec![Role { name: "root".into(), ..Role::default() }],
    });
    Dataset { auth: auth.expect("root has the role root"), ..Dataset::default() }
}

/// Names the owner of a data directory, unless it is the member of the bundle.
fn other_owner(stored: &Cluster, bundle: &Bundle, is_installed: bool) -> Option<String> {
    let token = &bundle.plan.token;
    let has_token =
        stored.first.iter().any(|it| member_id(&peer_urls(it), token) == Id::from(it.id));
    // A forced cluster may have other founders, so the installed files count too.
    if !has_token && !is_installed {
        return Some("another cluster".to_owned());
    }
    let name = &stored.known.get(stored.own.into())?.name;
    (!name.is_empty() && *name != bundle.member.name).then(|| format!("the member {name}"))
}

/// Fails if a peer serves another cluster than the stored one, as it does after a restore. Members
/// that kept their data could otherwise form a majority of the old cluster beside it.
/// Also fails if the cluster has removed this member, which its own files may not show.
fn refuse_outdated_data(bundle: &Bundle, stored: &Cluster, data_dir: &Path) -> Result<(), String> {
    for peer in bundle.peers() {
        let Ok(list) = member_list(bundle, peer) else { continue };
        if list.header.as_ref().is_some_and(|header| header.cluster_id != stored.id.0) {
            return Err(format!(
                "{} serves another cluster than the one in {}, as after a restore; stop each \
                 member that has data from before the restore, and move its directory away",
                peer.name,
                data_dir.display()
            ));
        }
        if !list.members.iter().any(|member| member.id == stored.own.0) {
            return Err(format!(
                "{} holds the data of a removed member; to add this machine again, move the \
                 directory away, and use a bundle of `raft-kv setup member`",
                data_dir.display()
            ));
        }
    }
    Ok(())
}

/// Returns the id of the listed member that `own` replaces, because its name may be used again.
///
/// Fails if `own` would be added to a cluster with a member that the plan lacks, because that may be
/// its successor. The cluster itself remembers only the ids of replaced members.
fn predecessor(plan: &Plan, own: &Member, listed: &[Listed]) -> Result<Option<String>, String> {
    let find = |entry: &str| listed.iter().find(|it| has_entry(it, entry));
    let mut known = Vec::from_iter(plan.members.iter().map(Member::entry));
    known.extend(plan.members.iter().flat_map(|it| it.replaces.clone()));
    let unknown = listed.iter().find(|it| !known.iter().any(|entry| has_entry(it, entry)));
    if let Some(unknown) = unknown.filter(|_| find(&own.entry()).is_none()) {
        return Err(format!(
            "the bundle is outdated: it lacks the member {} at {}, which may have replaced {}. To \
             add this machine, run `raft-kv setup member` for it and for any member that \
             cluster.json lacks, and install the new bundle",
            unknown.name,
            unknown.peer_urls.join(","),
            own.name
        ));
    }
    Ok(own.replaces.iter().find_map(|entry| find(entry.as_str())).map(|it| Id(it.id).to_string()))
}

/// Compares a listed member with a [`Member::entry`]. It may have no name before its first start.
fn has_entry(listed: &Listed, entry: &str) -> bool {
    entry.split_once('=').is_some_and(|(name, url)| {
        (listed.name.is_empty() || listed.name == name)
            && listed.peer_urls.iter().any(|it| it == url)
    })
}

/// Returns whether a peer reports that the cluster has had a leader. Fails if another cluster runs
/// at a peer's address.
fn has_survivor(bundle: &Bundle) -> Result<bool, String> {
    for peer in bundle.peers() {
        match probe::status(bundle, peer) {
            Ok(status) if probe::has_had_leader(&status) => return Ok(true),
            Err(ProbeError::Tls(why)) => {
                return Err(format!(
                    "the member at {} belongs to another cluster than the bundle, or a certificate \
                     is invalid ({why}); use bundles of one `raft-kv setup cluster`, and check the \
                     address of {}",
                    peer.peer_url(),
                    peer.name
                ));
            }
            _ => {}
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bundle_replaces_its_predecessor_and_is_refused_beside_a_successor() {
        let member = |given: &str| Member::parse(given).unwrap();
        let mut plan =
            Plan::new(vec![member("m1=a"), member("m2=b")], None, String::new()).unwrap();
        plan.add(member("m2=c"), Some("m2".to_owned())).unwrap();
        let listed = |it: Member| Listed {
            id: u64::from(it.host.as_bytes()[0]),
            peer_urls: vec![it.peer_url()],
            name: it.name,
            ..Listed::default()
        };
        let join = |cluster: &str| {
            let list = Vec::from_iter(cluster.split(' ').map(member).map(listed));
            predecessor(&plan, &plan.members[1], &list)
        };
        assert_eq!(join("m1=a m2=b"), Ok(Some(Id(b'b'.into()).to_string())));
        assert_eq!(join("m1=a"), Ok(None));
        assert_eq!(join("m1=a m2=c m3=d"), Ok(None));
        for cluster in ["m1=a m2=d", "m1=a m3=c", "m1=a m3=d"] {
            assert!(join(cluster).unwrap_err().contains("outdated"), "{cluster}");
        }
    }
}

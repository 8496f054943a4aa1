//! Decides how the member of a bundle gets its data, and provides the first state of a cluster.

use std::net::{TcpStream, ToSocketAddrs as _};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use proto::authpb::{Role, User, UserAddOptions};
use proto::etcdserverpb::MemberListResponse;
use replica::{Auth, Dataset, EtcdAuth};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::{ClientConfig, ClientConnection, RootCertStore};
use server::cluster::{Cluster, peer_urls};
use server::identity::{Id, member_id};
use server::{DataDir, RestoreTarget};

use super::bundle::{self, Bundle};
use super::plan::Member;
use crate::cert::MEMBER_CN;

const PROBE_TIMEOUT: Duration = Duration::from_secs(3);

/// The source of a member's data.
pub enum Start {
    /// The data directory, which has data already.
    Resume,
    /// The [`first_state`], which is written before the start.
    Found(Box<RestoreTarget>),
    /// The running cluster, in which the member may replace the named one.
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
        restores: bool,
    ) -> Result<Start, String> {
        let path = data_dir.display();
        if restores {
            RestoreTarget::new(target_flags(bundle, data_dir, &bundle.member.entry()))?;
            let is_running = |it: &&Member| connect(&it.host, it.peer_port()).is_some();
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
        let may_found = bundle.member.is_founder
            && !is_installed
            && !bundle.peers().into_iter().any(|peer| has_had_leader(bundle, peer));
        match running_members(bundle) {
            Ok(names) => Ok(Start::Join(
                bundle.member.replaces.iter().find(|it| names.contains(it)).cloned(),
            )),
            Err(_) if may_found => {
                refuse_foreign_peers(bundle)?;
                let flags = target_flags(bundle, data_dir, &bundle.plan.founders);
                Ok(Start::Found(Box::new(RestoreTarget::new(flags)?)))
            }
            Err(faults) => Err(format!(
                "{path} has no data, and there is no cluster to join; start a majority of the \
                 members. If that is lost, see docs/recovery.md, or add --restore. If the cluster \
                 has never run, repeat `raft-kv setup cluster` with another --dir{faults}"
            )),
        }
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

/// Returns the names in the list of the first peer that has a quorum, or a line for each peer.
fn running_members(bundle: &Bundle) -> Result<Vec<String>, String> {
    let mut faults = String::new();
    for peer in bundle.peers() {
        match member_list(bundle, peer) {
            Ok(list) => return Ok(list.members.into_iter().map(|it| it.name).collect()),
            Err(error) => faults += &format!("\n  {}: {error}", peer.client_url()),
        }
    }
    Err(faults)
}

/// Returns a peer's list of members. Needs a quorum, as a join does.
fn member_list(bundle: &Bundle, peer: &Member) -> Result<MemberListResponse, String> {
    connect(&peer.host, peer.port).ok_or("cannot connect")?;
    let mut list = MemberListResponse::default();
    crate::backup::block_on(async {
        let client = bundle::client(&peer.client_url(), &bundle.ca, &bundle.pair, PROBE_TIMEOUT)?;
        list = client.member_list(true).await.map_err(|error| error.to_string())?;
        Ok(())
    })?;
    Ok(list)
}

/// Returns whether a peer reports that the cluster has had a leader. It uses the peer port, which
/// responds without a majority.
fn has_had_leader(bundle: &Bundle, peer: &Member) -> bool {
    if connect(&peer.host, peer.peer_port()).is_none() {
        return false;
    }
    let mut is_any_admitted = false;
    let probed = crate::backup::block_on(async {
        let client = bundle::client(&peer.peer_url(), &bundle.ca, &bundle.pair, PROBE_TIMEOUT)?;
        let status = client.member_status().await.map_err(|error| error.to_string())?;
        is_any_admitted = status.members.iter().any(|member| !member.is_unseen);
        Ok(())
    });
    probed.is_ok() && is_any_admitted
}

/// Fails if another cluster runs at a peer's address. Only the peer port can show that, because
/// the client port is silent until there is a majority.
fn refuse_foreign_peers(bundle: &Bundle) -> Result<(), String> {
    for peer in bundle.peers() {
        if let Some(rustls::Error::InvalidCertificate(why)) = handshake_error(bundle, peer) {
            return Err(format!(
                "the member at {} belongs to another cluster than the bundle, or its certificate \
                 is invalid ({why}); use bundles of one `raft-kv setup cluster`, and check the \
                 address of {}",
                peer.peer_url(),
                peer.name
            ));
        }
    }
    Ok(())
}

/// Returns `None` if the handshake succeeds, or fails for another reason than TLS.
fn handshake_error(bundle: &Bundle, peer: &Member) -> Option<rustls::Error> {
    let mut stream = connect(&peer.host, peer.peer_port())?;
    stream.set_read_timeout(Some(PROBE_TIMEOUT)).ok()?;
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(CertificateDer::pem_slice_iter(bundle.ca.as_bytes()).flatten());
    let certificate = CertificateDer::from_pem_slice(bundle.pair.certificate.as_bytes()).ok()?;
    let key = PrivateKeyDer::from_pem_slice(bundle.pair.key.as_bytes()).ok()?;
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder.with_safe_default_protocol_versions().ok()?.with_root_certificates(roots);
    let config = builder.with_client_auth_cert(vec![certificate], key).ok()?;
    let name = ServerName::try_from(peer.host.clone()).ok()?;
    let mut connection = ClientConnection::new(Arc::new(config), name).ok()?;
    let error = connection.complete_io(&mut stream).err()?;
    error.get_ref()?.downcast_ref::<rustls::Error>().cloned()
}

fn connect(host: &str, port: u16) -> Option<TcpStream> {
    let mut addresses = (host, port).to_socket_addrs().ok()?;
    addresses.find_map(|address| TcpStream::connect_timeout(&address, PROBE_TIMEOUT).ok())
}

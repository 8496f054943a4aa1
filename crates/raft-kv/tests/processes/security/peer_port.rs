//! The peer port gives a caller no more than the client port would, unless it is a member.

use std::fs;
use std::net::TcpStream;

use bytes::Bytes;
use prost::Message;
use proto::members::{HealthRequest, JoinRequest};
use raft_kv_client::{Client, Options, Tls};
use rcgen::CertificateParams;
use replica::PROTOCOL_VERSION;
use tonic::{Code, Status};
use wire::peer::{Hello, PieceRequest, Standing};

use crate::support::cluster::{Cluster, Kind, Member, START_LIMIT};
use crate::support::command::{Run as _, raft_kv};
use crate::support::kv::{Connection, all_rpcs};
use crate::support::pki::{Ca, fields, secured, start};
use crate::support::reports::records_until;
use crate::support::store::until;

const REFUSED: &str = "--join needs a peer certificate that identifies a member";
const NO_KEY: &str = "lacks the members' key";
const PASSWORD: [&str; 2] = ["--root-password=secret", "--bcrypt-cost=4"];
const JOIN: &str = "/raftkv.members.v1.Members/Join";
const REPORT: &str = "/raftkv.members.v1.ClusterHealth/Report";
const PART: &str = "/raftkv.status.v1.ClusterStatus/Part";
const REPLICATION: [&str; 2] = ["/raftkv.peer.v1.Peer/Connect", "/raftkv.peer.v1.Peer/FetchPieces"];

/// Connects to the peer port with a new certificate of `ca`.
fn at_peer_port(member: &Member, ca: &Ca, fields: &CertificateParams) -> Connection {
    let name = format!("caller-{}", fields.serial_number.as_ref().unwrap());
    let (certificate, key) = ca.sign(fields).write(&member.folder.join(name));
    let tls = Tls::new().ca_file(member.folder.join("ca.crt")).identity_files(certificate, key);
    Connection::secured(&format!("127.0.0.1:{}", member.peer_port), &Options::default().tls(tls))
}

/// Asks to be added as the member `number`, which never starts.
async fn join(connection: &Connection, number: u16) -> Result<(), Status> {
    let (name, peer_urls) = (format!("new-{number}"), vec![format!("https://127.0.0.1:{number}")]);
    let request =
        JoinRequest { name, peer_urls, adds: true, feature_level: u32::MAX, ..Default::default() };
    connection.call(JOIN, request.encode_to_vec().into()).await.map(drop)
}

/// Returns whether a [`join`] is allowed.
async fn may_join(connection: &Connection, number: u16) -> bool {
    let joined = join(connection, number).await;
    joined.inspect_err(|status| assert!(status.message().contains(REFUSED), "{status}")).is_ok()
}

/// Poses as a new member at member `to`, in both calls that give data and in `Part`. Returns
/// whether all were refused for the lack of the members' key.
async fn is_kept_from_data(caller: &Connection, cluster_id: u64, to: u64) -> bool {
    // A member from a newer list has no log that the receiver knows.
    let (protocol_version, members_version) = (PROTOCOL_VERSION, 1000);
    // It claims to know a later log of the receiver, which would halt one without a quorum.
    let later = Standing { admitted_start: 99, admitted_id: 9, ..Standing::default() };
    let standing = Some(Box::new(later));
    let hello = Hello {
        cluster_id,
        from: 7,
        to,
        protocol_version,
        feature_level: replica::FeatureLevel::LATEST.0,
        members_version,
        standing,
        ..Hello::default()
    };
    let hello = replica::encode_hello(hello).slice(5..);
    let pieces = PieceRequest { cluster_id, to, ..Default::default() }.encode_to_vec().into();
    let mut refusals = Vec::new();
    for (path, message) in REPLICATION.into_iter().zip([hello, pieces]) {
        refusals
            .push(caller.call(path, message).await.is_err_and(|it| it.message().contains(NO_KEY)));
    }
    assert_eq!(refusals[0], refusals[1]);
    refusals[0] && caller.call(PART, Bytes::new()).await.is_err()
}

/// Returns the ids of the cluster and its first member, once the members have data and their key.
async fn ids(cluster: &Cluster, root: &Client) -> (u64, u64) {
    root.put("some", "data").await.unwrap();
    let has_key = |it: &Member| it.files_dir().join("MEMBER_KEY").exists();
    until("the members have a key", async || cluster.members.iter().all(has_key)).await;
    let list = root.member_list(true).await.unwrap();
    let first = list.members.iter().find(|it| it.name == cluster.members[0].name).unwrap().id;
    (list.header.unwrap().cluster_id, first)
}

fn root_at(member: &Member) -> Client {
    Client::with_options(&[member.endpoint()], Options::default().user("root", "secret")).unwrap()
}

async fn enable_auth(member: &Member, ca: &Ca) {
    let root = ca.sign(&fields("root", 2)).client(member, "root");
    root.user_add("root", None).await.unwrap();
    root.user_add("alice", None).await.unwrap();
    root.role_add("root").await.unwrap();
    root.user_grant_role("root", "root").await.unwrap();
    root.auth_enable().await.unwrap();
}

#[tokio::test]
async fn plain_peer_port_changes_nothing_for_a_caller_without_the_clients_certificate() {
    let (ca, mut cluster) = (Ca::new(), Cluster::new(Kind::RaftKv, 1, &[]));
    let first = &mut cluster.members[0];
    ca.secure(first, 100);
    first.flags.retain(|flag| !flag.starts_with("--peer-"));
    for flag in ["listen-peer-urls", "initial-advertise-peer-urls"] {
        first.set_flag(flag, &first.peer_url());
    }
    start(&mut cluster).await;
    let first = &cluster.members[0];
    let root = ca.sign(&fields("root", 2)).client(first, "root");
    let stranger = Connection::new(&format!("127.0.0.1:{}", first.peer_port), START_LIMIT);
    let mut served = Vec::new();
    for path in all_rpcs().into_iter().filter(|path| !REPLICATION.contains(&&**path)) {
        let response = stranger.call(&path, Bytes::new()).await;
        if !response.is_err_and(|status| status.code() == Code::Unimplemented) {
            served.push(path.rsplit('/').next().unwrap().to_owned());
        }
    }
    served.sort();
    assert_eq!(served, ["Join", "Part", "Part", "Progress", "Report", "Status"]);
    let test = HealthRequest { verify: true, ..HealthRequest::default() };
    let refusal = stranger.call(REPORT, test.encode_to_vec().into()).await.unwrap_err();
    assert_eq!(refusal.code(), Code::PermissionDenied);

    let join = first.peer_url();
    let second = cluster.add();
    second.set_flag("join", &join);
    second.start();
    assert!(!second.ends().await.success() && second.log().contains(REFUSED), "{}", second.log());
    assert_eq!(root.member_list(true).await.unwrap().members.len(), 1);

    root.member_add(vec![second.peer_url()], false).await.unwrap();
    second.start();
    second.says("ready to serve", 0).await;
    let is_heard = |member: &proto::members::MemberStatus| member.lag.is_some();
    until("both respond", async || {
        root.member_status().await.unwrap().members.iter().all(is_heard)
    })
    .await;
    until("the status has both parts", async || {
        root.cluster_status(false).await.unwrap().members.iter().all(|it| it.overview.is_some())
    })
    .await;

    let (cluster_id, first_id) = ids(&cluster, &root).await;
    assert!(is_kept_from_data(&stranger, cluster_id, first_id).await);

    let mut ending = fields("ending", 8);
    ending.not_after = time::OffsetDateTime::now_utc() + time::Duration::DAY;
    let connected = ca.sign(&ending).client(&cluster.members[0], "ending");
    connected.put("key", "").await.unwrap();
    let other = Client::new(&[cluster.members[1].endpoint()]).unwrap();
    until("the other member reports the certificate", async || {
        let problems = other.cluster_status(false).await.unwrap().problems;
        problems.iter().any(|it| it.kind == "client_certificate" && it.cause.contains("ending"))
    })
    .await;
}

#[tokio::test]
async fn plain_peers_with_a_password_refuse_a_stranger_also_without_a_quorum_and_during_a_repair() {
    let mut cluster = Cluster::new(Kind::RaftKv, 2, &PASSWORD);
    cluster.members.iter_mut().for_each(Member::start);
    cluster.members[0].says("ready to serve", 0).await;
    let root = root_at(&cluster.members[0]);
    root.put("key", "a value to corrupt").await.unwrap();
    let (cluster_id, first_id) = ids(&cluster, &root).await;
    root.put("later", "").await.unwrap();
    let address = format!("127.0.0.1:{}", cluster.members[0].peer_port);
    let is_closed = async || {
        is_kept_from_data(&Connection::new(&address, START_LIMIT), cluster_id, first_id).await
    };
    assert!(is_closed().await);

    cluster.members.iter_mut().for_each(Member::kill);
    let first = &mut cluster.members[0];
    // Without the setting, only the log says that clients must log in.
    first.remove_flag("root-password");
    first.start();
    until("the member listens", async || TcpStream::connect(&address).is_ok()).await;
    assert!(is_closed().await);

    first.kill();
    let segment = first.files_dir().join("0000000000000001.wal");
    let mut bytes = fs::read(&segment).unwrap();
    let at = memchr::memmem::find(&bytes, b"to corrupt").unwrap();
    bytes[at] ^= 1;
    fs::write(segment, bytes).unwrap();
    let logged = first.log().len();
    first.start();
    first.says("waiting for a member that has the corrupt data", logged).await;
    assert!(is_closed().await);
    cluster.members[1].start();
    cluster.members[0].says("restored a corrupt or missing piece", logged).await;
    cluster.members[0].says("ready to serve", logged).await;
}

#[tokio::test]
async fn wiped_sole_founder_with_another_key_exits_when_its_former_cluster_returns() {
    let mut cluster = with_wiped_founder().await;
    cluster.members[1].start();
    assert!(!cluster.members[0].ends().await.success());
}

#[tokio::test]
async fn caller_without_the_key_stops_no_sole_member_with_data_but_fails_its_status() {
    use crate::support::command::{Run as _, raft_kv};
    let mut cluster = with_wiped_founder().await;
    let endpoint = [cluster.members[0].endpoint()];
    let as_root = |words| raft_kv(words).arg("--user=root:secret").endpoints(&endpoint).run();
    assert!(as_root("put key value").status.success());
    cluster.members[1].start();
    let is_reported = async || {
        let status = as_root("status");
        !status.status.success()
            && String::from_utf8_lossy(&status.stdout).contains("earlier cluster")
    };
    crate::support::store::until("status fails", is_reported).await;
    assert!(as_root("put key later").status.success());
}

/// Returns a cluster of two whose founder has founded another, while the second member is down.
async fn with_wiped_founder() -> Cluster {
    let mut cluster = Cluster::new(Kind::RaftKv, 1, &PASSWORD);
    cluster.members[0].start();
    cluster.members[0].says("ready to serve", 0).await;
    let (root, join) = (root_at(&cluster.members[0]), cluster.members[0].peer_url());
    let second = cluster.add();
    root.member_add(vec![second.peer_url()], false).await.unwrap();
    second.set_flag("join", &join);
    second.start();
    second.says("this member became a voter", 0).await;
    ids(&cluster, &root).await;
    cluster.members.iter_mut().for_each(Member::kill);
    let founder = &mut cluster.members[0];
    let logged = founder.log().len();
    fs::remove_dir_all(founder.data_dir()).unwrap();
    founder.start();
    founder.says("ready to serve", logged).await;
    cluster
}

#[tokio::test]
async fn restored_member_without_a_quorum_gives_no_pieces_to_a_stranger() {
    let mut source = Cluster::new(Kind::RaftKv, 1, &PASSWORD);
    source.members[0].start();
    source.members[0].says("ready to serve", 0).await;
    let file = source.folder().join("saved.db");
    raft_kv("--user=root:secret snapshot save")
        .arg(&file)
        .endpoints(&source.endpoints())
        .succeeds();
    let mut cluster = Cluster::new(Kind::RaftKv, 3, &PASSWORD);
    let member = &mut cluster.members[0];
    raft_kv("snapshot restore").arg(file).args(member.restore_flags()).succeeds();
    member.start();
    member.says("waiting for a leader", 0).await;
    let stranger = Connection::new(&format!("127.0.0.1:{}", member.peer_port), START_LIMIT);
    let refusal = stranger.call(REPLICATION[1], Bytes::new()).await.unwrap_err();
    assert!(refusal.message().contains(NO_KEY), "{refusal}");
}

#[tokio::test]
async fn certificate_of_a_shared_ca_has_the_rights_of_its_user_and_members_keep_working() {
    let ca = Ca::new();
    let mut cluster = secured(&ca, 2, &["--client-cert-auth"]);
    start(&mut cluster).await;
    let member = &cluster.members[0];
    let alice = at_peer_port(member, &ca, &fields("alice", 3));
    assert!(may_join(&alice, 1).await, "every client may add a member so far");
    enable_auth(member, &ca).await;
    assert!(!may_join(&alice, 2).await);
    assert!(may_join(&at_peer_port(member, &ca, &fields("root", 4)), 3).await);

    let root = ca.sign(&fields("root", 5)).client(member, "root");
    let (cluster_id, first_id) = ids(&cluster, &root).await;
    for (name, is_refused) in [("alice", true), ("m2", true), ("root", false)] {
        let caller = at_peer_port(member, &ca, &fields(name, 6));
        assert_eq!(is_kept_from_data(&caller, cluster_id, first_id).await, is_refused, "{name}");
    }

    // No user has the name in the members' certificates.
    let restarted = &mut cluster.members[1];
    restarted.kill();
    let before = restarted.log().len();
    restarted.start();
    restarted.says("ready to serve", before).await;
    ca.sign(&fields("root", 7)).client(restarted, "root").put("k", "v").await.unwrap();
}

#[tokio::test]
async fn certificate_joins_without_a_user_only_by_an_allowed_name_or_a_ca_of_the_peers_alone() {
    let (ca, of_peers) = (Ca::new(), Ca::new());
    let below = ca.intermediate(9);
    let both = ca.pem() + &of_peers.pem();
    for (flag, bundle, callers) in [
        ("--peer-cert-allowed-cn=m1,alice", ca.pem(), vec![(&ca, true)]),
        ("--peer-cert-allowed-hostname=127.0.0.1", ca.pem(), vec![(&ca, true)]),
        ("--peer-client-cert-auth", both, vec![(&of_peers, true), (&ca, false)]),
        ("--peer-client-cert-auth", ca.pem() + &below.pem(), vec![(&below, false)]),
    ] {
        let mut cluster = secured(&ca, 1, &["--client-cert-auth", flag]);
        let member = &mut cluster.members[0];
        let path = member.folder.join("peers.crt");
        fs::write(&path, bundle).unwrap();
        member.set_flag("peer-trusted-ca-file", &path.to_string_lossy());
        start(&mut cluster).await;
        let member = &cluster.members[0];
        enable_auth(member, &ca).await;
        for ((issuer, is_member), number) in callers.into_iter().zip(10..) {
            let caller = at_peer_port(member, issuer, &fields("alice", number.into()));
            assert_eq!(may_join(&caller, number).await, is_member, "{flag} {number}");
        }
    }
}

#[tokio::test]
async fn plain_client_url_admits_a_join_without_a_certificate_but_none_with_a_refused_one() {
    let ca = Ca::new();
    let mut cluster = secured(&ca, 1, &["--client-cert-auth", "--client-cert-allowed-cn=alice"]);
    let spare = Cluster::new(Kind::RaftKv, 1, &[]);
    let (member, plain) = (&mut cluster.members[0], &spare.members[0]);
    let clients = format!("https://{},http://{}", member.endpoint(), plain.endpoint());
    let peers = format!("https://127.0.0.1:{},{}", member.peer_port, plain.peer_url());
    let log = member.folder.join("audit");
    member.set_flag("listen-client-urls", &clients);
    member.set_flag("listen-peer-urls", &peers);
    member.set_flag("audit-log", &log.to_string_lossy());
    start(&mut cluster).await;
    assert!(!may_join(&at_peer_port(&cluster.members[0], &ca, &fields("root", 2)), 1).await);
    let stranger = Connection::new(&format!("127.0.0.1:{}", plain.peer_port), START_LIMIT);
    assert!(may_join(&stranger, 2).await);
    records_until(&log, "Join").await;
}

#[tokio::test]
async fn standby_admits_no_join_of_a_client_before_it_has_the_users_of_its_source() {
    let stopped = Cluster::new(Kind::RaftKv, 1, &[]);
    let follow = format!("--follow=http://{}", stopped.members[0].endpoint());
    let mut cluster = Cluster::new(Kind::RaftKv, 1, &[&follow]);
    start(&mut cluster).await;
    let address = format!("127.0.0.1:{}", cluster.members[0].peer_port);
    let refusal = join(&Connection::new(&address, START_LIMIT), 1).await.unwrap_err();
    assert!(refusal.message().contains("is copying its source"), "{refusal}");
}

//! A modest team beside random mixes of a greedy one: all of its requests succeed, its watch sees each
//! change, and it keeps its lock.

use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message as _;
use proto::etcdserverpb as pb;
use proto::sharing::QuotaSetRequest;
use proto::v3lockpb::{LockRequest, LockResponse};
use raft_kv_client::{Options, Tls};
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use splitmix64::SplitMix64;
use tokio::sync::mpsc::unbounded_channel;
use tokio::sync::oneshot;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsConnector;

use super::mixes::{Caller, KEYS, MIX_TIME, start_group};
use super::{MIB, path_from};
use crate::support::cluster::{Cluster, Kind, Member, connect};
use crate::support::kv::Connection;
use crate::support::pki::{Ca, fields};
use crate::support::store::{Watch, all_keys, grant, load, put};
use crate::support::teams::{self, PASSWORD};
use crate::support::{
    block_on, count_from_env, print_note, raise_open_file_limit, run_alone, seed,
};

/// A request that takes longer has starved. The lease of the lock has this TTL too.
const TIMEOUT: Duration = Duration::from_secs(10);
const LEASE: i64 = 2;

/// How a member tells the teams `a` and `b` apart.
enum Identities {
    Users,
    Certificates(Box<Ca>),
}

impl Identities {
    async fn start(&self, limit_mib: usize) -> Cluster {
        let flags = [&format!("--memory-limit={limit_mib}MiB"), "--bcrypt-cost=4"];
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &flags);
        let member = &mut cluster.members[0];
        if let Identities::Certificates(ca) = self {
            ca.secure(member, 100);
            member.flags.iter_mut().for_each(|flag| *flag = flag.replace("=http://", "=https://"));
            for (name, serial) in ["root", "a", "b"].into_iter().zip(1..) {
                ca.sign(&fields(name, serial)).write(&member.folder.join(name));
            }
        }
        member.program = Some(path_from("RAFT_KV_BINARY"));
        member.start();
        member.says("ready to serve", 0).await;
        if let Identities::Users = self {
            teams::add(&cluster).await;
        }
        cluster
    }

    async fn connect(&self, member: &Member, name: &str) -> Connection {
        let Identities::Certificates(_) = self else { return teams::login(member, name).await };
        let path = |file: &str| member.folder.join(file);
        let tls = Tls::new().ca_file(path("ca.crt"));
        let tls = tls.identity_files(path(&format!("{name}.crt")), path(&format!("{name}.key")));
        Connection::secured(
            &member.endpoint(),
            &Options::default().tls(tls).connect_timeout(TIMEOUT),
        )
    }

    async fn greedy(&self, member: &Member) -> Caller {
        let mut caller = Caller { endpoint: member.endpoint(), ..Caller::default() };
        let Identities::Certificates(_) = self else {
            caller.token = Some(connect(member).login("a", PASSWORD).await.unwrap());
            return caller;
        };
        let certificate = |file| CertificateDer::from_pem_file(member.folder.join(file)).unwrap();
        let key = PrivateKeyDer::from_pem_file(member.folder.join("a.key")).unwrap();
        let mut roots = rustls::RootCertStore::empty();
        roots.add(certificate("ca.crt")).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let config = rustls::ClientConfig::builder_with_provider(provider);
        let config = config.with_safe_default_protocol_versions().unwrap();
        let config = config.with_root_certificates(roots);
        let config = config.with_client_auth_cert(vec![certificate("a.crt")], key).unwrap();
        caller.tls = Some(TlsConnector::from(Arc::new(config)));
        caller
    }
}

/// Awaits a step of the modest team, and notes the longest one.
async fn timed<T>(what: &str, longest: &mut Duration, step: impl Future<Output = T>) -> T {
    let began = Instant::now();
    let done = timeout(TIMEOUT, step).await.unwrap_or_else(|_| panic!("{what} has starved"));
    *longest = began.elapsed().max(*longest);
    done
}

/// Takes a lock, and renews its lease on one stream for ever. Without the lease the lock is gone.
async fn hold_lock(team: &Connection) -> impl Future<Output = ()> + use<> {
    let lease = pb::LeaseGrantRequest { id: LEASE, ttl: TIMEOUT.as_secs().cast_signed() };
    team.typed::<()>("/etcdserverpb.Lease/LeaseGrant", &lease).await.unwrap();
    let lock = LockRequest { name: "modest".into(), lease: LEASE };
    team.typed::<LockResponse>("/v3lockpb.Lock/Lock", &lock).await.unwrap();
    let (requests, sent) = unbounded_channel();
    let renewal = Bytes::from(pb::LeaseKeepAliveRequest { id: LEASE }.encode_to_vec());
    requests.send(renewal.clone()).unwrap();
    let mut renewals = team.stream("/etcdserverpb.Lease/LeaseKeepAlive", sent).await.unwrap();
    async move {
        loop {
            let renewed = timeout(TIMEOUT, renewals.message()).await.expect("a renewal starves");
            let renewed = pb::LeaseKeepAliveResponse::decode(renewed.unwrap().unwrap()).unwrap();
            assert!(renewed.ttl > 0, "the lock is lost");
            sleep(TIMEOUT / 5).await;
            requests.send(renewal.clone()).unwrap();
        }
    }
}

/// Makes requests of every size for the time of a mix. Returns the time of the slowest.
async fn work(
    (identities, member): (&Identities, &Member),
    team: &Connection,
    watch: &mut Watch,
) -> Duration {
    let (end, mut longest) = (Instant::now() + MIX_TIME, Duration::ZERO);
    while Instant::now() < end {
        for bytes in [10, 10_000, 300_000, 1_400_000] {
            timed("a put", &mut longest, put(team, "key-b", bytes)).await.unwrap();
            let events = timed("an event", &mut longest, watch.next()).await.events;
            assert_eq!(
                events.iter().map(|it| it.kv.as_ref().unwrap().value.len()).sum::<usize>(),
                bytes
            );
            let get = pb::RangeRequest { key: "key-b".into(), ..Default::default() };
            let got = timed("a get", &mut longest, team.range(get)).await.unwrap();
            assert_eq!(got.kvs[0].value.len(), bytes);
        }
        let list = pb::RangeRequest { limit: 1000, ..all_keys() };
        let listed = timed("a list", &mut longest, team.range(list)).await.unwrap();
        assert_eq!(listed.kvs.len(), 1000);
        let newcomer = async { Watch::open(&identities.connect(member, "b").await).await };
        timed("a new connection with a watch", &mut longest, newcomer).await.unwrap();
        sleep(MIX_TIME / 16).await;
    }
    longest
}

async fn run_mix(greedy: Arc<Caller>, seed: u64, stopped: oneshot::Receiver<()>) {
    let (mut random, mut clients) = (SplitMix64::new(seed), JoinSet::new());
    println!("{:#?}", [(); 4].map(|()| start_group(&greedy, &mut random, &mut clients)));
    let _ = stopped.await;
    clients.shutdown().await;
}

async fn survives(identities: Identities) {
    raise_open_file_limit();
    let random = &mut SplitMix64::new(seed("capacity::teams"));
    for limit_mib in [128, 256, 512] {
        let cluster = identities.start(limit_mib).await;
        let member = &cluster.members[0];
        let root = identities.connect(member, "root").await;
        grant(&root, 1).await;
        load(&root, KEYS * (limit_mib - 32) / 1024, 500, 1).await;
        put(&root, "large", 1_400_000).await.unwrap();
        // The greedy team changes only this key and its locks.
        let mut quota = QuotaSetRequest::default();
        (quota.prefix, quota.keys_max) = ("seen".into(), 10);
        root.typed::<()>("/raftkv.sharing.v1.Sharing/QuotaSet", &quota).await.unwrap();

        let greedy = Arc::new(identities.greedy(member).await);
        let team = identities.connect(member, "b").await;
        let mut watch = Watch::open(&team).await.unwrap();
        let mut lock = std::pin::pin!(hold_lock(&team).await);
        for _ in 0..count_from_env("RAFT_KV_MIXES", 6) {
            let (stop, stopped) = oneshot::channel::<()>();
            let (greedy, seed) = (Arc::clone(&greedy), random.below(u64::MAX));
            // On this thread its tasks would delay those of the modest team.
            let mix = spawn_blocking(move || block_on(run_mix(greedy, seed, stopped)));
            let longest = tokio::select! {
                longest = work((&identities, member), &team, &mut watch) => longest,
                () = &mut lock => unreachable!("it never returns"),
            };
            drop(stop);
            mix.await.unwrap();
            let peak = member.peak_memory() / MIB;
            print_note(format!("peak {peak} of {limit_mib} MiB; slowest request {longest:.1?}"));
            assert!(peak < limit_mib);
        }
    }
}

#[test]
#[ignore = "needs a release build"]
fn modest_user_is_served_beside_random_mixes_of_another() {
    run_alone(survives(Identities::Users));
}

#[test]
#[ignore = "needs a release build"]
fn modest_certificate_is_served_beside_random_mixes_of_another() {
    run_alone(survives(Identities::Certificates(Box::new(Ca::new()))));
}

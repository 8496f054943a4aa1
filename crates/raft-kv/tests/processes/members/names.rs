//! Members whose addresses are host names: the resolver is slow, knows a name late, or has several
//! addresses for it.
//!
//! The test serves its own DNS, in network namespaces (see `support::network`).

use std::collections::BTreeMap;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member};
use crate::support::members::is_refused;
use crate::support::network::Network;
use crate::support::pki::Ca;

const MEMBERS: usize = 3;

/// The answers of the resolver.
#[derive(Clone, Default)]
struct Zone {
    addresses: BTreeMap<String, Vec<Ipv4Addr>>,
    /// The names of every address, in the wire format.
    reverse_names: Vec<&'static [u8]>,
    /// Delay of every answer.
    delay: Duration,
    /// Time from which on names are known; always, if there is none.
    known_from: Option<Instant>,
    /// Whether all names were deleted.
    is_withdrawn: Arc<AtomicBool>,
}

impl Zone {
    /// Serves port 53 of this address until the process ends.
    fn serve_at(self, host: &str) {
        let socket = UdpSocket::bind((host, 53)).unwrap();
        std::thread::spawn(move || {
            let mut buffer = [0; 512];
            while let Ok((length, from)) = socket.recv_from(&mut buffer) {
                let (zone, socket) = (self.clone(), socket.try_clone().unwrap());
                let question = buffer[..length].to_vec();
                std::thread::spawn(move || {
                    std::thread::sleep(zone.delay);
                    let _ = socket.send_to(&zone.answer(&question), from);
                });
            }
        });
    }

    /// Builds an answer by RFC 1035, section 4: header, the question again, and a record for each
    /// address.
    fn answer(&self, query: &[u8]) -> Vec<u8> {
        let (mut name, mut at) = (String::new(), 12);
        while query[at] != 0 {
            let label = &query[at + 1..at + 1 + usize::from(query[at])];
            name += &String::from_utf8_lossy(label);
            name.push('.');
            at += 1 + label.len();
        }
        let question = &query[12..at + 5];
        if name.ends_with(".in-addr.arpa.") {
            let count = self.reverse_names.len() as u8;
            let mut answer =
                [&query[..2], &[0x81, 0x80, 0, 1, 0, count, 0, 0, 0, 0], question].concat();
            for name in &self.reverse_names {
                answer.extend([0xc0, 12, 0, 12, 0, 1, 0, 0, 0, 0, 0, name.len() as u8]);
                answer.extend(*name);
            }
            return answer;
        }
        let asks_for_ipv4 = query[at + 1..at + 3] == [0, 1];
        let known = self.known_from.is_none_or(|from| Instant::now() >= from)
            && !self.is_withdrawn.load(Ordering::Relaxed);
        let found = self.addresses.get(&name).filter(|_| known);
        let error = if found.is_some() { 0 } else { 3 };
        let addresses = found.filter(|_| asks_for_ipv4).map_or(&[][..], Vec::as_slice);
        let mut answer = query[..2].to_vec();
        answer.extend([0x81, 0x80 | error, 0, 1, 0, addresses.len() as u8, 0, 0, 0, 0]);
        answer.extend(question);
        for address in addresses {
            answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4]);
            answer.extend(address.octets());
        }
        answer
    }
}

fn name(member: usize) -> String {
    format!("m{}.test.", member + 1)
}

/// Makes a member use only the test's resolver.
fn use_resolver(member: &mut Member, network: &Network, n: usize, folder: &Path) {
    let file = folder.join("resolv.conf");
    std::fs::write(&file, format!("nameserver {}\n", network.client())).unwrap();
    let script = format!("mount --bind {} /etc/resolv.conf && exec \"$@\"", file.display());
    member.wrapper = network.wrapper(n);
    member.wrapper.extend(["sh".to_owned(), "-c".to_owned(), script, "sh".to_owned()]);
}

/// Replaces addresses by names in the flag with this prefix.
fn rename(member: &mut Member, flag: &str, hosts: &[String]) {
    let flag = member.flags.iter_mut().find(|given| given.starts_with(flag)).unwrap();
    for (n, host) in hosts.iter().enumerate() {
        *flag = flag.replace(&format!("//{host}:"), &format!("//{}:", name(n)));
    }
}

/// Starts a cluster with names in the flags, and waits until it serves.
async fn start(network: &Network, zone: Zone, renamed: &[&str]) -> Cluster {
    let hosts = network.hosts();
    zone.serve_at(&network.client());
    let mut cluster = Cluster::at(Kind::under_test(), &hosts, &[]);
    for (n, member) in cluster.members.iter_mut().enumerate() {
        renamed.iter().for_each(|flag| rename(member, flag, &hosts));
        let folder = member.folder.clone();
        use_resolver(member, network, n, &folder);
        member.start();
    }
    cluster.wait_until_serving().await;
    cluster
}

fn addresses(network: &Network) -> BTreeMap<String, Vec<Ipv4Addr>> {
    let hosts = network.hosts().into_iter().enumerate();
    hosts.map(|(n, host)| (name(n), vec![host.parse().unwrap()])).collect()
}

fn run(act: impl AsyncFnOnce(Network)) {
    block_on(act(Network::enter(MEMBERS).expect("this test needs network namespaces")));
}

const BOTH: &[&str] = &["--initial-cluster=", "--initial-advertise-peer-urls="];

#[test]
#[ignore = "needs root, network namespaces and `ip`"]
fn slow_resolver_neither_stops_a_cluster_nor_hides_its_members() {
    run(async |network| {
        let delay = Duration::from_millis(2300);
        let zone = Zone { addresses: addresses(&network), delay, ..Zone::default() };
        let member = &mut start(&network, zone, BOTH).await.members[0];
        member.terminate();
        member.flags.push("--force-new-cluster".to_owned());
        is_refused(member, "is still running").await;
        member.flags.pop();
        std::fs::remove_dir_all(member.data_dir()).unwrap();
        is_refused(member, "has already been bootstrapped").await;
        assert!(!member.data_dir().exists(), "it is refused before it creates a log");
    });
}

#[test]
#[ignore = "needs root, network namespaces and `ip`"]
fn forced_start_is_refused_while_no_name_resolves() {
    run(async |network| {
        let zone = Zone { addresses: addresses(&network), ..Zone::default() };
        let member = &mut start(&network, zone.clone(), BOTH).await.members[0];
        member.terminate();
        zone.is_withdrawn.store(true, Ordering::Relaxed);
        member.flags.push("--force-new-cluster".to_owned());
        is_refused(member, "cannot check that member").await;
    });
}

#[test]
#[ignore = "needs root, network namespaces and `ip`"]
fn a_name_that_is_known_late_is_waited_for() {
    run(async |network| {
        let known_from = Some(Instant::now() + Duration::from_secs(4));
        let zone = Zone { addresses: addresses(&network), known_from, ..Zone::default() };
        // What is advertised has to be compared with addresses, and cannot be at first.
        start(&network, zone, &["--initial-advertise-peer-urls="]).await;
    });
}

#[test]
#[ignore = "needs root, network namespaces and `ip`"]
fn all_addresses_of_a_name_are_tried() {
    run(async |network| {
        let mut addresses = addresses(&network);
        let silent = network.add_silent_address().unwrap().parse().unwrap();
        addresses.values_mut().for_each(|addresses| addresses.insert(0, silent));
        let zone = Zone { addresses, ..Zone::default() };
        start(&network, zone, BOTH).await;
    });
}

#[test]
#[ignore = "needs root, network namespaces and `ip`"]
fn peer_certificate_may_cover_any_reverse_name_of_its_address() {
    run(async |network| {
        let reverse_names = vec![&b"\x03pod\x07clients\0"[..], b"\x03pod\x04test\0"];
        Zone { addresses: addresses(&network), reverse_names, ..Zone::default() }
            .serve_at(&network.client());
        let (ca, hosts) = (Ca::new(), network.hosts());
        let mut cluster = Cluster::at(Kind::RaftKv, &hosts, &[]);
        for (n, member) in cluster.members.iter_mut().enumerate() {
            BOTH.iter().for_each(|flag| rename(member, flag, &hosts));
            ca.secure(member, 1);
            for flag in &mut member.flags {
                *flag = flag.replace("=http://", "=https://").replace(".test.:", ".test:");
            }
            let folder = member.folder.clone();
            ca.sign(&rcgen::CertificateParams::new(["*.test".into()]).unwrap())
                .write(&folder.join("own"));
            use_resolver(member, &network, n, &folder);
        }
        crate::support::pki::start(&mut cluster).await;
    });
}

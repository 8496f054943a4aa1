//! DNS SRV discovery by members and by the command line.
//!
//! Each test has its own network namespace and name server, and each process its own `resolv.conf`.

use std::net::Ipv4Addr;

use rcgen::CertificateParams;
use server::identity::member_id;
use server::urls::Url;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member, wait_until_member_serves};
use crate::support::command::{BINARY, isolated};
use crate::support::name_server::NameServer;
use crate::support::network::Network;
use crate::support::pki::Ca;

const PEERS: &str = "_etcd-server._tcp.kv.test";
const CLIENTS: &str = "_etcd-client._tcp.kv.test";
/// No server listens at the first address.
const RESOLV_CONF: &str =
    "nameserver 127.0.0.2\nnameserver 127.0.0.1\nsearch other test\noptions timeout:1 attempts:2\n";

struct Site {
    dns: NameServer,
    folder: tempfile::TempDir,
    _network: Network,
}

impl Site {
    fn enter() -> Site {
        let network = Network::enter(0).expect("this test needs network namespaces");
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("resolv.conf"), RESOLV_CONF).unwrap();
        Site { dns: NameServer::start(), folder, _network: network }
    }

    /// Returns the words that run a program with the test's `resolv.conf`.
    fn wrapper(&self) -> Vec<String> {
        let file = self.folder.path().join("resolv.conf").display().to_string();
        let script = "mount --bind \"$0\" /etc/resolv.conf && exec \"$@\"";
        ["unshare", "--mount", "sh", "-c", script, &file].map(str::to_owned).to_vec()
    }

    /// Makes a member use discovery, and publishes its address and its two ports.
    fn publish(&self, member: &mut Member, (peers, clients): (&str, &str)) {
        member.wrapper = self.wrapper();
        member
            .flags
            .retain(|it| !it.starts_with("--initial-cluster=") && !it.starts_with("--join"));
        member.flags.push("--discovery-srv=kv.test".to_owned());
        let (host, mut zone) = (format!("{}.kv.test", member.name), self.dns.zone());
        zone.add_address(&host, Ipv4Addr::LOCALHOST);
        zone.add_service(peers, &host, member.peer_port);
        zone.add_service(clients, &host, member.client_port);
    }

    /// Runs `raft-kv`; leading `NAME=value` words are variables. Returns its status and all output.
    fn run(&self, line: &str) -> (i32, String) {
        let wrapper = self.wrapper();
        let mut command = isolated(&wrapper[0]);
        command.args(&wrapper[1..]).arg(BINARY).current_dir(&self.folder);
        for word in line.split(' ') {
            match word.split_once('=').filter(|_| word.starts_with("ETCD")) {
                Some((name, value)) => command.env(name, value),
                None => command.arg(word),
            };
        }
        let output = command.output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        (output.status.code().unwrap(), text)
    }

    #[track_caller]
    fn expect(&self, line: &str, code: i32, part: &str) -> String {
        let (found, text) = self.run(line);
        assert!(found == code && text.contains(part), "{line}: status {found}\n{text}");
        text
    }
}

#[test]
#[ignore = "needs root, network namespaces and `ip`"]
fn cluster_forms_from_srv_records_grows_and_restarts_without_them() {
    block_on(async {
        let site = Site::enter();
        site.dns.zone().truncates = true;
        let mut cluster = Cluster::new(Kind::RaftKv, 3, &["--strict-reconfig-check=false"]);
        cluster.members.iter_mut().for_each(|member| site.publish(member, (PEERS, CLIENTS)));
        cluster.members.iter_mut().for_each(Member::start);
        cluster.wait_until_serving().await;
        site.expect("-d kv.test put a 1", 0, "OK");
        for Member { name, peer_port, .. } in &cluster.members {
            let url = format!("http://{name}.kv.test:{peer_port}");
            let id = member_id(&[Url::parse(&url).unwrap()], "etcd-cluster");
            let line = format!("{id}, started, {name}, {url},");
            site.expect("ETCDCTL_DISCOVERY_SRV=kv member list", 0, &line);
        }
        let all = site.expect("-d kv.test. endpoint health", 0, "http://m2.kv.test.:");
        let one = format!("-d kv.test --endpoints={} endpoint health", cluster.endpoints()[0]);
        assert_eq!((all.lines().count(), site.expect(&one, 0, "healthy").lines().count()), (3, 1));

        let added = cluster.add();
        site.expect(&format!("-d kv.test member add m4 --peer-urls={}", added.peer_url()), 0, "m4");
        site.publish(added, (PEERS, CLIENTS));
        added.flags.push("--initial-cluster-state=existing".to_owned());
        added.start();
        wait_until_member_serves(added).await;

        cluster.members.iter_mut().for_each(Member::kill);
        let queries = site.dns.zone().srv_queries;
        std::fs::remove_file(cluster.members[0].files_dir().join("MEMBERS")).unwrap();
        cluster.members.iter_mut().for_each(Member::start);
        cluster.wait_until_serving().await;
        assert_eq!(site.dns.zone().srv_queries, queries);
        assert!(!cluster.members[1].log().contains("apply to the first start only"));

        let join = format!("--join={}", cluster.members[0].peer_url());
        let wiped = &mut cluster.members[2];
        wiped.kill();
        std::fs::remove_dir_all(wiped.data_dir()).unwrap();
        wiped.flags.extend([join, "--replace=m3".to_owned()]);
        wiped.start();
        wait_until_member_serves(wiped).await;
        assert_eq!(site.dns.zone().srv_queries, queries);
    });
}

#[test]
#[ignore = "needs root, network namespaces and `ip`"]
fn member_waits_for_its_record_and_restarts_while_dns_is_down() {
    block_on(async {
        let site = Site::enter();
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &["--discovery-srv-name=blue"]);
        let member = &mut cluster.members[0];
        site.publish(member, (PEERS, CLIENTS));
        member.start();
        let name = "_etcd-server-blue._tcp.kv.test";
        member.says(&format!("{name} has no SRV records"), 0).await;
        site.dns.zone().add_service(name, "late.kv.test", 1);
        member.says("cannot find this member in the SRV records", 0).await;
        assert!(member.terminate().success());

        member.flags.retain(|flag| !flag.starts_with("--discovery-srv-name"));
        member.start();
        wait_until_member_serves(member).await;
        member.kill();
        site.dns.zone().is_silent = true;
        std::fs::write(site.folder.path().join("resolv.conf"), "nameserver 127.0.0.2").unwrap();
        member.start();
        wait_until_member_serves(member).await;
    });
}

#[test]
#[ignore = "needs root, network namespaces and `ip`"]
fn secure_discovery_requires_certificates_for_the_domain() {
    block_on(async {
        let (site, ca) = (Site::enter(), Ca::new());
        let mut cluster = Cluster::new(Kind::RaftKv, 2, &[]);
        let bundle = site.folder.path().join("ca.crt");
        std::fs::write(&bundle, ca.pem()).unwrap();
        let sign = |member: &Member, names: &[&str]| {
            let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
            ca.sign(&CertificateParams::new(names).unwrap()).write(&member.folder.join("own"));
        };
        for member in &mut cluster.members {
            ca.secure(member, 1);
            site.publish(
                member,
                ("_etcd-server-ssl._tcp.kv.test", "_etcd-client-ssl._tcp.kv.test"),
            );
            // Without a peer CA, the system's bundle verifies the peers.
            member.flags.retain(|flag| !flag.contains("trusted-ca-file"));
            member.wrapper.extend(["env".into(), format!("SSL_CERT_FILE={}", bundle.display())]);
            sign(member, &["*.kv.test"]);
            member.start();
        }
        cluster.members[0].says("not for \"kv.test\"", 0).await;
        cluster.members.iter().for_each(|member| sign(member, &["kv.test"]));
        for member in &cluster.members {
            member.says("ready to serve client requests", 0).await;
        }
        site.dns.zone().add_service(CLIENTS, "m1.kv.test", 1);
        let put = "-d kv.test --cacert=ca.crt put a 1 --insecure-discovery=false";
        site.expect(put, 0, "ignoring discovered insecure endpoint \"http://m1.kv.test.:1\"");
        // The command retries until its timeout, within which a busy machine may end no handshake.
        let is_refused = |timeout| {
            let flags = format!("--command-timeout={timeout} --dial-timeout={timeout}");
            let (_, text) =
                site.run(&format!("-d kv.test --cacert=ca.crt {flags} endpoint health"));
            assert!(!text.contains("is healthy"), "{text}");
            text.contains("TLS handshake failed")
        };
        assert!(["300ms", "3s", "20s"].into_iter().any(is_refused));
    });
}

#[test]
#[ignore = "needs root, network namespaces and `ip`"]
fn discovery_errors_name_their_cause() {
    let site = Site::enter();
    for (line, code, part) in [
        ("server --discovery-srv=a --initial-cluster=a=http://a:1", 2, "or --initial-cluster"),
        ("server --discovery-srv-name=a", 2, "needs --discovery-srv"),
        ("server --discovery-srv=http://a", 2, "expected a domain"),
        ("get a -d a --discovery-srv-name=a/b", 128, "letters, digits and dashes"),
        ("get a -d kv.test", 1, "_etcd-client._tcp.kv.test has no SRV records"),
    ] {
        site.expect(line, code, part);
    }
    // The target begins at this offset of the response, so the first one points to itself.
    let offset = 12 + "_etcd-client._tcp.0.test".len() as u8 + 2 + 4 + 12 + 6;
    let targets: [(&[u8], &str); 4] = [
        (&[0xc0, offset], "malformed response"),
        (&[9, b'a'], "malformed response"),
        (&[3, b'a', b'/', 0xff, 0], "not a host name"),
        (&[0], "_etcd-client._tcp.3.test has no SRV records"),
    ];
    for (n, (target, part)) in targets.into_iter().enumerate() {
        site.dns.zone().add_encoded_service(&format!("_etcd-client._tcp.{n}.test"), target, 1);
        site.expect(&format!("get a -d {n}.test"), 1, part);
    }
    site.dns.zone().is_silent = true;
    std::fs::write(
        site.folder.path().join("resolv.conf"),
        "nameserver 127.0.0.1\noptions timeout:1 attempts:1",
    )
    .unwrap();
    site.expect("get a -d kv.test", 1, "name server 127.0.0.1 did not respond within 1s");
}

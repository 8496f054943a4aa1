//! The commands that a cluster of `setup` needs after its first day.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;

use serde_json::{Value, json};

use super::{Process, Site, member};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind};
use crate::support::command::{BINARY, Run as _, assert_prints, isolated, raft_kv};
use crate::support::store::until;

pub(super) const ADMIN: &str = "raft-kv-cluster/admin";
pub(super) const SHOP: &str = "raft-kv-cluster/app-shop";
const REJECTED: &str = "rejected the client certificate";

impl Site {
    /// Founds a cluster of one member, with the application `shop`.
    pub(super) fn with_shop() -> (Site, Process) {
        let site = Site::new();
        site.setup(&format!("cluster {} --no-backup", member("m1")), true, "m1.bundle");
        site.install("m1", "--new", true, "founds");
        let m1 = site.start("m1");
        site.setup("app shop", true, "app-shop");
        (site, m1)
    }

    #[track_caller]
    pub(super) fn prints(&self, folder: &str, words: &str, succeeds: bool, text: &str) {
        assert_prints(&self.client(folder, words), succeeds, &[text]);
    }

    pub(super) fn until_prints(&self, folder: &str, words: &str, succeeds: bool, text: &str) {
        let is_printed = async || {
            let output = self.client_within("3s", folder, words);
            let printed = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
            output.status.success() == succeeds && printed.contains(text)
        };
        block_on(async { _ = until(&format!("`{words}` prints {text}"), is_printed).await });
    }

    pub(super) fn copy(&self, from: &str, to: &str) {
        isolated("cp").args(["-rL", from, to]).current_dir(self.0.path()).succeeds();
    }

    pub(super) fn url(&self, name: &str) -> String {
        let settings = self.read(&format!("{name}/etc/raft-kv/member/member.env"));
        let line = settings.lines().find(|it| it.starts_with("ETCD_ADVERTISE_CLIENT")).unwrap();
        line.split('\'').nth(1).unwrap().to_owned()
    }

    pub(super) fn spawn(&self, folder: &str, words: &str) -> Process {
        let script = format!(r#"source {folder}/client.env; exec "$0" {words}"#);
        let mut command = isolated("bash");
        command.args(["-c", &script, BINARY]).current_dir(self.0.path());
        Process(command.stdout(Stdio::piped()).spawn().unwrap())
    }
}

/// Starts a cluster without users that has the key `/secret`, and returns its URL.
fn open_source() -> (Cluster, String) {
    let mut source = Cluster::new(Kind::RaftKv, 1, &[]);
    source.members[0].start();
    block_on(source.wait_until_serving());
    let url = format!("http://{}", source.endpoints()[0]);
    raft_kv(&format!("--endpoints={url} put /secret hidden")).succeeds();
    (source, url)
}

#[test]
fn users_outlast_following_a_source_without_authentication() {
    let ((site, _m1), (_source, url)) = (Site::with_shop(), open_source());
    site.prints(ADMIN, &format!("follow start {url}"), true, "Following");
    site.until_prints(ADMIN, "follow status", true, "keeps its own users");
    // That warning precedes the first copy.
    site.until_prints(ADMIN, "follow verify", true, "equal");
    for step in ["follow verify", "follow relay on", "follow promote --yes"] {
        site.prints(ADMIN, step, true, "");
        site.prints(SHOP, "get /secret", false, "permission denied");
        site.prints(ADMIN, "get /secret", true, "hidden");
        site.prints(ADMIN, "auth status", true, "true");
        site.prints(SHOP, "put /shop/key 1", step != "follow verify", "");
    }
    site.setup("app cart", true, "app-cart");
}

#[test]
#[ignore = "needs Go"]
fn authentication_outlasts_auth_disable_while_following_etcd() {
    let (site, mut etcd) = (Site::new(), Cluster::new(Kind::Etcd, 1, &[]));
    etcd.members[0].start();
    block_on(etcd.wait_until_serving());
    let url = format!("http://{}", etcd.endpoints()[0]);
    let at_etcd = |words: &str| raft_kv(&format!("--endpoints={url} {words}")).succeeds();
    for words in
        ["put /secret hidden", "user add root:pw", "user grant-role root root", "auth enable"]
    {
        at_etcd(words);
    }
    site.setup(&format!("cluster {} --no-backup", member("m1")), true, "m1.bundle");
    fs::write(site.path("password"), "pw").unwrap();
    let login = format!(
        "ETCD_FOLLOW_USER=root\nETCD_FOLLOW_PASSWORD_FILE={}\n",
        site.path("password").display()
    );
    fs::write(site.path("raft-kv-cluster/settings.env"), login).unwrap();
    site.setup("renew", true, "m1.bundle");
    site.install("m1", "--new", true, "founds");
    let _m1 = site.start("m1");
    site.setup("app shop", true, "app-shop");
    site.prints(ADMIN, &format!("follow start {url}"), true, "Following");
    site.until_prints(ADMIN, "get /secret", true, "hidden");
    site.prints(ADMIN, "follow detach --yes", true, "");
    site.prints(ADMIN, "follow restart --yes", true, "");
    site.until_prints(ADMIN, "follow verify", true, "equal");
    at_etcd("--user=root:pw auth disable");
    site.until_prints(ADMIN, "follow status", true, "keeps its own users");
    site.prints(ADMIN, "follow promote --yes", true, "Promoted");
    site.prints(SHOP, "get /secret", false, "permission denied");
    site.prints(ADMIN, "auth status", true, "true");
}

#[test]
fn snapshot_without_authentication_gets_the_first_users() {
    let (site, (_source, url)) = (Site::new(), open_source());
    raft_kv(&format!("--endpoints={url} snapshot save")).arg(site.path("etcd.db")).succeeds();
    site.setup(&format!("cluster {} --no-backup", member("m1")), true, "m1.bundle");
    site.install("m1", "--snapshot missing.db", false, "cannot read");
    site.install("m1", "--snapshot etcd.db", true, "the users of a new one");
    let m1 = site.start("m1");
    site.setup("app shop", true, "app-shop");
    site.prints(ADMIN, "get /secret", true, "hidden");
    site.prints(SHOP, "get /secret", false, "permission denied");

    drop(m1);
    site.install("m1", "--snapshot etcd.db", false, "not empty");
    let data = site.path("m1/var/lib/raft-kv");
    fs::rename(data.join("member"), data.join("member.old-1")).unwrap();
    site.install("m1", "--bump-revision=5", false, "required");
    site.install("m1", "--snapshot etcd.db", true, "The revision is now");
    fs::rename(data.join("member"), data.join("member.old-2")).unwrap();
    site.install("m1", "--snapshot etcd.db --bump-revision=5000000000", true, "now 5000000002");
    let _m1 = site.start("m1");
    site.prints(ADMIN, "get /secret", true, "hidden");
}

#[test]
fn restored_snapshot_keeps_revocations_quotas_rates_and_standbys() {
    let site = Site::new();
    let archive = format!("--backup-url=file://{}", site.path("archive").display());
    site.setup(&format!("cluster {} {archive}", member("m1")), true, "m1.bundle");
    site.install("m1", "--new", true, "founds");
    let mut m1 = site.start("m1");
    site.setup("app shop", true, "app-shop");
    site.prints(ADMIN, "snapshot save without-standby.db", true, "");
    let archive = format!("--backup-url=file://{}", site.path("archive-2").display());
    let standby = format!("cluster {} --standby-of raft-kv-cluster {archive}", member("s1"));
    site.setup(&format!("{standby} --dir standby"), true, "follow start");
    site.copy("raft-kv-cluster/m1.bundle", "first.bundle");
    site.setup("install standby/s1.bundle --root s1 --new", true, "founds");
    let s1 = site.start("s1");
    site.prints("standby/admin", &format!("follow start {}", site.url("m1")), true, "Following");
    site.until_prints(ADMIN, "follow status", true, &site.url("s1"));
    site.setup("app till", true, "app-till");
    site.copy("raft-kv-cluster/app-till", "stolen");
    site.setup("revoke till", true, "now refuse");
    drop(s1);
    site.prints(SHOP, "put /shop/first 1", true, "OK");
    site.prints(ADMIN, "quota set /shop/ --keys=1", true, "");
    site.prints(ADMIN, "user limit shop --requests=777", true, "");
    site.prints(ADMIN, "snapshot save saved.db", true, "");
    site.prints(ADMIN, "backup now", true, "");
    site.prints(ADMIN, "backup export exported.db", true, "");

    // This bundle knows neither the revocation nor the standby's cluster id.
    let status = String::from_utf8(site.client(ADMIN, "follow status").stdout).unwrap();
    let listed = status.lines().find(|it| it.starts_with("standby:")).unwrap();
    for file in ["saved", "exported"] {
        drop(m1);
        let words = format!("install first.bundle --root {file} --force --snapshot {file}.db");
        site.setup(&words, true, "restored data");
        m1 = site.start(file);
        site.prints(SHOP, "put /shop/second 2", false, "quota");
        site.prints(ADMIN, "user limit", true, "777");
        site.prints("stolen", "member list", false, REJECTED);
        site.prints(ADMIN, "follow status", true, listed);
    }
    drop(m1);
    let words = "install raft-kv-cluster/m1.bundle --root early --force --snapshot";
    site.setup(&format!("{words} without-standby.db"), true, "restored data");
    let _m1 = site.start("early");
    site.prints(ADMIN, "follow status", true, &site.url("s1"));
}

#[test]
fn standby_serves_the_applications_of_its_primary_and_refuses_its_revoked_ones() {
    let (site, m1) = Site::with_shop();
    site.setup("app cart", true, "app-cart");
    site.copy("raft-kv-cluster/app-cart", "leaked");
    let standby = format!("cluster {} --standby-of raft-kv-cluster --no-backup", member("s1"));
    site.setup(&format!("{standby} --dir standby --shared-name localhost"), true, "follow start");
    site.setup(&format!("{standby} --dir standby"), true, "is up to date");
    site.setup("revoke cart", false, "the cluster of raft-kv-cluster/../standby may still accept");
    site.setup("install standby/s1.bundle --root s1 --new", true, "founds");
    let _s1 = site.start("s1");
    site.prints("standby/admin", &format!("follow start {}", site.url("m1")), true, "Following");
    site.until_prints("standby/admin", "status", true, "No problems");
    site.prints(SHOP, "put /shop/key kept", true, "OK");
    site.prints("standby/admin", "follow verify", true, "equal");
    site.setup("app till", true, "app-till");
    site.copy("raft-kv-cluster/app-till", "stolen");
    site.setup("revoke till", true, "now refuse");
    site.prints("stolen", &format!("--endpoints={} member list", site.url("s1")), false, REJECTED);
    drop(m1);
    site.until_prints("standby/admin", "follow promote --source-lost --yes", true, "Promoted");
    let at_standby = format!("--endpoints={}", site.url("s1").replace("127.0.0.1", "localhost"));
    site.prints(SHOP, &format!("{at_standby} get /shop/key"), true, "kept");
    site.until_prints("leaked", &format!("{at_standby} member list"), false, "");
    site.setup("app shop --dir standby", true, "app-shop");
    site.setup("renew --force --dir standby", true, "app-shop");
    site.setup("revoke shop --keep-latest --dir standby", false, "each have a latest certificate");

    site.prints("standby/admin", "snapshot save state.db", true, "");
    site.setup(
        "install raft-kv-cluster/m1.bundle --root spare --snapshot state.db",
        true,
        "is fenced",
    );
    let _spare = site.start("spare");
    site.until_prints(ADMIN, "follow status", false, "fenced");
    site.prints(SHOP, "put /shop/key lost", false, "");
    site.prints(ADMIN, &format!("follow restart {} --yes", site.url("s1")), true, "");
    site.prints(SHOP, &format!("{at_standby} put /shop/key later"), true, "OK");
    site.until_prints(ADMIN, "get /shop/key", true, "later");
}

#[test]
fn standby_with_a_ca_of_its_own_fails_its_status_until_the_two_are_joined() {
    let (site, _m1) = Site::with_shop();
    let standby = format!("cluster {} --dir standby --no-backup", member("s1"));
    site.setup(&standby, true, "s1.bundle");
    let files = [("CACERT", "ca.crt"), ("CERT", "client.crt"), ("KEY", "client.key")];
    let line =
        |(flag, name)| format!("ETCD_FOLLOW_{flag}={}\n", site.path(ADMIN).join(name).display());
    fs::write(site.path("standby/settings.env"), files.map(line).concat()).unwrap();
    site.setup("renew --dir standby", true, "s1.bundle");
    site.setup("install standby/s1.bundle --root s1 --new", true, "founds");
    let _s1 = site.start("s1");
    site.prints("standby/admin", &format!("follow start {}", site.url("m1")), true, "Following");
    site.until_prints("standby/admin", "status", false, "would refuse the primary's clients");
    site.setup(&format!("{standby} --standby-of raft-kv-cluster"), false, "add --force");
    let joined = format!("{standby} --standby-of raft-kv-cluster --force");
    site.setup(&joined, false, "remove the ETCD_FOLLOW lines");
    fs::remove_file(site.path("standby/settings.env")).unwrap();
    site.setup(&joined, true, "app-shop/ca.crt");
    site.setup("install standby/s1.bundle --root s1 --force", true, "keeps its data");
    site.until_prints("standby/admin", "status", true, "No problems");
    site.prints(SHOP, &format!("--endpoints={} get /shop/key", site.url("s1")), true, "");
}

#[test]
fn revocation_covers_earlier_certificates_and_outlasts_a_new_user_of_that_name() {
    let (site, m1) = Site::with_shop();
    site.copy(SHOP, "leaked");
    site.setup("renew --force", true, "app-shop");
    site.copy("raft-kv-cluster/m1.bundle", "earlier.bundle");
    for (line, text) in [
        ("ETCD_MEMORY_LIMT=1GiB", "nothing was revoked"),
        ("ETCD_MEMORY_LIMIT=lots", "from starting"),
        ("ETCD_HEARTBEAT_INTERVAL=500", "from starting"),
    ] {
        fs::write(site.path("raft-kv-cluster/settings.env"), line).unwrap();
        site.setup("revoke shop", false, text);
        assert!(site.path(SHOP).exists());
    }
    fs::remove_file(site.path("raft-kv-cluster/settings.env")).unwrap();
    site.setup("revoke m1", false, "still uses an earlier certificate");
    site.setup("revoke shop", true, "certificates of shop: 2.");
    site.prints("leaked", "lease grant 60", false, REJECTED);
    site.prints(ADMIN, "status", true, "No problems");
    site.setup("app shop", true, "app-shop");
    site.prints(SHOP, "lease grant 60", true, "granted");
    site.prints(ADMIN, "defrag", true, "");
    drop(m1);
    let _m1 = site.start("m1");
    site.wait_for("m1");
    site.prints("leaked", "get /shop/key", false, REJECTED);
    site.install("m1", "--force", true, "keeps its data");
    site.setup("install earlier.bundle --root m1 --force", false, "lacks revocations");
    site.prints(ADMIN, "status", true, "No problems");
}

#[test]
fn revocation_covers_a_certificate_whose_folder_was_moved_away() {
    let (site, _m1) = Site::with_shop();
    fs::rename(site.path(SHOP), site.path("deployed")).unwrap();
    site.setup("revoke shop --keep-latest", false, "put it back");
    site.setup("app shop", true, "app-shop/client.crt");
    site.setup("revoke shop --keep-latest", true, "certificates of shop: 1.");
    site.prints("deployed", "get /shop/key", false, REJECTED);
    site.prints(SHOP, "get /shop/key", true, "");
}

#[test]
fn revocation_ends_open_calls_and_locks_out_a_replaced_member_without_new_bundles() {
    let (site, _m1) = Site::with_shop();
    let granted = String::from_utf8(site.client(SHOP, "lease grant 3").stdout).unwrap();
    let lease = granted.split(' ').nth(1).unwrap();
    site.copy(SHOP, "deployed");
    let _holder = site.spawn("deployed", &format!("lease keep-alive {lease}"));
    site.setup(&format!("member {}", member("m2")), true, "m2.bundle");
    site.install("m2", "", true, "joins");
    let _m2 = site.start("m2");
    site.wait_for("m2");
    site.prints(ADMIN, &format!("lease timetolive {lease}"), true, "remaining");
    site.setup("revoke shop", true, "now refuse");
    site.until_prints(ADMIN, &format!("lease timetolive {lease}"), true, "expired");

    site.setup(&format!("member {} --replace m2", member("m3")), true, "m3.bundle");
    site.setup("revoke m2", false, "still a member");
    site.until_prints(ADMIN, "member remove m2", true, "removed");
    site.setup("revoke m2", true, "now refuse");
    let client_url = site.url("m1");
    let (host, port) = client_url.rsplit_once(':').unwrap();
    for url in [&client_url, &format!("{host}:{}", port.parse::<u16>().unwrap() + 1)] {
        let words = format!("--endpoints={url} member status");
        site.prints("m2/etc/raft-kv/member", &words, false, REJECTED);
    }
}

#[test]
fn status_fails_for_a_revocation_that_the_cluster_has_missed() {
    let (site, m1) = Site::with_shop();
    site.setup("app cart", true, "app-cart");
    drop(m1);
    site.setup("revoke cart", false, "may still accept");
    let _m1 = site.start("m1");
    site.until_prints(ADMIN, "status", false, "setup revoke");
    site.setup("revoke shop", true, "Its user is deleted");
    site.prints(ADMIN, "status", true, "No problems");
}

#[test]
fn revocation_outlasts_a_restore_with_an_earlier_bundle() {
    let site = Site::new();
    let backup = format!("--backup-url file://{}", site.path("archive").display());
    site.setup(&format!("cluster {} {backup}", member("m1")), true, "m1.bundle");
    site.install("m1", "--new", true, "founds");
    let m1 = site.start("m1");
    site.setup("app shop", true, "app-shop");
    site.copy(SHOP, "leaked");
    site.setup("renew --force", true, "app-shop");
    site.copy("raft-kv-cluster/m1.bundle", "earlier.bundle");
    site.setup("revoke shop --keep-latest", true, "now refuse");
    site.until_prints(ADMIN, "backup now", true, "");
    drop(m1);
    site.setup("install earlier.bundle --root new --restore", true, "restored");
    let _m1 = site.start("new");
    site.prints(SHOP, "get /shop/key", true, "");
    site.prints("leaked", "get /shop/key", false, REJECTED);
}

#[test]
fn rebuilt_folder_administers_the_running_cluster() {
    let (site, _m1) = Site::with_shop();
    site.copy(SHOP, "deployed");
    fs::remove_dir_all(site.path("raft-kv-cluster")).unwrap();
    site.setup("rebuild deployed", false, "member.env is missing");
    site.setup("rebuild m1/etc/raft-kv/member", true, "admin/client.crt");
    site.setup("install raft-kv-cluster/m1.bundle --root new --new", false, "stop its process");
    site.install("m1", "--force", true, "keeps its data");
    site.until_prints(ADMIN, "status", true, "No problems");
    site.setup("app shop", true, "app-shop");
    for folder in ["deployed", SHOP] {
        site.prints(folder, "put /shop/key 1", true, "OK");
    }
    site.setup("revoke shop", false, "may have further certificates");
    site.prints("deployed", "get /shop/key", false, "permission denied");
}

#[test]
fn shared_name_and_revocation_reach_all_standbys() {
    let (site, m1) = (Site::new(), member("m1"));
    site.setup(&format!("cluster {m1} --no-backup"), true, "m1.bundle");
    for name in ["b", "c"] {
        let standby = format!(
            "cluster {} --dir {name} --standby-of raft-kv-cluster --no-backup",
            member(name)
        );
        site.setup(&standby, true, "follow start");
    }
    site.setup(&format!("cluster {m1} --shared-name db.example.com --force"), true, "c/c.bundle");
    let added = member("c2");
    site.setup(&format!("member {added} --dir c"), true, "b/b.bundle");
    assert!(site.read("b/b.bundle").contains(&added["c2=".len()..]));
    fs::write(site.path("c/settings.env"), "ETCD_MAX_REQUEST_BYTES=5000000").unwrap();
    site.setup("renew --force --dir b", true, "c/settings.env has other settings");
    site.setup("revoke root --dir b", false, "c/c.bundle");
}

#[test]
fn standby_with_another_shared_name_keeps_that_of_its_primary() {
    let site = Site::new();
    site.setup(
        &format!("cluster {} --shared-name db.example.com --no-backup", member("m1")),
        true,
        "m1.bundle",
    );
    let flags =
        "--dir standby --standby-of raft-kv-cluster --shared-name dr.example.com --no-backup";
    let standby = format!("cluster {} {flags}", member("s1"));
    site.setup(&standby, true, "s1.bundle");
    site.setup(&standby, true, "is up to date");
    for directory in ["raft-kv-cluster", "standby"] {
        let spec: Value = site.read(&format!("{directory}/cluster.json")).parse().unwrap();
        assert_eq!(spec["shared_names"], json!(["db.example.com", "dr.example.com"]));
    }
}

#[test]
fn prometheus_scrapes_both_clusters_of_a_pair_with_one_folder() {
    let (site, m1) = (Site::new(), member("m1"));
    site.setup(&format!("cluster {m1} --no-backup"), true, "m1.bundle");
    // As after `setup app`, which needs a running cluster.
    let path = "raft-kv-cluster/app-metrics/prometheus.yml";
    fs::create_dir(site.path(path).parent().unwrap()).unwrap();
    fs::write(site.path(path), "").unwrap();
    let [s1, s2] = ["s1", "s2"].map(member);
    let flags = "--dir standby --standby-of raft-kv-cluster --no-backup";
    site.setup(&format!("cluster {s1} {flags}"), true, path);
    site.setup(&format!("member {s2} --dir standby"), true, "prometheus.yml");
    let (text, [m1, s1, s2]) = (site.read(path), [&m1, &s1, &s2].map(|it| &it["m1=".len()..]));
    let targets = Vec::from_iter(text.lines().filter_map(|it| Some(it.split_once("targets: ")?.1)));
    assert_eq!(targets, [json!([m1]).to_string(), json!([s1, s2]).to_string()]);
}

#[test]
fn backup_ends_only_on_request() {
    let (site, m1) = (Site::new(), member("m1"));
    let has_backup = || site.read("raft-kv-cluster/m1.bundle").contains("/mnt/archive");
    let founding = format!("cluster {m1} {} --backup-url file:///mnt/archive", member("m2"));
    site.setup(&founding, true, "m1.bundle");
    site.setup(&format!("cluster {m1} --force"), true, "m1.bundle");
    site.setup(&format!("cluster {m1} --no-backup"), false, "add --force");
    assert!(has_backup());
    site.setup(&format!("cluster {m1} --no-backup --force"), true, "m1.bundle");
    assert!(!has_backup());
}

#[test]
fn each_replacement_at_the_same_address_gets_a_new_key() {
    let (site, m2) = (Site::new(), member("m2"));
    site.setup(&format!("cluster {m2} {} --no-backup", member("m1")), true, "m2.bundle");
    for count in 2..=3 {
        site.setup(&format!("member {m2} --replace m2"), true, "m2.bundle");
        let issued = site.read("raft-kv-cluster/issued.txt");
        assert_eq!(issued.matches("member-m2 ").count(), count);
    }
}

#[test]
fn status_names_a_dead_endpoint_and_a_member_with_other_security_settings() {
    let (site, _m1) = Site::with_shop();
    fs::write(site.path("raft-kv-cluster/settings.env"), "\u{feff}ETCD_AUDIT_LOG=stderr\r\n")
        .unwrap();
    site.setup(&format!("member {}", member("m2")), true, "m2.bundle");
    site.prints(ADMIN, "status", false, "is no member's");
    site.install("m2", "", true, "joins");
    let _m2 = site.start("m2");
    site.until_prints(ADMIN, "status", false, "--audit-log differs: none at m1; set at m2");
}

#[test]
fn status_names_the_expiring_certificate_of_a_connected_application() {
    use rcgen::{CertificateParams, DnType, KeyPair};
    let (site, _m1) = Site::with_shop();
    let key = KeyPair::from_pem(&site.read("raft-kv-cluster/ca.key")).unwrap();
    let (_, ca) =
        x509_parser::pem::parse_x509_pem(site.read("raft-kv-cluster/ca.crt").as_bytes()).unwrap();
    let named = |name: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params
    };
    let subject = ca.parse_x509().unwrap().subject().to_string();
    let (issuer, mut old) =
        (rcgen::Issuer::new(named(&subject["CN=".len()..]), key), named("shop"));
    old.not_after = time::OffsetDateTime::now_utc() + time::Duration::DAY;
    let own = KeyPair::from_pem(&site.read(&format!("{SHOP}/client.key"))).unwrap();
    fs::write(site.path(SHOP).join("client.crt"), old.signed_by(&own, &issuer).unwrap().pem())
        .unwrap();
    let watcher = site.spawn(SHOP, "watch /shop/key");
    site.until_prints(ADMIN, "status", false, "a connected client has the certificate \"CN=shop\"");
    site.prints("m1/etc/raft-kv/member", "status", true, "No problems");
    drop(watcher);
    site.until_prints(ADMIN, "status", true, "No problems");
}

#[test]
fn known_programs_get_their_rights_and_settings_with_current_addresses() {
    let (site, _m1) = Site::with_shop();
    site.setup("app metrics --for prometheus", true, "/etc/prometheus");
    site.prints("raft-kv-cluster/app-metrics", "get /metrics/key", false, "permission denied");
    site.setup("app db --for patroni --prefix /pg/", true, "patroni.yml");
    site.setup("app api --for kubernetes", false, "a cluster of its own");
    site.setup("app api --for kubernetes --force", true, "kube-apiserver.flags");
    site.prints("raft-kv-cluster/app-api", "put compact_rev_key 1", true, "OK");
    site.prints("raft-kv-cluster/app-api", "compaction 2", true, "compacted");
    let added = member("m2");
    site.setup(&format!("member {added}"), true, "prometheus.yml");
    let patroni = site.read("raft-kv-cluster/app-db/patroni.yml");
    assert!(
        patroni.contains("namespace: \"/pg/\"") && patroni.contains(&added["m2=".len()..]),
        "{patroni}"
    );
}

#[test]
fn local_console_forwards_only_below_the_path_that_its_ticket_reveals_once() {
    let (site, _m1) = Site::with_shop();
    let mut console = site.spawn(SHOP, "console");
    let (mut lines, mut line) = (BufReader::new(console.0.stdout.take().unwrap()), String::new());
    lines.read_line(&mut line).unwrap();
    let (address, ticket) =
        line.trim().strip_prefix("Open http://").unwrap().split_once('/').unwrap();
    let send = |start: &str, body: &str| {
        let (mut socket, mut response) = (TcpStream::connect(address).unwrap(), Vec::new());
        let headers =
            format!("host: {address}\r\nconnection: close\r\ncontent-length: {}", body.len());
        write!(socket, "{start} HTTP/1.1\r\n{headers}\r\n\r\n{body}").unwrap();
        socket.read_to_end(&mut response).unwrap();
        String::from_utf8_lossy(&response).into_owned()
    };
    let redirect = send(&format!("GET /{ticket}"), "");
    let page = redirect.lines().find_map(|it| it.strip_prefix("location: ")).unwrap();
    for path in [&format!("/{ticket}"), &format!("/{ticket}/ui/"), "/ui/", "/v3/kv/range"] {
        assert!(send(&format!("GET {path}"), "").starts_with("HTTP/1.1 403"), "{path}");
    }
    assert!(send(&format!("GET {page}"), "").contains("<title>"));
    let put = format!("POST {}", page.replace("/ui/", "/v3/kv/put"));
    // The keys are /shop/key and /secret.
    assert!(send(&put, r#"{"key":"L3Nob3Ava2V5"}"#).starts_with("HTTP/1.1 200"));
    assert!(send(&put, r#"{"key":"L3NlY3JldA=="}"#).contains("permission denied"));
}

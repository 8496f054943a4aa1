//! `raft-kv setup` on loopback, without systemd. `tests/packages/story.sh` covers the service.

mod audit_log;
mod from_env;
mod later_years;
mod lifetimes;
mod misbehaving;
mod restores;
mod separation;

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::PathBuf;
use std::process::{Child, Command, Output};

use crate::support::command::{BINARY, Run as _, assert_prints, isolated, raft_kv};
use crate::support::ports::free_port;
use crate::support::store::until;

/// A directory with the administrator's files, and a folder for each machine.
struct Site(tempfile::TempDir);

/// A member, which is killed when this value is dropped.
struct Process(Child);

impl Site {
    fn new() -> Site {
        Site(tempfile::tempdir().unwrap())
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap()
    }

    #[track_caller]
    fn setup(&self, words: &str, succeeds: bool, text: &str) {
        let output = raft_kv("setup").words(words).current_dir(self.0.path()).run();
        assert_prints(&output, succeeds, &[text]);
    }

    #[track_caller]
    fn install(&self, name: &str, flags: &str, succeeds: bool, text: &str) {
        let words = format!("install raft-kv-cluster/{name}.bundle --root {name} {flags}");
        self.setup(&words, succeeds, text);
    }

    fn server(&self, name: &str, log_level: &str) -> Command {
        let script = r#"set -a; . ./member.env; . ./join.env; exec "$0" server --log-level="$1""#;
        let (mut command, folder) = (isolated("sh"), self.path(name).join("etc/raft-kv/member"));
        command.args(["-c", script, BINARY, log_level]).current_dir(folder);
        command
    }

    fn start(&self, name: &str) -> Process {
        Process(self.server(name, "error").spawn().unwrap())
    }

    /// Runs a client command with the settings in a folder.
    fn client(&self, folder: &str, words: &str) -> Output {
        self.client_within("60s", folder, words)
    }

    fn client_within(&self, time: &str, folder: &str, words: &str) -> Output {
        let script =
            format!(r#"source {folder}/client.env; "$0" --command-timeout={time} {words}"#);
        isolated("bash").args(["-c", script.as_str(), BINARY]).current_dir(self.0.path()).run()
    }

    fn wait_for(&self, name: &str) {
        let local = format!("{name}/etc/raft-kv/member");
        assert_prints(&self.client(&local, &format!("member wait {name}")), true, &[name]);
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Returns the argument for a member with two adjacent free ports.
fn member(name: &str) -> String {
    loop {
        let port = free_port();
        if free_port() == port + 1 {
            return format!("{name}=127.0.0.1:{port}");
        }
    }
}

#[test]
fn installed_cluster_authenticates_from_its_start_grows_and_is_restored() {
    let (site, admin, app) = (Site::new(), "raft-kv-cluster/admin", "raft-kv-cluster/app-shop");
    let backup = format!("--backup-url=file://{}", site.path("mount/archive").display());
    let m1 = member("m1");
    site.setup(&format!("cluster {m1} {} {backup}", member("m2")), true, "backup.key");
    site.install("m1", "--new", false, "could not write its backup");
    assert!(!site.path("m1").exists());
    fs::copy(site.path("raft-kv-cluster/m1.bundle"), site.path("first.bundle")).unwrap();
    fs::create_dir(site.path("mount")).unwrap();
    site.install("m1", "--new", true, "founds");
    site.install("m2", "--new", true, "founds");
    let founders = [site.start("m1"), site.start("m2")];
    site.wait_for("m1");
    site.wait_for("m2");
    assert_prints(&site.client("m1/etc/raft-kv/member", "get a"), false, &["permission denied"]);
    site.setup(
        &format!("cluster {m1} {} --dir other --no-backup", member("m9")),
        true,
        "m9.bundle",
    );
    site.setup("install other/m9.bundle --root m9 --new", false, "belongs to another cluster");

    site.setup("app shop", true, "app-shop/client.crt");
    site.setup("app shop", true, "is up to date");
    site.setup("app shop --prefix /", false, "other rights");
    site.setup("app cart --prefix /sh", false, "keys of the role shop");
    site.setup("app cart --prefix /shop/cart/", false, "keys of the role shop");
    site.setup("app next --prefix /shop0", true, "app-next/client.crt");
    site.setup("app next --prefix /next/ --force", true, "keeps its other rights");
    assert_prints(&site.client(app, "put /shop/greeting hello"), true, &["OK"]);
    assert_prints(&site.client(app, "put /shopping list"), false, &["permission denied"]);
    assert_prints(&site.client(admin, "backup now"), true, &["Uploaded"]);

    site.setup(&format!("member {}", member("m3")), true, "m3.bundle");
    site.install("m3", "--restore", false, "m1 is running");
    site.install("m3", "", true, "joins");
    let third = site.start("m3");
    site.wait_for("m3");
    drop(third);
    site.setup(&format!("member {} --replace m3", member("m4")), true, "m4.bundle");
    site.install("m4", "", true, "joins");
    let join = site.read("m4/etc/raft-kv/member/join.env");
    let listed = format!("{}, started, m3,", join.split('\'').nth(1).unwrap());
    assert_prints(&site.client(admin, "member list"), true, &[listed.as_str()]);
    assert_prints(&site.client(admin, "member remove m3"), true, &["removed"]);
    site.install("m3", "", false, "a removed member");

    drop(founders);
    site.install("m1", "--force --restore", false, "not empty");
    fs::remove_dir_all(site.path("m1/var")).unwrap();
    site.install("m1", "--force --new", false, "no cluster to join");
    site.setup("install raft-kv-cluster/m1.bundle --root new --new", false, "no cluster to join");
    site.setup("install first.bundle --root new --new", false, "already holds a backup");
    site.install("m1", "--force --restore --planned-members=1", true, "authentication is on");
    let _restored = site.start("m1");
    site.wait_for("m1");
    assert_prints(&site.client(app, "get /shop/greeting"), true, &["hello"]);
    site.install("m2", "--force", false, "m1 serves another cluster");
}

#[test]
fn empty_directory_is_filled_in_place_because_it_may_be_mounted_or_current() {
    let (site, m1, s1) = (Site::new(), member("m1"), member("s1"));
    // The second is what a killed command leaves.
    for folder in ["volume/lost+found", "volume/unfinished.part/new", "standby"] {
        fs::create_dir_all(site.path(folder)).unwrap();
    }
    let standby = format!("cluster {s1} --dir . --standby-of ../volume");
    for (folder, words) in
        [("volume", format!("cluster {m1} --dir ../volume")), ("standby", standby)]
    {
        let path = site.path(folder);
        let inode = path.metadata().unwrap().ino();
        let setup =
            || raft_kv("setup").words(&words).arg("--no-backup").current_dir(&path).succeeds();
        setup();
        let found = path.metadata().unwrap();
        assert_eq!((found.ino(), found.mode() & 0o777), (inode, 0o700));
        assert!(path.join("admin/client.key").is_file() && !path.join("admin").is_symlink());
        assert!(setup().contains("is up to date"));
    }
}

#[test]
fn reinstalled_founder_is_refused_beside_a_survivor_without_quorum() {
    let site = Site::new();
    site.setup(
        &format!("cluster {} {} --no-backup", member("m1"), member("m2")),
        true,
        "m1.bundle",
    );
    site.install("m1", "--new", true, "founds");
    site.install("m2", "--new", true, "founds");
    let (_survivor, lost) = (site.start("m1"), site.start("m2"));
    site.wait_for("m1");
    site.wait_for("m2");
    drop(lost);
    site.setup("install raft-kv-cluster/m2.bundle --root new --new", false, "no cluster to join");
    assert!(!site.path("new").exists());
}

#[test]
fn first_bundle_of_a_grown_cluster_founds_nothing_on_a_reinstalled_machine() {
    let site = Site::new();
    site.setup(&format!("cluster {} --no-backup", member("m1")), true, "m1.bundle");
    fs::copy(site.path("raft-kv-cluster/m1.bundle"), site.path("first.bundle")).unwrap();
    site.setup(&format!("member {}", member("m2")), true, "m2.bundle");
    site.setup("install first.bundle --root m1", false, "no cluster to join");
    site.install("m1", "--new", false, "no cluster to join");
    assert!(!site.path("m1").exists());
}

#[test]
fn first_bundle_with_new_is_refused_while_a_later_member_runs() {
    let site = Site::new();
    site.setup(&format!("cluster {} --no-backup", member("m1")), true, "m1.bundle");
    fs::copy(site.path("raft-kv-cluster/m1.bundle"), site.path("first.bundle")).unwrap();
    site.install("m1", "--new", true, "founds");
    let founder = site.start("m1");
    site.wait_for("m1");
    site.setup(&format!("member {}", member("m2")), true, "m2.bundle");
    site.install("m2", "", true, "joins");
    let _later = site.start("m2");
    site.wait_for("m2");
    drop(founder);
    site.setup("install first.bundle --root new --new", false, "the cluster has run before");
    assert!(!site.path("new").exists());
}

#[tokio::test]
async fn reinstalled_majority_serves_nothing_while_a_founder_may_have_data() {
    let (site, names, admin) = (Site::new(), ["m1", "m2", "m3"], "raft-kv-cluster/admin");
    site.setup(&format!("cluster {} --no-backup", names.map(member).join(" ")), true, "m1.bundle");
    for name in names {
        site.install(name, "--new", true, "founds");
    }
    let founders = names.map(|name| site.start(name));
    for name in names {
        site.wait_for(name);
    }
    assert_prints(&site.client(admin, "put greeting hello"), true, &["OK"]);
    drop(founders);

    // Once the cluster is founded, a majority is enough.
    let majority = [site.start("m1"), site.start("m3")];
    let read = async || site.client(admin, "get greeting").stdout == b"greeting\nhello\n";
    until("the majority serves", read).await;
    drop(majority);

    for name in ["m1", "m2"] {
        fs::remove_dir_all(site.path(name)).unwrap();
        site.install(name, "--new", true, "founds");
    }
    let log = fs::File::create(site.path("log")).unwrap();
    let _wiped =
        [Process(site.server("m1", "warn").stderr(log).spawn().unwrap()), site.start("m2")];
    until("m1 waits for m3", async || site.read("log").contains("still waits for m3")).await;
    let _survivor = site.start("m3");
    until("m3 refuses m1", async || site.read("log").contains("already been bootstrapped")).await;
    assert_prints(&site.client_within("3s", admin, "get greeting"), false, &[]);
}

#[test]
fn repeated_steps_change_nothing_and_renewed_bundles_need_force() {
    let (site, key) = (Site::new(), "m1/etc/raft-kv/member/member.key");
    let cluster = format!("cluster {} --no-backup", member("m1"));
    site.setup(&cluster, true, "m1.bundle");
    let bundle = site.read("raft-kv-cluster/m1.bundle");
    for secret in ["raft-kv-cluster/ca.key", "raft-kv-cluster/admin/client.key"] {
        assert!(!bundle.contains(site.read(secret).lines().nth(2).unwrap()), "{secret}");
    }
    let converted = format!("\u{feff}{}", bundle.replace('\n', "\r\n"));
    fs::write(site.path("raft-kv-cluster/m1.bundle"), converted).unwrap();
    site.setup(&cluster, true, "is up to date");
    site.setup("renew", true, "is up to date");
    site.install("m1", "--new", true, "founds");
    site.install("m1", "--new", true, "keeps its data");

    let first_key = site.read(key);
    site.setup("renew --force", true, "m1.bundle");
    site.install("m1", "", false, "add --force");
    assert_eq!(site.read(key), first_key);
    site.install("m1", "--force", true, "keeps its data");
    assert_ne!(site.read(key), first_key);
    for secret in [key, "raft-kv-cluster", "raft-kv-cluster/m1.bundle"] {
        assert_eq!(site.path(secret).metadata().unwrap().permissions().mode() & 0o077, 0);
    }
}

#[test]
#[ignore = "needs strace, and permission to trace"]
fn key_and_certificate_match_whichever_rename_an_installation_is_killed_at() {
    let site = Site::new();
    let pair = || ["key", "crt"].map(|it| site.read(&format!("m1/etc/raft-kv/member/member.{it}")));
    site.setup(&format!("cluster {} --no-backup", member("m1")), true, "m1.bundle");
    site.install("m1", "--new", true, "founds");
    for nth in 1.. {
        let old = pair();
        site.setup("renew --force", true, "m1.bundle");
        let mut install = isolated("strace");
        install
            .words(&format!("-f -o /dev/null --inject=/^rename:signal=KILL:when={nth}"))
            .arg(BINARY);
        install.words("setup install raft-kv-cluster/m1.bundle --root m1 --force");
        let (is_complete, left) =
            (install.current_dir(site.0.path()).run().status.success(), pair());
        site.install("m1", "--force", true, "keeps its data");
        assert!(left == pair() || left == old && !is_complete, "rename {nth}");
        if is_complete {
            assert!(nth > 5, "only {nth} renames");
            break;
        }
    }
}

#[test]
fn edited_files_that_would_lose_a_key_or_tls_are_refused() {
    let (site, key) = (Site::new(), "m1/etc/raft-kv/member/backup.key");
    let backup = format!("--backup-url=file://{}", site.path("archive").display());
    site.setup(&format!("cluster {} {backup}", member("m1")), true, "m1.bundle");
    site.install("m1", "--new", true, "founds");
    let rotated = format!("{}{}", archive::Keys::generate().unwrap().1, site.read(key));
    fs::write(site.path(key), &rotated).unwrap();
    site.install("m1", "--force", false, "a key that the bundle lacks");
    fs::write(site.path("raft-kv-cluster/backup.key"), &rotated).unwrap();
    site.setup("renew", true, "m1.bundle");
    site.install("m1", "", true, "keeps its data");

    let plain = "ETCD_LISTEN_PEER_URLS=http://127.0.0.1:2380";
    fs::write(site.path("m1/etc/raft-kv/raft-kv.env"), plain).unwrap();
    site.install("m1", "--force", false, "sets ETCD_LISTEN_PEER_URLS");
    fs::write(site.path("m1/etc/raft-kv/raft-kv.env"), "ETCD_BACKUP_URL=file:///mnt/b").unwrap();
    site.install("m1", "--force --restore", false, "sets ETCD_BACKUP_URL");
    fs::write(site.path("raft-kv-cluster/ca.crt"), "").unwrap();
    site.setup("renew", false, "Replacing the CA");
}

#[test]
fn previous_ca_is_dropped_only_after_its_certificates_are_renewed() {
    let (site, m1) = (Site::new(), member("m1"));
    site.setup(&format!("cluster {m1} --no-backup"), true, "m1.bundle");
    site.setup(&format!("cluster {m1} --dir next --no-backup"), true, "m1.bundle");
    let (old, new) = (site.read("raft-kv-cluster/ca.crt"), site.read("next/ca.crt"));
    let trust = |text: &str| fs::write(site.path("raft-kv-cluster/ca.crt"), text).unwrap();
    fs::copy(site.path("next/ca.key"), site.path("raft-kv-cluster/ca.key")).unwrap();
    trust(&new);
    site.setup("renew", false, "add the previous CA");
    assert_eq!(site.read("raft-kv-cluster/admin/ca.crt"), old);
    trust(&format!("{old}{new}"));
    site.setup("renew", true, "m1.bundle");
    site.setup("renew --force", true, "m1.bundle");
    trust(&new);
    site.setup("renew", true, "m1.bundle");
}

#[test]
fn wrong_arguments_and_bundles_are_refused_without_changes() {
    let (site, m1) = (Site::new(), member("m1"));
    site.setup("cluster m1=127.0.0.1 m2=127.0.0.1", false, "the same address");
    site.setup(&format!("cluster {m1} --backup-url /mnt"), false, "invalid backup URL");
    site.setup("cluster m1=10.0.0.1 m2=fd00::2", false, "only IPv4 or only IPv6");
    for flags in ["", " --force"] {
        site.setup(&format!("cluster {m1}{flags}"), false, "add --backup-url, or --no-backup");
    }
    site.setup("renew", false, "set --dir");
    assert_eq!(fs::read_dir(site.0.path()).unwrap().count(), 0);
    fs::write(site.path("aws"), "AWS_ACCESS_KEY_ID=a # old\n").unwrap();
    let backup = "--backup-url file:///mnt/a --backup-credentials aws";
    site.setup(&format!("cluster {m1} {backup}"), false, "no comment after");

    site.setup(&format!("cluster {m1} --no-backup"), true, "m1.bundle");
    site.setup(&format!("cluster {m1} --backup-url file:///mnt/a"), false, "add --force");
    let standby = "cluster s1=127.0.0.2 --dir standby --standby-of raft-kv-cluster";
    site.setup(standby, false, "add --backup-url, or --no-backup");
    assert!(!site.path("standby").exists());
    site.setup(&format!("cluster {m1}"), true, "is up to date");
    site.setup("member m2=127.0.0.2 --replace m9", false, "must name one of m1");
    site.setup("app root", false, "administrator");
    site.setup("app raft-kv-member", false, "reserved");
    let edited = site.read("raft-kv-cluster/m1.bundle").replace("m1", "m2");
    fs::write(site.path("edited"), edited).unwrap();
    site.setup("install edited --root m1", false, "corrupt");
    assert!(!site.path("m1").exists());

    site.install("m1", "--new", true, "founds");
    site.setup(&format!("cluster {m1} --dir other --no-backup"), true, "m1.bundle");
    site.setup("install other/m1.bundle --root m1 --force", false, "belongs to another cluster");
    fs::remove_dir_all(site.path("m1/etc")).unwrap();
    site.setup("install other/m1.bundle --root m1 --force", false, "data of another cluster");
    assert!(!site.path("m1/etc").exists());
    site.install("m1", "", true, "keeps its data");
}

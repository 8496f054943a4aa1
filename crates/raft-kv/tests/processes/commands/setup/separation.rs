//! Tests stay apart from production, and applications from each other.

use std::{fs, thread};

use serde_json::{Value, json};

use super::later_years::{ADMIN, SHOP};
use super::{Process, Site, member};
use crate::support::command::{Run as _, isolated, raft_kv};

const STANDBY: &str = "standby/admin";
const UNTRUSTED: &str = "does not trust the CA of the client certificate";

impl Site {
    /// Founds production, with a backup and the application `shop`, and a standby that follows it.
    fn with_pair() -> (Site, Process, Process) {
        let (site, m1, s1) = Site::with_empty_standby("");
        site.follow();
        site.until_prints(ADMIN, "backup now", true, "");
        (site, m1, s1)
    }

    /// Founds both clusters, the standby with these further flags of `setup cluster`.
    fn with_empty_standby(flags: &str) -> (Site, Process, Process) {
        let site = Site::new();
        site.setup(&format!("cluster {} {}", member("m1"), site.backup_flag()), true, "m1.bundle");
        let flags = format!("--dir standby --standby-of raft-kv-cluster --no-backup {flags}");
        site.setup(&format!("cluster {} {flags}", member("s1")), true, "s1.bundle");
        site.install("m1", "--new", true, "founds");
        site.setup("install standby/s1.bundle --root s1 --new", true, "founds");
        let (m1, s1) = (site.start("m1"), site.start("s1"));
        site.setup("app shop", true, "app-shop");
        site.prints(SHOP, "put /shop/price real", true, "OK");
        (site, m1, s1)
    }

    fn follow(&self) {
        self.prints(STANDBY, &format!("follow start {}", self.url("m1")), true, "Following");
        self.until_prints(STANDBY, "follow verify", true, "equal");
        self.until_prints(ADMIN, "follow status", true, &self.url("s1"));
    }

    /// Returns the advice that names production's directory.
    fn production_flag(&self) -> String {
        format!("`--dir {}`", self.path("raft-kv-cluster").canonicalize().unwrap().display())
    }

    fn backup_flag(&self) -> String {
        format!("--backup-url=file://{}", self.path("archive").display())
    }

    /// Stops a sole member, restores it with these arguments of `setup install`, and starts it.
    fn replace_data(&self, (name, old): (&str, Process), words: &str, text: &str) -> Process {
        drop(old);
        let data = self.path(name).join("var/lib/raft-kv");
        fs::rename(data.join("member"), data.join("member.old")).unwrap();
        self.setup(&format!("install {words} --root {name}"), true, text);
        self.start(name)
    }

    /// Makes a staging copy of the cluster of an administrator's folder, as the manual does.
    fn stage(&self, source: &str) -> Process {
        self.prints(source, "snapshot save staging.db", true, "saved");
        let cluster = format!("cluster {} --dir staging --no-backup", member("t1"));
        self.setup(&cluster, true, "t1.bundle");
        self.setup("install --snapshot staging.db staging/t1.bundle --root t1", true, "restored");
        let t1 = self.start("t1");
        self.setup("app shop --prefix /shop/ --dir staging", true, "staging/app-shop");
        self.prints("staging/app-shop", "put /shop/price test", true, "OK");
        self.prints("staging/admin", "status", true, "No problems");
        t1
    }
}

#[test]
fn staging_copy_reaches_neither_production_nor_its_archive_nor_its_standby() {
    let (site, m1, _s1) = Site::with_pair();
    let t1 = site.stage(ADMIN);
    let status = String::from_utf8(site.client("staging/admin", "follow status").stdout).unwrap();
    assert!(status.contains("primary") && !status.contains(&site.url("s1")), "{status}");

    // Not even with production's endpoint and CA file.
    site.copy("staging/app-shop", "misled");
    site.copy("raft-kv-cluster/ca.crt", "misled/ca.crt");
    let at_production = format!("--endpoints={} put /shop/price test", site.url("m1"));
    site.prints("misled", &at_production, false, UNTRUSTED);

    site.copy("staging/app-shop", "leaked");
    site.setup("renew --force --dir staging", true, "app-shop");
    site.setup("revoke shop --keep-latest --dir staging", true, "now refuse");
    let refresh = "--force --snapshot staging.db staging/t1.bundle";
    let _t1 = site.replace_data(("t1", t1), refresh, "restored data");
    site.until_prints("staging/admin", "status", true, "No problems");
    site.prints("leaked", "get /shop/price", false, "rejected the client certificate");
    site.prints("staging/app-shop", "get /shop/price", true, "real");
    site.prints("staging/app-shop", "put /shop/price test", true, "OK");
    site.prints(SHOP, "get /shop/price", true, "real");
    site.prints(STANDBY, "follow verify", true, "equal");

    let wrong = format!("cluster {} --dir wrong {}", member("w1"), site.backup_flag());
    site.setup(&wrong, true, "w1.bundle");
    let install = "install --force --snapshot staging.db wrong/w1.bundle --root w1";
    site.setup(install, false, "the backup of another cluster");
    site.setup(install, false, "give this cluster its own --backup-url");
    let moved = format!("cluster t1={} --dir staging --force", &site.url("t1")["https://".len()..]);
    site.setup(&format!("{moved} {}", site.backup_flag()), true, "t1.bundle");
    site.setup(
        "install --force staging/t1.bundle --root t1",
        false,
        "the backup of another cluster",
    );

    let restore = "--force --restore raft-kv-cluster/m1.bundle";
    let _m1 = site.replace_data(("m1", m1), restore, "This cluster accepts writes");
    site.prints(SHOP, "put /shop/price later", true, "OK");
}

#[test]
fn detached_copy_gets_no_application_and_fences_no_restore_even_after_its_own() {
    let (site, m1, s1) = Site::with_pair();
    site.prints(STANDBY, "follow detach --yes", true, "Detached");
    site.prints(STANDBY, "put /shop/price test", true, "OK");
    site.setup("app shop --dir standby --force", false, "is a detached copy");

    site.prints(STANDBY, "snapshot save copy.db", true, "saved");
    let _s1 = site.replace_data(("s1", s1), "--snapshot copy.db standby/s1.bundle", "is fenced");
    site.until_prints(STANDBY, "follow unfence --yes", true, "");
    site.setup("app shop --dir standby", false, "is a detached copy");
    assert!(!site.path("standby/app-shop").exists());

    let restore = "--force --restore raft-kv-cluster/m1.bundle";
    let m1 = site.replace_data(("m1", m1), restore, "This cluster accepts writes");
    site.prints(SHOP, "get /shop/price", true, "real");
    site.prints(SHOP, "put /shop/price later", true, "OK");

    drop(m1);
    let promote = format!("follow promote --source-lost --force --old-primary={}", site.url("m1"));
    site.prints(STANDBY, &format!("{promote} --yes"), true, "");
    site.setup("app shop --dir standby", true, "standby/app-shop");
}

#[test]
fn detached_copy_changes_neither_the_applications_nor_the_shared_names_of_production() {
    let (site, _m1, _s1) = Site::with_pair();
    site.prints(STANDBY, "follow detach --yes", true, "Detached");
    let before = site.read("raft-kv-cluster/m1.bundle");
    site.setup("revoke shop --dir standby", false, &site.production_flag());
    let rename = "--shared-name test.example.com --force --no-backup";
    let s1 = format!("s1={}", &site.url("s1")["https://".len()..]);
    site.setup(&format!("cluster {s1} --dir standby {rename}"), false, "is a detached copy");
    let further = format!("cluster {} --dir further --standby-of standby", member("f1"));
    site.setup(&format!("{further} {rename}"), false, "is a detached copy");
    assert_eq!(site.read("raft-kv-cluster/m1.bundle"), before);
    site.prints(SHOP, "put /shop/price later", true, "OK");

    site.setup(&format!("member {} --dir standby", member("s2")), true, "s2.bundle");
    let replace = format!("member {} --replace s2 --dir standby", member("s3"));
    site.setup(&replace, true, "`raft-kv setup revoke s2 --dir standby`");
    site.setup("revoke s2 --dir standby", true, "now refuse");
    site.setup("revoke shop", true, "Its user is deleted");
}

#[test]
fn standby_with_a_shared_name_gets_no_folder_until_it_is_promoted() {
    let (site, _m1, _s1) = Site::with_empty_standby("--shared-name localhost");
    site.setup("app shop --dir standby", false, &site.production_flag());
    site.follow();
    site.setup("app shop --dir standby --force", false, &site.production_flag());
    assert!(!site.path("standby/app-shop").exists());

    site.until_prints(STANDBY, "follow promote --yes", true, "Promoted");
    site.setup("app cart --dir standby", true, "standby/app-cart");
    site.until_prints(ADMIN, "follow status", true, "following");
    site.setup("app shop", true, "raft-kv-cluster/app-shop");
}

#[test]
fn advice_names_the_directory_of_the_command() {
    let site = Site::new();
    let cluster = format!("cluster {} --dir test;copy --no-backup", member("t1"));
    site.setup(&cluster, true, "t1.bundle");
    site.setup("install test;copy/t1.bundle --root t1 --new", true, "founds");
    let _t1 = site.start("t1");
    site.setup("app shop --dir test;copy", true, "app-shop");
    site.prints("'test;copy'/admin", "user delete shop", true, "");
    site.setup("app shop --dir test;copy", true, "`raft-kv setup revoke shop --dir 'test;copy'`");
    site.setup("revoke t1 --dir test;copy", false, "setup renew --force --dir 'test;copy'`");
    site.setup("rebuild t1/etc/raft-kv/member --dir again", true, "setup app NAME --dir again`");
}

#[test]
fn parallel_commands_give_a_prefix_to_only_one_application() {
    let (site, _m1) = Site::with_shop();
    for round in 0..3 {
        let succeeds = |name: &str| {
            let words = format!("setup app {name}{round} --prefix /{round}/");
            raft_kv(&words).current_dir(site.0.path()).run().status.success()
        };
        let results = thread::scope(|scope| {
            let threads = ["a", "b", "c"].map(|name| scope.spawn(move || succeeds(name)));
            threads.map(|it| it.join().unwrap())
        });
        assert_eq!(results.iter().filter(|it| **it).count(), 1, "{results:?}");
    }
}

#[test]
fn administrator_of_a_cluster_without_backup_keeps_no_archive_of_another() {
    let site = Site::new();
    site.setup(&format!("cluster {} {}", member("m1"), site.backup_flag()), true, "m1.bundle");
    site.setup(&format!("cluster {} --dir staging --no-backup", member("t1")), true, "t1.bundle");
    let script = format!(
        "source {ADMIN}/client.env && env | grep -q ^RAFTKV_BACKUP_ && \
         source staging/admin/client.env && ! env | grep ^RAFTKV_BACKUP_"
    );
    isolated("bash").args(["-c", &script]).current_dir(site.0.path()).succeeds();
}

#[test]
fn force_accepts_a_further_prefix_beside_an_administrator_with_a_folder() {
    let (site, _m1) = Site::with_shop();
    site.setup("app alice", true, "app-alice");
    site.prints(ADMIN, "user grant-role alice root", true, "");
    site.setup("app shop --prefix /more/", false, "expected of an administrator");
    site.setup("app shop --prefix /alice/ --force", false, "keys of the role alice");
    site.setup("app shop --prefix /more/ --force", true, "keeps its other rights");
    site.prints(SHOP, "put /more/key 1", true, "OK");
}

#[test]
fn lasting_detached_copy_becomes_a_staging_copy_and_loses_its_access() {
    let (site, _m1, s1) = Site::with_pair();
    site.setup("app shop --dir standby", true, "standby/app-shop");
    site.until_prints(ADMIN, "follow status", true, &site.url("s1"));
    site.prints(STANDBY, "follow detach --yes", true, "Detached");
    site.prints(STANDBY, "put /shop/fixture kept", true, "OK");
    let _t1 = site.stage(STANDBY);
    site.prints("staging/app-shop", "get /shop/fixture", true, "kept");
    drop(s1);

    let write = |name: &str, text: String| fs::write(site.path(name), text).unwrap();
    let mut spec: Value = site.read("raft-kv-cluster/cluster.json").parse().unwrap();
    spec["partners"] = json!([]);
    write("raft-kv-cluster/cluster.json", spec.to_string());
    site.prints(ADMIN, &format!("follow stop {}", site.url("s1")), true, "no longer lists");
    raft_kv("cert --dir next --client root").current_dir(site.0.path()).succeeds();
    let step = |file: &str, text: String, renew: &str| {
        write(&format!("raft-kv-cluster/{file}"), text);
        site.setup(renew, true, "m1.bundle");
        site.install("m1", "--force", true, "keeps its data");
    };
    step("ca.crt", site.read("raft-kv-cluster/ca.crt") + &site.read("next/ca.crt"), "renew");
    step("ca.key", site.read("next/ca.key"), "renew --force");
    step("ca.crt", site.read("next/ca.crt"), "renew");
    for folder in ["standby/app-shop", STANDBY] {
        site.copy("next/ca.crt", &format!("{folder}/ca.crt"));
        let words = format!("--endpoints={} get /shop/price", site.url("m1"));
        site.until_prints(folder, &words, false, UNTRUSTED);
    }
    site.prints(SHOP, "get /shop/price", true, "real");
    site.until_prints(ADMIN, "status", true, "No problems");
}

#[test]
fn api_server_admits_no_later_application_but_an_administrator_does() {
    let (site, _m1) = Site::with_shop();
    site.prints(ADMIN, "user add alice --no-password", true, "");
    site.prints(ADMIN, "user grant-role alice root", true, "");
    site.setup("app cart", true, "app-cart");
    site.setup("app cart --prefix /shop/cart/ --force", false, "keys of the role shop");
    site.setup("app alice --for kubernetes", false, "keys of the role cart");
    site.setup("revoke shop", true, "Its user is deleted");
    site.setup("revoke cart", true, "Its user is deleted");

    site.setup("app api --for kubernetes", true, "kube-apiserver.flags");
    site.prints("raft-kv-cluster/app-api", "put compact_rev_key 1", true, "OK");
    site.prints("raft-kv-cluster/app-api", "compaction 2", true, "compacted");
    for words in ["app till", "app db --for patroni", "app second --for kubernetes"] {
        site.setup(words, false, "the user api has the role root");
    }
    site.setup("app metrics --for prometheus", true, "prometheus.yml");
    site.setup("app api --for kubernetes", true, "is up to date");

    fs::remove_dir_all(site.path("raft-kv-cluster")).unwrap();
    site.setup("rebuild m1/etc/raft-kv/member", true, "admin/client.crt");
    site.install("m1", "--force", true, "keeps its data");
    site.until_prints(ADMIN, "user delete alice", true, "");
    site.setup("app till", false, "the user api has the role root");
}

//! Tests stay apart from production, and applications from each other.

use std::fs;

use serde_json::{Value, json};

use super::later_years::{ADMIN, SHOP};
use super::{Process, Site, member};
use crate::support::command::{Run as _, raft_kv};

const STANDBY: &str = "standby/admin";
const UNTRUSTED: &str = "does not trust the CA of the client certificate";

impl Site {
    /// Founds production, with a backup and the application `shop`, and a standby that follows it.
    fn with_pair() -> (Site, Process, Process) {
        let site = Site::new();
        site.setup(&format!("cluster {} {}", member("m1"), site.backup_flag()), true, "m1.bundle");
        let flags = "--dir standby --standby-of raft-kv-cluster --no-backup";
        site.setup(&format!("cluster {} {flags}", member("s1")), true, "s1.bundle");
        site.install("m1", "--new", true, "founds");
        site.setup("install standby/s1.bundle --root s1 --new", true, "founds");
        let (m1, s1) = (site.start("m1"), site.start("s1"));
        site.setup("app shop", true, "app-shop");
        site.prints(SHOP, "put /shop/price real", true, "OK");
        site.prints(STANDBY, &format!("follow start {}", site.url("m1")), true, "Following");
        site.until_prints(STANDBY, "follow verify", true, "equal");
        site.until_prints(ADMIN, "follow status", true, &site.url("s1"));
        site.until_prints(ADMIN, "backup now", true, "");
        (site, m1, s1)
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

    let refresh = "--snapshot staging.db staging/t1.bundle";
    let _t1 = site.replace_data(("t1", t1), refresh, "restored data");
    site.prints("staging/app-shop", "get /shop/price", true, "real");
    site.prints("staging/app-shop", "put /shop/price test", true, "OK");
    site.prints(SHOP, "get /shop/price", true, "real");
    site.prints(STANDBY, "follow verify", true, "equal");

    let wrong = format!("cluster {} --dir wrong {}", member("w1"), site.backup_flag());
    site.setup(&wrong, true, "w1.bundle");
    let install = "install --force --snapshot staging.db wrong/w1.bundle --root w1";
    site.setup(install, false, "the backup of another cluster");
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
fn lasting_detached_copy_becomes_a_staging_copy_and_loses_its_access() {
    let (site, _m1, s1) = Site::with_pair();
    site.setup("app shop --dir standby", true, "standby/app-shop");
    site.prints(STANDBY, "follow detach --yes", true, "Detached");
    site.prints(STANDBY, "put /shop/fixture kept", true, "OK");
    let _t1 = site.stage(STANDBY);
    site.prints("staging/app-shop", "get /shop/fixture", true, "kept");
    drop(s1);

    let write = |name: &str, text: String| fs::write(site.path(name), text).unwrap();
    let mut plan: Value = site.read("raft-kv-cluster/cluster.json").parse().unwrap();
    plan["partners"] = json!([]);
    write("raft-kv-cluster/cluster.json", plan.to_string());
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
        site.setup(words, false, "the application api has the role root");
    }
    site.setup("app metrics --for prometheus", true, "prometheus.yml");
    site.setup("app api --for kubernetes", true, "is up to date");

    fs::remove_dir_all(site.path("raft-kv-cluster")).unwrap();
    site.setup("rebuild m1/etc/raft-kv/member", true, "admin/client.crt");
    site.install("m1", "--force", true, "keeps its data");
    site.until_prints(ADMIN, "user delete alice", true, "");
    site.setup("app till", false, "the application api has the role root");
}

//! One restore makes one cluster, on however many machines it runs.

use std::fs;

use super::{Process, Site, member};
use crate::support::command::{Run as _, assert_prints, raft_kv};
use crate::support::store::until;

const ADMIN: &str = "raft-kv-cluster/admin";
const NAMES: [&str; 3] = ["m1", "m2", "m3"];

impl Site {
    /// Founds a cluster of three members, and saves a snapshot with one key.
    fn with_snapshot() -> (Site, [Process; 3]) {
        let site = Site::new();
        let archive = format!("--backup-url=file://{}", site.path("archive").display());
        site.setup(
            &format!("cluster {} {archive}", NAMES.map(member).join(" ")),
            true,
            "m1.bundle",
        );
        NAMES.iter().for_each(|name| site.install(name, "--new", true, "founds"));
        let members = NAMES.map(|name| site.start(name));
        NAMES.iter().for_each(|name| site.wait_for(name));
        assert_prints(&site.client(ADMIN, "put greeting hello"), true, &["OK"]);
        assert_prints(&site.client(ADMIN, "snapshot save saved.db"), true, &["saved"]);
        (site, members)
    }

    fn move_data_away(&self, name: &str) {
        let data = self.path(name).join("var/lib/raft-kv");
        fs::rename(data.join("member"), data.join("member.old")).unwrap();
    }

    fn restore(&self, name: &str) {
        self.move_data_away(name);
        self.install(name, "--force --snapshot saved.db", true, "restored data");
    }

    fn start_logged(&self, name: &str) -> Process {
        let log = fs::File::create(self.path(&format!("{name}.log"))).unwrap();
        Process(self.server(name, "warn").stderr(log).spawn().unwrap())
    }

    async fn until_logged(&self, name: &str, text: &str) {
        until(text, async || self.read(&format!("{name}.log")).contains(text)).await;
    }

    fn assert_refuses(&self, name: &str, text: &str) {
        assert_prints(&self.server(name, "error").run(), false, &[text, "EXCLUDED."]);
    }

    /// Checks that the members have the snapshot's key, and form one cluster.
    fn assert_one_cluster(&self, names: &[&str]) {
        // A restored member runs alone until it has met the others.
        for (name, other) in names.iter().flat_map(|name| names.iter().map(move |it| (name, it))) {
            let local = format!("{name}/etc/raft-kv/member");
            self.until_prints(&local, "member list", true, &format!(", {other},"));
        }
        names.iter().for_each(|name| self.wait_for(name));
        for name in names {
            let listed = self.client(&format!("{name}/etc/raft-kv/member"), "member list").stdout;
            assert_eq!(String::from_utf8(listed).unwrap().lines().count(), names.len(), "{name}");
        }
        assert_prints(&self.client(ADMIN, "get greeting"), true, &["hello"]);
    }
}

#[test]
fn members_that_are_restored_and_started_together_form_one_cluster() {
    let (site, old) = Site::with_snapshot();
    drop(old);
    NAMES.iter().for_each(|name| site.restore(name));
    let _members = NAMES.map(|name| site.start(name));
    site.assert_one_cluster(&NAMES);
}

#[test]
fn restored_member_waits_for_a_majority_unless_the_other_machines_are_gone() {
    let (site, old) = Site::with_snapshot();
    drop(old);
    site.restore("m1");
    let waiting = site.start("m1");
    site.until_prints(ADMIN, "status", false, "waits for the members at");
    drop(waiting);

    fs::remove_dir_all(site.path("m1/var/lib/raft-kv/member")).unwrap();
    site.install("m1", "--force --snapshot saved.db --planned-members=1", true, "restored data");
    let _alone = site.start("m1");
    site.assert_one_cluster(&["m1"]);
}

#[test]
fn restored_member_does_not_start_beside_old_ones() {
    let (site, old) = Site::with_snapshot();
    drop(old);
    site.restore("m1");
    let _returned = [site.start("m2"), site.start("m3")];
    site.wait_for("m2");
    site.wait_for("m3");
    assert_prints(&site.server("m1", "error").run(), false, &["another cluster runs at"]);
}

#[test]
fn old_members_do_not_start_beside_a_restored_one() {
    let (site, old) = Site::with_snapshot();
    drop(old);
    site.restore("m1");
    let _restored = site.start("m1");
    site.until_prints(ADMIN, "status", false, "planned members");
    site.assert_refuses("m2", "was restored as another cluster");
    site.move_data_away("m2");
    let _joined = site.start("m2");
    site.assert_one_cluster(&["m1", "m2"]);
}

#[tokio::test]
async fn old_members_that_have_run_since_a_restore_report_it_and_still_restart() {
    let (site, old) = Site::with_snapshot();
    drop(old);
    site.move_data_away("m1");
    site.install("m1", "--force --snapshot saved.db --planned-members=1", true, "restored data");
    let restored = site.start("m1");
    site.wait_for("m1");
    drop(restored);
    let returned = [site.start_logged("m2"), site.start("m3")];
    site.wait_for("m2");
    site.wait_for("m3");
    let _restored = site.start("m1");
    site.until_logged("m2", "--join leads to another cluster").await;

    drop(returned);
    let _restarted = [site.start("m2"), site.start("m3")];
    site.wait_for("m2");
    site.wait_for("m3");
}

#[test]
fn restore_of_a_state_without_standbys_expects_the_standby_of_the_bundle() {
    let site = Site::new();
    let archive = format!("--backup-url=file://{}", site.path("archive").display());
    site.setup(&format!("cluster {} {archive}", member("m1")), true, "m1.bundle");
    site.install("m1", "--new", true, "founds");
    let m1 = site.start("m1");
    site.wait_for("m1");
    site.until_prints(ADMIN, "backup now", true, "");
    let standby = format!("cluster {} --standby-of raft-kv-cluster --no-backup", member("s1"));
    site.setup(&format!("{standby} --dir standby"), true, "follow start");
    drop(m1);

    site.move_data_away("m1");
    let words = "setup install raft-kv-cluster/m1.bundle --root m1 --force --restore";
    let output = raft_kv(words).current_dir(site.0.path()).run();
    assert_prints(&output, true, &["restored data"]);
    assert!(!String::from_utf8_lossy(&output.stderr).contains("cluster of one"));
    let _restored = site.start("m1");
    site.wait_for("m1");
    site.prints(ADMIN, "status", false, "no recent report from the standby at");
}

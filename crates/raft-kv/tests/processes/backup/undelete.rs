//! The command `undelete`, from a cluster's history and from its archive.

use std::time::UNIX_EPOCH;

use rustix::process::Signal;

use crate::support::archive::{Archive, until_archived};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, connect};
use crate::support::command::{Run as _, assert_prints, client, put, raft_kv, stdout};
use crate::support::running::Running;
use crate::support::store::{self, grant, load, until};
use crate::support::terminal::Terminal;

/// Writes keys, deletes them, and changes some afterwards. Returns the revision before the delete.
async fn write_and_delete(cluster: &Cluster) -> i64 {
    let connection = connect(&cluster.members[0]);
    grant(&connection, 7).await;
    grant(&connection, 8).await;
    // More keys than one transaction may have.
    load(&connection, 300, 10, 0).await;
    for words in ["key/leased old --lease=7", "key/expired old --lease=8", "outside old"] {
        put(cluster, words).await;
    }
    let revision = put(cluster, "key/changed old").await;
    for words in ["del --from-key key", "lease revoke 8", "put key/changed new", "put key/new new"]
    {
        stdout(client(cluster, words).await);
    }
    revision
}

/// Undeletes the keys of [`write_and_delete`], first without and then with each optional flag.
async fn assert_undeletes(cluster: &Cluster, revision: i64) {
    let undelete =
        async |flags| client(cluster, &format!("undelete key --at={revision} {flags}")).await;
    let values =
        async || stdout(client(cluster, "get --prefix key/").await).trim_end().replace('\n', " ");
    assert_prints(&undelete("").await, false, &["--yes"]);
    let plan = ["301 keys missing", "1 key with a different value", "1 key whose lease no longer"];
    assert_prints(&undelete("--dry-run").await, true, &plan);
    assert_eq!(values().await, "key/changed new key/new new");

    assert_prints(&undelete("--yes").await, true, &["Restored 301 keys."]);
    assert_eq!(values().await, "key/changed new key/leased old key/new new");
    assert_prints(&client(cluster, "lease timetolive 7 --keys").await, true, &["key/leased"]);
    assert_prints(&undelete("--yes").await, true, &["301 keys unchanged", "Nothing was changed."]);

    let forced = undelete("--yes --overwrite --detach-expired-leases").await;
    assert_prints(&forced, true, &["Restored 2 keys."]);
    assert_eq!(values().await, "key/changed old key/expired old key/leased old key/new new");
    assert_eq!(stdout(client(cluster, "get outside").await), "");
}

#[test]
fn keys_return_from_history_and_newer_values_stay() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let revision = write_and_delete(&cluster).await;
        assert_undeletes(&cluster, revision).await;

        stdout(client(&cluster, &format!("compaction {}", revision + 1)).await);
        let compacted = client(&cluster, &format!("undelete key --at={revision} --yes")).await;
        assert_prints(&compacted, false, &["no archive is known"]);
        assert_prints(&client(&cluster, "backup status").await, false, &["backup is off"]);
    });
}

#[test]
fn compacted_keys_return_from_the_leaders_archive() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let cluster = Archive::in_directory(folder.path()).start_cluster(1).await;
        until_archived(&cluster, 1, "").await;
        let revision = write_and_delete(&cluster).await;
        stdout(client(&cluster, &format!("compaction {}", revision + 1)).await);
        until_archived(&cluster, revision, "").await;
        let read = client(&cluster, &format!("undelete key --at={revision} --dry-run")).await;
        assert_prints(&read, true, &[&format!("Read revision {revision} of the history")]);
        let exported = client(&cluster, &format!("export key --at={revision} --readable")).await;
        assert_prints(&exported, true, &["Exported 303 keys", "\"key/changed\": \"old\""]);
        assert_undeletes(&cluster, revision).await;
    });
}

#[test]
fn prune_returns_one_prefix_to_its_past_and_spares_leased_keys() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        grant(&connect(&cluster.members[0]), 7).await;
        let mut revision = 0;
        for key in ["b-changed", "d-deleted", "f-leader", "h-same"] {
            revision = put(&cluster, &format!("app/{key} old")).await;
        }
        for words in ["a-new new", "b-changed new", "c-new new", "z-new new"] {
            put(&cluster, &format!("app/{words}")).await;
        }
        for words in ["app/f-leader new --lease=7", "app/g-session new --lease=7", "other/key new"]
        {
            put(&cluster, words).await;
        }
        stdout(client(&cluster, "del app/d-deleted").await);
        // The deletions make space for the recreated key.
        stdout(client(&cluster, "quota set app/ --keys=5").await);
        let prune =
            async |words: &str| client(&cluster, &format!("undelete --prune {words}")).await;
        assert_prints(&prune("/ --at=2 -y").await, false, &["keys of all applications"]);
        assert_prints(&prune("app/ --at=1 -y").await, false, &["would empty it"]);
        let plan =
            ["3 keys created later, to be deleted", "2 keys with a lease", "Nothing was changed"];
        assert_prints(&prune(&format!("app/ --at={revision} --dry-run")).await, true, &plan);
        let pruned = prune(&format!("app/ --at={revision} -y")).await;
        assert_prints(&pruned, true, &["Restored 2 keys and deleted 3 keys."]);
        assert_eq!(
            stdout(client(&cluster, "get --from-key a").await).replace('\n', " ").trim_end(),
            "app/b-changed old app/d-deleted old app/f-leader new app/g-session new app/h-same old \
             other/key new"
        );
    });
}

#[test]
fn prune_cleans_up_a_store_that_an_application_has_filled() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--quota-backend-bytes=1000000"]).await;
        let (connection, revision) = (connect(&cluster.members[0]), put(&cluster, "key old").await);
        put(&cluster, "key new").await;
        let mut keys = 0;
        while store::put(&connection, &format!("key-{keys}"), 10_000).await.is_ok() {
            keys += 1;
        }
        let pruned = client(&cluster, &format!("undelete key --prune --at={revision} -y")).await;
        assert_prints(&pruned, true, &[&format!("Restored 1 key and deleted {keys} keys.")]);
    });
}

#[test]
fn status_reports_a_delete_beyond_the_quota_whose_keys_can_still_return() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--quota-backend-bytes=200000"]).await;
        let connection = connect(&cluster.members[0]);
        for number in 0..11 {
            store::put(&connection, &format!("key{number:010000}"), 0).await.unwrap();
        }
        let revision = put(&cluster, "other 1").await;
        stdout(client(&cluster, "del --prefix key").await);
        assert_prints(&client(&cluster, "status").await, false, &["the next put is refused"]);
        let undeleted = client(&cluster, &format!("undelete key --at={revision} -y")).await;
        assert_prints(&undeleted, true, &["Restored 11 keys."]);
    });
}

#[test]
fn keys_that_fit_only_without_the_history_return_after_a_question_and_a_wait() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--quota-backend-bytes=4000000"]).await;
        stdout(client(&cluster, "quota set key --keys=600").await);
        load(&connect(&cluster.members[0]), 600, 4096, 0).await;
        let revision = put(&cluster, "other 1").await;
        stdout(client(&cluster, "del --prefix key").await);
        let mut command = raft_kv(&format!("undelete key --at={revision}"));
        let mut terminal = Terminal::run(command.endpoints(&cluster.endpoints()));
        terminal.wait_for("Other deleted keys are then gone");
        terminal.wait_for("Write 600 keys, and lose the oldest history?");
        terminal.type_keys("y\n");
        terminal.wait_for("Restored 600 keys.");
        assert!(terminal.wait().success());
    });
}

#[test]
fn keys_written_between_the_plan_and_its_confirmation_are_kept() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let mut revision = 0;
        for key in ["changed", "created", "deleted", "untouched"] {
            revision = put(&cluster, &format!("key/{key} old")).await;
        }
        for words in ["del --prefix key/", "put key/changed planned", "put key/deleted planned"] {
            stdout(client(&cluster, words).await);
        }
        let mut command = raft_kv(&format!("undelete key/ --overwrite --at={revision}"));
        let mut terminal = Terminal::run(command.endpoints(&cluster.endpoints()));
        terminal.wait_for("Write 4 keys?");
        for words in ["put key/changed new", "put key/created new", "del key/deleted"] {
            stdout(client(&cluster, words).await);
        }
        terminal.type_keys("y\n");
        assert!(terminal.wait().success());
        let values = stdout(client(&cluster, "get --prefix key/").await).replace('\n', " ");
        assert_eq!(values.trim_end(), "key/changed new key/created new key/untouched old");
        terminal.wait_for("Restored 1 key.");
        terminal.wait_for("3 keys skipped, because another client wrote or deleted them");
    });
}

async fn restart_with(cluster: &mut Cluster, flag: &str) {
    for member in &mut cluster.members {
        member.kill();
        member.flags.push(flag.to_owned());
        member.start();
    }
    cluster.wait_until_serving().await;
}

/// Takes the steps that `undelete` advises for lack of space, and checks that all keys return.
async fn follow_advice(cluster: &mut Cluster, advice: &str, revision: i64, keys: usize) {
    let flag = advice.split(' ').find(|word| word.starts_with("--quota-backend-bytes=")).unwrap();
    restart_with(cluster, flag).await;
    let connection = connect(&cluster.members[0]);
    until("the alarm ends", async || store::alarms(&connection).await.is_empty()).await;
    let words = format!("undelete key --at={revision} --yes");
    stdout(client(cluster, &words).await);
    assert_prints(&client(cluster, &words).await, true, &[&format!("{keys} keys unchanged")]);
}

#[test]
fn keys_beyond_the_smallest_quota_are_refused_before_any_write() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 2, &[]);
        cluster.members[1].flags.push("--quota-backend-bytes=4000000".to_owned());
        cluster.members[0].flags.push("--auto-compaction-retention=0".to_owned());
        cluster.members.iter_mut().for_each(|member| member.start());
        cluster.wait_until_serving().await;
        load(&connect(&cluster.members[0]), 600, 4096, 0).await;
        let revision = put(&cluster, "other 1").await;
        stdout(client(&cluster, "del --prefix key").await);
        let texts = ["of the quota", "nothing was changed", "may be the only copy"];
        let words = format!("undelete key --at={revision}");
        assert_prints(&client(&cluster, &format!("{words} --dry-run")).await, false, &texts);
        let refused = client(&cluster, &format!("{words} --yes")).await;
        assert_prints(&refused, false, &texts);
        assert_eq!(put(&cluster, "other 2").await, revision + 2);
        follow_advice(&mut cluster, &String::from_utf8_lossy(&refused.stderr), revision, 600).await;
    });
}

#[test]
fn keys_beyond_the_quota_of_a_prefix_are_refused_before_any_write() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        load(&connect(&cluster.members[0]), 300, 10, 0).await;
        let revision = put(&cluster, "other 1").await;
        stdout(client(&cluster, "del --prefix key").await);
        let words = format!("undelete key --at={revision} --yes");
        for (limit, text) in [("--keys=299", "300 keys"), ("--bytes=3000", "bytes, but its quota")]
        {
            stdout(client(&cluster, &format!("quota set key {limit}")).await);
            assert_prints(&client(&cluster, &words).await, false, &[text, "Nothing was changed"]);
        }
        assert_eq!(put(&cluster, "other 2").await, revision + 2);
        stdout(client(&cluster, "quota set key --keys=300").await);
        stdout(client(&cluster, &words).await);
    });
}

#[test]
fn quota_reached_midway_gets_advice_that_keeps_the_keys() {
    block_on(async {
        let flags = ["--quota-backend-bytes=1000000", "--auto-compaction-retention=0"];
        let mut cluster = Cluster::start(Kind::RaftKv, 1, &flags).await;
        load(&connect(&cluster.members[0]), 8000, 1, 0).await;
        let revision = put(&cluster, "other 1").await;
        stdout(client(&cluster, "del --prefix key").await);
        // With one key in each transaction, the command runs long enough to be paused.
        restart_with(&mut cluster, "--max-txn-ops=1").await;
        let connection = connect(&cluster.members[0]);
        let words = format!("undelete key --at={revision} --yes");
        let mut undelete = Running::start(&cluster.endpoints(), &words);
        let has_begun = async || connection.range(store::all_keys()).await.unwrap().count > 0;
        until("a key is restored", has_begun).await;
        undelete.signal(Signal::STOP);
        while store::put(&connection, "other", 100_000).await.is_ok() {}
        undelete.signal(Signal::CONT);
        undelete.prints("Restored").await;
        undelete.prints("The history at revision").await;
        let advice = undelete.prints("- Restart").await;
        cluster.members[0].flags.pop();
        follow_advice(&mut cluster, &advice, revision, 8000).await;
    });
}

#[test]
fn state_is_reported_and_mistaken_arguments_get_hints() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let undelete = async |words: &str| client(&cluster, &format!("undelete -y {words}")).await;
        assert_eq!(put(&cluster, "key 1").await, 2);
        stdout(client(&cluster, "del key").await);
        assert_prints(&undelete("kye --at=2").await, true, &["no key had the prefix", "spelling"]);
        assert_prints(&undelete("key --at=3").await, true, &["no key had", "use --at 2."]);
        let state = ["had 1 key at revision 2 (written ", "Authentication is off"];
        assert_prints(&undelete("key --at=2").await, true, &state);
        let now = UNIX_EPOCH.elapsed().unwrap().as_secs();
        for command in ["undelete -y", "get", "ls"] {
            let output = client(&cluster, &format!("{command} key --at={now}")).await;
            assert_prints(&output, false, &[&format!("write @{now}")]);
        }
        let mut command = raft_kv("undelete -y key --at=00:00");
        let output = command.env("TZ", "Asia/Tokio").endpoints(&cluster.endpoints()).run();
        assert_prints(&output, false, &["TZ=Asia/Tokio is not a known time zone"]);
    });
}

#[test]
fn history_of_another_cluster_is_read_only_if_named() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let archive = Archive::in_directory(folder.path());
        let owner = archive.start_cluster(1).await;
        until_archived(&owner, 1, "").await;
        let other = Cluster::start(Kind::RaftKv, 1, &["--bcrypt-cost=4"]).await;
        let steps = "put key 1,del key,compaction 3,user add root:r,user grant-role root root,\
                     user add app:a,role add app,role grant-permission app readwrite key --prefix,\
                     user grant-role app app,auth enable";
        for words in steps.split(',') {
            stdout(client(&owner, words).await);
            stdout(client(&other, words).await);
        }
        until_archived(&owner, 3, "--user=root:r").await;
        let history = archive.histories().await[0]["name"].as_str().unwrap().to_owned();
        let url = format!("--backup-url=file://{}", folder.path().display());
        for user in ["root:r", "app:a"] {
            let words = format!("undelete key --at=2 --dry-run {url} --user={user}");
            let found = ["1 key missing", "Authentication is on"];
            assert_prints(&client(&owner, &words).await, true, &found);
            assert_prints(&client(&other, &words).await, false, &["with --history"]);
            let named = client(&other, &format!("{words} --history={history}")).await;
            assert_prints(&named, true, &found);
        }
    });
}

#[test]
fn released_lock_returns_only_on_request() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        grant(&connect(&cluster.members[0]), 0x1a).await;
        let revision = put(&cluster, "app/job/1a held --lease 1a").await;
        stdout(client(&cluster, "del app/job/1a").await);
        let undelete = format!("undelete app/ --at {revision} --yes");
        assert_prints(&client(&cluster, &undelete).await, true, &["1 key of released locks"]);
        assert_eq!(stdout(client(&cluster, "get app/job/1a").await), "");
        assert_prints(
            &client(&cluster, &format!("{undelete} --with-locks")).await,
            true,
            &["Restored 1 key"],
        );
    });
}

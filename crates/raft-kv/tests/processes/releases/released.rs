//! Data directories that releases wrote (`tests/released`) open with this build, and serve the
//! responses that the release served. Their archives and snapshots restore the recorded states.
//!
//! Each directory belongs to the sole member of its cluster, so no recorded address is dialled.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::Output;

use flate2::read::GzDecoder;
use serde_json::{Value, json};
use tempfile::TempDir;

use crate::support::archive::{Archive, until_archived};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member};
use crate::support::command::{Run as _, assert_prints, put, raft_kv, stdout};
use crate::support::members::is_refused;
use crate::support::ports::free_port;
use crate::support::store::until;

/// Distance in bytes at which `tests/released/record` XORs a file with itself.
const SECTOR: usize = 512;

/// Fields that change with a restart or with time: the term, the client port, a remaining TTL.
const VOLATILE_FIELDS: [&str; 4] = ["raft_term", "clientURLs", "Endpoint", "ttl"];

/// The administrator of the fixtures that have users. The other fixtures ignore it.
const ROOT: &str = "--user=root:secret";

/// The releases that have a snapshot and an archive.
const WITH_BACKUPS: [&str; 5] = ["53932d2a", "0.2.0", "0.3.0", "0.4.0", "0.5.0"];

#[test]
fn data_directory_of_dc088a5_keeps_its_contents() {
    block_on(open_write_and_restart("dc088a5"));
}

/// That release had no limits of cost, so its log may hold commands that feature levels 2 to 8 refuse.
#[test]
fn costly_commands_in_the_log_of_dc088a5_keep_their_effect() {
    block_on(open_write_and_restart("dc088a5-costly"));
}

#[test]
fn data_directory_of_fc0957e_keeps_its_contents() {
    block_on(open_write_and_restart("fc0957e"));
}

#[test]
fn data_directory_of_53932d2a_keeps_its_contents() {
    block_on(open_write_and_restart("53932d2a"));
}

#[test]
fn data_directory_of_0_2_0_keeps_its_contents() {
    block_on(open_write_and_restart("0.2.0"));
}

#[test]
fn data_directory_of_0_3_0_keeps_its_contents() {
    block_on(open_write_and_restart("0.3.0"));
}

#[test]
fn data_directory_of_0_4_0_keeps_its_contents() {
    block_on(open_write_and_restart("0.4.0"));
}

#[test]
fn data_directory_of_0_5_0_keeps_its_contents() {
    block_on(open_write_and_restart("0.5.0"));
}

#[test]
fn data_directories_keep_their_timeline_standby_and_revocations() {
    block_on(async {
        for release in ["0.4.0", "0.5.0"] {
            let mut cluster = Cluster::new(Kind::RaftKv, 1, &[]);
            let member = &mut cluster.members[0];
            install(&fixture(release), member);
            start_and_assert_revocations(member).await;
            assert_kept(&following(release), &query(member, &[ROOT, "follow", "status"]));
        }
    });
}

/// Starts a member, and asserts that it has the two revocations of a fixture since 0.4.0.
async fn start_and_assert_revocations(member: &mut Member) {
    // Only a member with TLS reports revocations.
    let urls = format!("http://{},https://127.0.0.1:{}", member.endpoint(), free_port());
    member.set_flag("listen-client-urls", &urls);
    member.set_flag("auto-tls", "true");
    start(member).await;
    let status = String::from_utf8(run(member, &[ROOT, "status"]).stdout).unwrap();
    assert!(status.contains("2 revoked (a8446fc3)"), "{status}");
}

/// Returns the recorded fields of `follow status`.
fn following(release: &str) -> Value {
    fs::read_to_string(fixture(release).join("following.json")).unwrap().parse().unwrap()
}

#[test]
fn data_directory_of_0_5_0_keeps_its_member_key_and_learned_limits() {
    block_on(async {
        // Without checkpoints, the member applies the entries that have set both.
        for has_checkpoints in [true, false] {
            let mut cluster = Cluster::new(Kind::RaftKv, 1, &["--max-txn-ops=500"]);
            let member = &mut cluster.members[0];
            install(&fixture("0.5.0"), member);
            for file in fs::read_dir(member.files_dir()).unwrap().map(|it| it.unwrap().path()) {
                if !has_checkpoints && file.extension().is_some_and(|it| it == "checkpoint") {
                    fs::remove_file(file).unwrap();
                }
            }
            // The member writes this file again from the key in its state.
            let file = member.files_dir().join("MEMBER_KEY");
            let key = fs::read(&file).unwrap();
            fs::remove_file(&file).unwrap();
            start(member).await;
            until("the key is written", async || fs::read(&file).is_ok_and(|it| it == key)).await;
            let status = String::from_utf8(run(member, &[ROOT, "status"]).stdout).unwrap();
            assert!(status.contains("is 500 here, and 128 at the primary"), "{status}");
            assert_kept(&following("0.5.0"), &query(member, &[ROOT, "follow", "status"]));
        }
    });
}

#[test]
fn audit_log_of_0_5_0_is_continued() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &["--audit-log-size=1MiB"]);
        let member = &mut cluster.members[0];
        install(&fixture("0.5.0"), member);
        let file = member.data_dir().join("audit/current.jsonl");
        let read = || fs::read_to_string(&file).unwrap();
        let recorded = read();
        start(member).await;
        query(member, &[ROOT, "put", "audited", "value"]);
        until("the put is recorded", async || read().contains("audited")).await;
        assert!(read().starts_with(&recorded), "{}", read());
    });
}

#[test]
fn data_directory_and_snapshot_of_0_5_0_refuse_a_backup_without_a_key() {
    block_on(async {
        for is_restored in [false, true] {
            let folder = tempfile::tempdir().unwrap();
            let mut cluster = Archive::in_directory(folder.path()).cluster(1);
            let member = &mut cluster.members[0];
            if is_restored {
                stdout(restore_snapshot("0.5.0", member));
            } else {
                install(&fixture("0.5.0"), member);
            }
            member.set_flag("backup-unencrypted", "false");
            is_refused(member, "or add --backup-unencrypted").await;
        }
    });
}

#[test]
fn snapshot_of_0_5_0_restores_revocations_quotas_rates_and_standbys() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &[]);
        let member = &mut cluster.members[0];
        stdout(restore_snapshot("0.5.0", member));
        start_and_assert_revocations(member).await;
        let status = query(member, &[ROOT, "follow", "status"]);
        assert_eq!(status["standby_urls"], following("0.5.0")["standby_urls"]);
        let responses = recorded_responses(&fixture("0.5.0"));
        for args in [&["quota", "list", ROOT][..], &["user", "limit", "first", ROOT]] {
            let recorded = responses.iter().find(|it| it["args"] == json!(args)).unwrap();
            let [mut expected, mut actual] = [recorded["output"].clone(), query(member, args)];
            // A restored cluster has other ids.
            for output in [&mut expected, &mut actual] {
                output.as_object_mut().unwrap().remove("header");
            }
            assert_eq!(actual, expected, "{args:?}");
        }
    });
}

#[test]
fn setup_folders_of_0_4_0_keep_all_but_the_renewed_certificates() {
    assert_renewal_keeps_setup("0.4.0", "setup renew", &[]);
}

/// These certificates last as long as their CA, so only `--force` renews them.
#[test]
fn setup_folders_of_0_5_0_keep_all_but_the_renewed_certificates() {
    let kept =
        ["retired.txt", "admin/revoked.txt", "app-shop/patroni.yml", "app-metrics/prometheus.yml"];
    assert_renewal_keeps_setup("0.5.0", "setup renew --force", &kept);
}

/// Renews a copy of both `setup` folders. `kept` names further files of the primary that must stay.
fn assert_renewal_keeps_setup(release: &str, renew: &str, kept: &[&str]) {
    let (recorded, copy) = (fixture(release).join("setup"), tempfile::tempdir().unwrap());
    copy_tree(&recorded, copy.path());
    for (folder, bundle, kept) in
        [("raft-kv-cluster", "m1.bundle", kept), ("raft-kv-standby", "m11.bundle", &[])]
    {
        raft_kv(renew).arg("--dir").arg(copy.path().join(folder)).succeeds();
        let both = |name: &str| {
            [&*recorded, copy.path()]
                .map(|it| fs::read_to_string(it.join(folder).join(name)).unwrap())
        };
        for name in
            ["ca.crt", "ca.key", "backup.key", "settings.env", "revoked.crl"].iter().chain(kept)
        {
            let [old, new] = both(name);
            assert_eq!(old, new, "{folder}/{name}");
        }
        let [old, new] = both("issued.txt");
        assert!(old.lines().all(|line| new.contains(line)), "{new}");
        let [old, new] = both("cluster.json").map(|it| it.parse().unwrap());
        assert_kept(&old, &new);
        let [mut old, new]: [Value; 2] =
            both(bundle).map(|it| it.lines().nth(1).unwrap().parse().unwrap());
        for name in ["certificate", "key", "follow_certificate", "follow_key"] {
            assert!(new[name].is_string() && new[name] != old[name], "{bundle}: {name}");
            old[name] = new[name].clone();
        }
        assert_kept(&old, &new);
    }
}

/// Asserts that two values are equal, apart from fields that a later release has added.
fn assert_kept(old: &Value, new: &Value) {
    match (old, new) {
        (Value::Object(fields), _) => {
            fields.iter().for_each(|(name, it)| assert_kept(it, &new[name]))
        }
        (Value::Array(old), Value::Array(new)) if old.len() == new.len() => {
            old.iter().zip(new).for_each(|(old, new)| assert_kept(old, new));
        }
        _ => assert_eq!(old, new),
    }
}

#[test]
fn data_directory_of_0_2_0_rises_to_level_20_and_is_held_until_root_finishes_the_upgrade() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &["--hold-upgrade", "--bcrypt-cost=4"]);
        let member = &mut cluster.members[0];
        install(&fixture("0.2.0"), member);
        start(member).await;
        stdout(run(member, &[ROOT, "user", "add", "plain:secret"]));
        let denied = run(member, &["--user=plain:secret", "upgrade", "finish"]);
        assert_prints(&denied, false, &["permission denied"]);
        let status = || query(member, &["--user=plain:secret", "upgrade", "status"]);
        until("the upgrade is held", async || status()["state"] == "held").await;
        assert_eq!(status()["featureLevel"], 20);
        for _ in 0..2 {
            let status = query(member, &[ROOT, "upgrade", "finish"]);
            assert_eq!(status["featureLevel"], replica::FeatureLevel::LATEST.0);
            assert_eq!(status["waitingFeatures"], json!([]));
        }
    });
}

#[test]
fn snapshots_restore_keys_leases_and_users() {
    block_on(async {
        for release in WITH_BACKUPS {
            let mut cluster = Cluster::new(Kind::RaftKv, 1, &["--hold-upgrade"]);
            let member = &mut cluster.members[0];
            // Snapshots have quotas and the other settings since level 21.
            let level = if release == "0.5.0" { 21 } else { 20 };
            let restored = restore_snapshot(release, member);
            let warnings = String::from_utf8_lossy(&restored.stderr);
            assert!(restored.status.success(), "{release}: {warnings}");
            assert_eq!(warnings.contains("no prefix quotas"), level < 21, "{release}: {warnings}");
            start(member).await;
            assert_state(member, RecordedArchive::copy(&format!("{release}/archive")).newest());
            assert_leases_and_users(member);
            assert_eq!(query(member, &[ROOT, "upgrade", "status"])["featureLevel"], level);
        }
    });
}

/// Restores a release's snapshot into a member's empty data directory, and keeps the revision.
fn restore_snapshot(release: &str, member: &Member) -> Output {
    let file = tempfile::NamedTempFile::new().unwrap();
    fs::write(&file, gunzip(fixture(release).join("snapshot.db.gz"))).unwrap();
    let mut args = vec!["snapshot", "restore", "--bump-revision=0", file.path().to_str().unwrap()];
    args.extend(member.restore_flags());
    run(member, &args)
}

#[test]
fn restored_archives_stay_at_level_20_only_while_held() {
    block_on(async {
        // The second archive belongs to a promoted cluster.
        for archive in ["53932d2a/archive", "0.2.0/archive"] {
            let recorded = RecordedArchive::copy(archive);
            let mut cluster = Cluster::new(Kind::RaftKv, 1, &[]);
            let member = &mut cluster.members[0];
            stdout(recorded.archive.restore(member, "--bump-revision=0").await);
            for (holds, level) in [("true", 20), ("false", replica::FeatureLevel::LATEST.0)] {
                member.set_flag("hold-upgrade", holds);
                start(member).await;
                let status = || query(member, &[ROOT, "upgrade", "status"]);
                until("the level is reached", async || status()["featureLevel"] == level).await;
                member.kill();
            }
        }
    });
}

#[test]
fn archives_list_verify_and_restore() {
    block_on(async {
        for release in WITH_BACKUPS {
            let recorded = RecordedArchive::copy(&format!("{release}/archive"));
            recorded.assert_unbroken_until(&recorded.newest()["revision"]).await;
            let restored = recorded.assert_restores("", recorded.newest()).await;
            assert_leases_and_users(&restored.members[0]);
            recorded.assert_restores_each_point().await;
        }
    });
}

#[test]
fn archives_are_continued_without_a_gap() {
    block_on(async {
        for release in WITH_BACKUPS {
            let recorded = RecordedArchive::copy(&format!("{release}/archive"));
            let mut cluster = recorded.archive.cluster(1);
            // Any other retention would one day expire the recorded states.
            cluster.members[0].set_flag("backup-retention", "0");
            install(&fixture(release), &mut cluster.members[0]);
            start(&mut cluster.members[0]).await;
            let revision = put(&cluster, &format!("{ROOT} key new")).await;
            until_archived(&cluster, revision, ROOT).await;
            let newest = state(&cluster.members[0]);
            cluster.members[0].kill();

            recorded.assert_unbroken_until(&revision.into()).await;
            assert_leases_and_users(&recorded.assert_restores("", &newest).await.members[0]);
            recorded.assert_restores_each_point().await;
        }
    });
}

/// The deposed leader's last segment ends before its successor's writes, but has a later time.
#[test]
fn archive_of_53932d2a_with_stale_stamp_restores_the_successors_writes() {
    block_on(RecordedArchive::copy("53932d2a/paused-leader").assert_restores_each_point());
}

/// A copy of a release's archive.
struct RecordedArchive {
    _folder: TempDir,
    archive: Archive,
    /// The history as the release listed it.
    history: Value,
    /// States of the cluster, oldest first. Each has a `time`, a `revision` and its `kvs`.
    points: Vec<Value>,
}

impl RecordedArchive {
    fn copy(name: &str) -> RecordedArchive {
        let folder = tempfile::tempdir().unwrap();
        copy_tree(&fixture(name), folder.path());
        let description = gunzip(fixture(&format!("{name}.json.gz")));
        let description: Value = serde_json::from_slice(&description).unwrap();
        let mut archive = Archive::in_directory(folder.path());
        if let Some(key) = Some(fixture(&format!("{name}.key"))).filter(|it| it.exists()) {
            archive = archive.with_variable("ETCD_BACKUP_KEY_FILE", key.to_str().unwrap());
        }
        RecordedArchive {
            archive,
            _folder: folder,
            history: description["history"].clone(),
            points: description["points"].as_array().unwrap().clone(),
        }
    }

    fn newest(&self) -> &Value {
        self.points.last().unwrap()
    }

    /// Asserts that the recorded history is the only one, and verifies as one range up to `last`.
    async fn assert_unbroken_until(&self, last: &Value) {
        let histories = self.archive.histories().await;
        let [history] = &histories[..] else { panic!("{histories:?}") };
        assert_eq!((&history["name"], &history["gaps"]), (&self.history["name"], &json!([])));
        let ends = ["first", "last"].map(|end| &history["ranges"][0][end]["revision"]);
        assert_eq!(ends, [&self.history["ranges"][0]["first"]["revision"], last]);
        let verified = format!("ok, revision {last},");
        assert_prints(&self.archive.command("verify").await, true, &[&verified]);
    }

    async fn assert_restores_each_point(&self) {
        for point in &self.points {
            let (revision, time) = (&point["revision"], point["time"].as_str().unwrap());
            self.assert_restores(&format!("--to-revision={revision}"), point).await;
            self.assert_restores(&format!("--to-time={time}"), point).await;
        }
    }

    /// Restores with `flag`, compares the state, and returns the running cluster.
    async fn assert_restores(&self, flag: &str, expected: &Value) -> Cluster {
        println!("backup restore {flag}");
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &[]);
        let member = &mut cluster.members[0];
        stdout(self.archive.restore(member, &format!("--bump-revision=0 {flag}")).await);
        start(member).await;
        assert_state(member, expected);
        cluster
    }
}

fn copy_tree(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy_tree(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

/// Returns a member's revision and all of its keys.
fn state(member: &Member) -> Value {
    let found = query(member, &[ROOT, "get", "", "--prefix"]);
    json!({"revision": found["header"]["revision"], "kvs": found["kvs"]})
}

fn assert_state(member: &Member, expected: &Value) {
    let found = state(member);
    assert_eq!(found["revision"], expected["revision"]);
    assert_eq!(found["kvs"], expected["kvs"]);
}

/// Asserts that a member has the last leases, passwords and permissions of a fixture with backups.
fn assert_leases_and_users(member: &Member) {
    assert_eq!(query(member, &[ROOT, "lease", "list"])["leases"].as_array().unwrap().len(), 4);
    for name in ["first", "second"] {
        let user = format!("--user={name}:password");
        assert_eq!(query(member, &[&user, "get", &format!("{name}/long")])["count"], 1);
        assert_prints(&run(member, &[&user, "get", "revoked"]), false, &["permission denied"]);
    }
}

fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released").join(name)
}

/// Starts a member, and waits until it serves, with or without authentication.
async fn start(member: &mut Member) {
    member.start();
    until("the member serves", async || run(member, &[ROOT, "get", "key"]).status.success()).await;
}

async fn open_write_and_restart(release: &str) {
    let fixture = fixture(release);
    let mut cluster = Cluster::new(Kind::RaftKv, 1, &[]);
    let member = &mut cluster.members[0];
    install(&fixture, member);
    start(member).await;
    assert_recorded_responses(&fixture, member, 0);

    let before = query(member, &[ROOT, "get", "key"]);
    query(member, &[ROOT, "put", "key", "new"]);
    member.kill();
    start(member).await;
    assert_recorded_responses(&fixture, member, 1);

    let mut expected = before["kvs"].clone();
    expected[0]["value"] = "bmV3".into(); // "new" in base64
    expected[0]["version"] = (expected[0]["version"].as_i64().unwrap() + 1).into();
    expected[0]["mod_revision"] = (before["header"]["revision"].as_i64().unwrap() + 1).into();
    assert_eq!(query(member, &[ROOT, "get", "key"])["kvs"], expected);
}

/// Gives a member the fixture's data directory and the flags that determine its identity.
fn install(fixture: &Path, member: &mut Member) {
    unpack(&fixture.join("data"), &member.data_dir());
    for recorded in fs::read_to_string(fixture.join("flags")).unwrap().lines() {
        let name = recorded.split_inclusive('=').next().unwrap();
        member.flags.retain(|flag| !flag.starts_with(name));
        member.flags.push(recorded.to_owned());
    }
}

fn unpack(from: &Path, to: &Path) {
    fs::create_dir(to).unwrap();
    for packed in fs::read_dir(from).unwrap().map(Result::unwrap) {
        let name = packed.file_name().into_string().unwrap();
        let Some(name) = name.strip_suffix(".xor.gz") else {
            unpack(&packed.path(), &to.join(name));
            continue;
        };
        let mut bytes = gunzip(packed.path());
        // A loop over single bytes takes seconds for each segment in an unoptimised build.
        let len = bytes.len();
        bytes.resize(len.next_multiple_of(16), 0);
        let (words, _) = bytes.as_chunks_mut::<16>();
        for at in SECTOR / 16..words.len() {
            let earlier = u128::from_ne_bytes(words[at - SECTOR / 16]);
            words[at] = (u128::from_ne_bytes(words[at]) ^ earlier).to_ne_bytes();
        }
        bytes.truncate(len);
        fs::write(to.join(name), bytes).unwrap();
    }
}

fn gunzip(path: PathBuf) -> Vec<u8> {
    let mut bytes = Vec::new();
    GzDecoder::new(File::open(path).unwrap()).read_to_end(&mut bytes).unwrap();
    bytes
}

/// Returns the recorded commands. Each has `args`, and an `output` or an `error`.
fn recorded_responses(fixture: &Path) -> Vec<Value> {
    let lines = String::from_utf8(gunzip(fixture.join("responses.jsonl.gz"))).unwrap();
    assert!(!lines.is_empty(), "{} has no responses", fixture.display());
    lines.lines().map(|line| line.parse().unwrap()).collect()
}

/// Repeats each recorded command. The store has had `writes` revisions since the recording.
fn assert_recorded_responses(fixture: &Path, member: &Member, writes: i64) {
    for recorded in recorded_responses(fixture) {
        let args = recorded["args"].as_array().unwrap();
        let args: Vec<&str> = args.iter().map(|arg| arg.as_str().unwrap()).collect();
        if let Some(expected) = recorded["error"].as_str() {
            let error = String::from_utf8(run(member, &args).stderr).unwrap();
            assert!(error.contains(expected), "{args:?}: expected {expected:?}, got {error:?}");
        } else {
            let (mut expected, mut actual) = (recorded["output"].clone(), query(member, &args));
            normalize(&mut expected, writes);
            normalize(&mut actual, 0);
            assert_eq!(actual, expected, "{args:?} after {writes} writes");
        }
    }
}

/// Removes the volatile fields, and advances the store's current revision by `writes`.
fn normalize(value: &mut Value, writes: i64) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| normalize(item, writes)),
        Value::Object(fields) => {
            fields.retain(|name, _| !VOLATILE_FIELDS.contains(&name.as_str()));
            if let Some(revision) = fields.get_mut("revision") {
                *revision = (revision.as_i64().unwrap() + writes).into();
            }
            fields.values_mut().for_each(|field| normalize(field, writes));
        }
        _ => {}
    }
}

fn query(member: &Member, args: &[&str]) -> Value {
    let output = run(member, args);
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn run(member: &Member, args: &[&str]) -> Output {
    raft_kv("--command-timeout=30s --dial-timeout=30s -w json")
        .env_clear()
        .endpoints(&[member.endpoint()])
        .args(args)
        .run()
}

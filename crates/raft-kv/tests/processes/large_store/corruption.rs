//! Values that are corrupt on the disk: their repair, their loss, and recovery.

use std::os::unix::fs::FileExt as _;

use memchr::memmem;
use prost::Message as _;
use tonic::Code;

use super::*;
use crate::support::archive::status;
use crate::support::command::run;
use crate::support::http1::Http;

/// Starts a cluster whose values are all in data files, and in no log.
async fn start_with_files(size: usize, data: Data) -> Cluster {
    let cluster = Cluster::start(Kind::RaftKv, size, &[]).await;
    let revision = data.fill(&cluster.members[0]).await;
    for member in &cluster.members {
        hash(member, revision).await;
        discard_log(member).await;
    }
    cluster
}

/// Has a member write a checkpoint and drop its log, as it does if a file beside the log is missing.
async fn discard_log(member: &Member) {
    let files = std::fs::read_dir(member.files_dir()).unwrap().map(|file| file.unwrap().path());
    let newest = files.filter(|path| path.extension().is_some_and(|it| it == "wal")).max().unwrap();
    std::fs::remove_file(member.files_dir().join("META.1")).unwrap();
    defragment(member).await;
    until("the log is discarded", async || !newest.exists()).await;
}

async fn defragment(member: &Member) {
    let request = pb::DefragmentRequest {}.encode_to_vec().into();
    connect(member).call("/etcdserverpb.Maintenance/Defragment", request).await.unwrap();
}

async fn until_lost(member: &Member, count: f64) {
    until("the loss is as expected", async || sum(member, &["raftkv_values_lost"]) == count).await;
}

async fn assert_has(member: &Member, data: Data, number: usize) {
    assert!(connect(member).range(get(number)).await.unwrap().kvs[0].value == data.value(number));
}

/// Stops a member, and flips a bit of a value in its data files.
fn corrupt(member: &mut Member, value: &[u8]) {
    member.terminate();
    flip(member, value);
}

/// Returns the data file that has a value, and the value's offset.
fn holder(member: &Member, value: &[u8]) -> (PathBuf, usize) {
    let position = |path: &PathBuf| memmem::find(&std::fs::read(path).unwrap(), &value[..9]);
    data_files(member).into_iter().find_map(|it| position(&it).map(|at| (it, at))).unwrap()
}

fn flip(member: &Member, value: &[u8]) {
    let (path, at) = holder(member, value);
    let file = std::fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(&[value[100] ^ 1], at as u64 + 100).unwrap();
}

async fn doctor(member: &Member) -> std::process::Output {
    run(&[], &format!("doctor {}", member.data_dir().display())).await
}

#[test]
fn corrupt_value_is_served_and_repaired_from_a_peer() {
    block_on(async {
        let data = Data { keys: 200, value_bytes: 4096 };
        let mut cluster = start_with_files(3, data).await;
        let member = &mut cluster.members[1];
        corrupt(member, &data.value(70));
        assert_prints(&doctor(member).await, false, &["\"key0000070\"", "from the other members"]);
        let inspected = run(&[], &format!("inspect {}", member.data_dir().display())).await;
        assert_prints(&inspected, false, &["DAMAGED", "it fetches the corrupt values"]);
        member.start();
        wait_until_member_serves(member).await;
        assert!(connect(member).range(get(70)).await.unwrap().kvs[0].value == data.value(70));
        until("the file is rewritten", async || doctor(member).await.status.success()).await;
        assert_eq!(sum(member, &["raftkv_values_lost"]), 0.0);
        assert!(sum(member, &["raftkv_values_fetched_total"]) >= 1.0);
    });
}

#[test]
fn value_that_no_member_has_fails_only_its_own_reads_until_it_is_overwritten() {
    block_on(async {
        let data = Data { keys: 200, value_bytes: 4096 };
        let mut cluster = start_with_files(1, data).await;
        corrupt(&mut cluster.members[0], &data.value(70));
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        let connection = connect(&cluster.members[0]);
        let compare = vec![value_compare((70, Bytes::new()), CompareResult::Equal, data.value(70))];
        let put = pb::PutRequest { key: key(70), value: data.value(70), ..Default::default() };
        let txn = pb::TxnRequest {
            compare,
            success: vec![op(Request::RequestPut(put.clone()))],
            failure: vec![],
        };
        for error in
            [connection.range(get(70)).await.unwrap_err(), connection.txn(txn).await.unwrap_err()]
        {
            assert!(
                error.code() == Code::DataLoss && error.message().contains("key0000070"),
                "{error}"
            );
        }
        until("the loss is reported", async || {
            sum(&cluster.members[0], &["raftkv_values_lost"]) == 1.0
        })
        .await;

        assert!(sum(&cluster.members[0], &["raftkv_value_read_failures_total"]) >= 1.0);
        until("`status` fails for the loss", async || {
            let output = crate::support::command::client(&cluster, "status -w json").await;
            !output.status.success()
                && String::from_utf8_lossy(&output.stdout).contains("values_lost")
        })
        .await;

        let joiner = cluster.add();
        joiner.start();
        wait_until_member_serves(joiner).await;
        assert!(connect(joiner).range(get(71)).await.unwrap().kvs[0].value == data.value(71));
        let revision = connection.put(put).await.unwrap().header.unwrap().revision;
        stdout(client(&cluster, &format!("compact {revision}")).await);
        stdout(client(&cluster, "defrag").await);
        assert_eq!(connection.range(all_keys()).await.unwrap().kvs.len(), 200);
        assert_eq!(sum(&cluster.members[0], &["raftkv_values_lost"]), 0.0);
    });
}

#[test]
fn list_that_meets_a_corrupt_value_after_its_start_names_the_cause() {
    block_on(async {
        let data = Data { keys: 400, value_bytes: 100_000 };
        let mut cluster = start_with_files(1, data).await;
        let member = &mut cluster.members[0];
        member.terminate();
        // Too little for a cache of all values.
        member.set_flag("memory-limit", "64MiB");
        member.start();
        wait_until_member_serves(member).await;
        flip(member, &data.value(70));
        let mut http = Http::new(&member.endpoint());
        http.send("POST /v3/kv/range", r#"{"key": "AA==", "range_end": "AA=="}"#);
        assert_eq!(http.status(), 200);
        let chunks = std::io::read_to_string(http.socket).unwrap();
        let last = chunks.lines().rfind(|line| !line.is_empty()).unwrap();
        assert!(last.starts_with(r#"{"error":"#) && last.contains("key0000070"), "{last:.200}");
        let error = connect(member).range(all_keys()).await.unwrap_err();
        assert!(
            error.code() == Code::DataLoss && error.message().contains("key0000070"),
            "{error}"
        );
    });
}

#[test]
fn recovery_refuses_a_directory_of_an_earlier_cluster_with_the_same_id() {
    block_on(async {
        let mut cluster = start_with_files(1, Data { keys: 200, value_bytes: 4096 }).await;
        let old = cluster.folder().join("old");
        cluster.members[0].terminate();
        std::fs::rename(cluster.members[0].data_dir(), &old).unwrap();
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        put(&cluster, "later 1").await;
        cluster.members[0].terminate();
        let both = format!("recover {} {}", cluster.members[0].data_dir().display(), old.display());
        assert_prints(&run(&[], &both).await, false, &["different histories"]);
    });
}

#[test]
fn recovery_loses_only_the_value_that_is_corrupt_in_all_directories() {
    block_on(async {
        let data = Data { keys: 200, value_bytes: 4096 };
        let mut cluster = start_with_files(2, data).await;
        // All three are in one checked chunk of a file.
        for (member, number) in cluster.members.iter_mut().zip([70, 71]) {
            corrupt(member, &data.value(number));
            flip(member, &data.value(72));
        }
        let member = &mut cluster.members[0];
        member.flags.push("--force-new-cluster".to_owned());
        member.start();
        assert!(!member.ends().await.success() && member.log().contains("values are corrupt"));
        member.flags.pop();
        let [bad, good] = [0, 1].map(|n| cluster.members[n].data_dir().display().to_string());
        let recover = async |directories: &str| {
            run(&[], &format!("recover {directories} --new-cluster")).await
        };
        assert_prints(&recover(&bad).await, false, &["2 of its values are corrupt"]);
        let refused = recover(&format!("{bad} {good}")).await;
        assert_prints(&refused, false, &["1 of its values are corrupt", "key0000072"]);
        let printed = stdout(recover(&format!("{bad} {good} --discard-readable-data")).await);
        assert!(printed.contains("are lost: key \"key0000072\""), "{printed}");
        let chosen = usize::from(printed.contains(&format!("{good} is the most up to date")));
        let member = &mut cluster.members[chosen];
        let mut names = std::fs::read_dir(member.files_dir()).unwrap();
        assert!(names.any(|it| it.unwrap().file_name().to_string_lossy().starts_with("damaged-")));
        member.start();
        wait_until_member_serves(member).await;
        assert_has(member, data, 70).await;
        assert_has(member, data, 71).await;
        assert_eq!(connect(member).range(get(72)).await.unwrap_err().code(), Code::DataLoss);
    });
}

#[test]
fn recovery_advises_no_normal_start_if_only_a_copy_has_the_value() {
    block_on(async {
        let data = Data { keys: 200, value_bytes: 4096 };
        let mut cluster = start_with_files(1, data).await;
        let (member, copy) = (&mut cluster.members[0], tempfile::tempdir().unwrap());
        member.terminate();
        member.copy_data_dir(copy.path());
        member.start();
        wait_until_member_serves(member).await;
        put(&cluster, "later 1").await;
        let member = &mut cluster.members[0];
        corrupt(member, &data.value(70));
        let both = format!("recover {} {}", member.data_dir().display(), copy.path().display());
        let printed = stdout(run(&[], &both).await);
        assert!(printed.contains("--new-cluster does, and no data is lost"), "{printed}");
    });
}

#[test]
fn recovery_advises_no_normal_start_if_only_a_member_that_cannot_start_has_the_value() {
    block_on(async {
        let data = Data { keys: 200, value_bytes: 4096 };
        let mut cluster = start_with_files(3, data).await;
        cluster.members.iter_mut().for_each(|member| _ = member.terminate());
        // The first value is in the same checked chunk as the keys.
        cluster.members[..2].iter().for_each(|member| flip(member, &data.value(0)));
        let (path, _) = holder(&cluster.members[2], &data.value(0));
        std::fs::File::options().write(true).open(path).unwrap().write_all_at(&[7; 64], 0).unwrap();
        let all = cluster.members.iter().map(|it| it.data_dir().display().to_string());
        let printed = stdout(run(&[], &format!("recover {}", Vec::from_iter(all).join(" "))).await);
        assert!(printed.contains("--new-cluster does, and no data is lost"), "{printed}");
    });
}

#[test]
fn recovery_takes_a_lost_value_from_a_directory_that_is_behind() {
    block_on(async {
        let data = Data { keys: 200, value_bytes: 4096 };
        let mut cluster = start_with_files(3, data).await;
        cluster.members[2].terminate();
        put(&cluster, "later 1").await;
        cluster.members[..2].iter_mut().for_each(|member| corrupt(member, &data.value(70)));
        cluster.members[..2].iter_mut().for_each(Member::start);
        wait_until_member_serves(&mut cluster.members[0]).await;
        until_lost(&cluster.members[0], 1.0).await;
        cluster.members[..2].iter_mut().for_each(Member::kill);
        let [ahead, behind] = [0, 2].map(|n| cluster.members[n].data_dir().display().to_string());
        stdout(run(&[], &format!("recover {ahead} {behind} --new-cluster")).await);
        let member = &mut cluster.members[0];
        member.start();
        wait_until_member_serves(member).await;
        assert_has(member, data, 70).await;
    });
}

#[test]
fn writes_that_kept_or_compared_lost_values_are_applied_again_alike() {
    block_on(async {
        let data = Data { keys: 200, value_bytes: 4096 };
        let mut cluster = start_with_files(1, data).await;
        let member = &mut cluster.members[0];
        let keep = pb::PutRequest { key: key(80), ignore_value: true, ..Default::default() };
        let mut revision = connect(member).put(keep).await.unwrap().header.unwrap().revision;
        for result in [CompareResult::Equal, CompareResult::Greater, CompareResult::Less] {
            for given in [79, 80, 81] {
                let compare = vec![value_compare((80, Bytes::new()), result, data.value(given))];
                let put = pb::PutRequest {
                    key: "later".into(),
                    value: format!("{result:?} {given}").into(),
                    ..Default::default()
                };
                let txn = pb::TxnRequest {
                    compare,
                    success: vec![op(Request::RequestPut(put))],
                    failure: vec![],
                };
                revision = connect(member).txn(txn).await.unwrap().header.unwrap().revision;
            }
        }
        let compaction =
            pb::CompactionRequest { revision: revision - 1, physical: true }.encode_to_vec().into();
        connect(member).call("/etcdserverpb.KV/Compact", compaction).await.unwrap();
        let before = hash(member, revision).await;
        member.kill();
        let intact = Vec::from_iter(
            data_files(member).into_iter().map(|it| (std::fs::read(&it).unwrap(), it)),
        );
        flip(member, &data.value(80));
        member.start();
        wait_until_member_serves(member).await;
        assert_eq!(hash(member, revision).await, before);
        assert_eq!(connect(member).range(get(80)).await.unwrap_err().code(), Code::DataLoss);
        until("the kept value is named", async || {
            String::from_utf8_lossy(&doctor(member).await.stdout)
                .contains(".checkpoint: the value of key \"key0000080")
        })
        .await;

        // The version that was kept is compacted, but its file has stayed.
        member.kill();
        intact
            .into_iter()
            .filter(|it| it.1.exists())
            .for_each(|(bytes, path)| std::fs::write(path, bytes).unwrap());
        member.start();
        wait_until_member_serves(member).await;
        until_lost(member, 0.0).await;
        assert_has(member, data, 80).await;
    });
}

#[test]
fn sole_member_takes_the_values_of_bad_files_from_its_log() {
    block_on(async {
        let data = Data { keys: 500, value_bytes: 64 << 10 };
        let mut cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let member = &mut cluster.members[0];
        data.fill(member).await;
        defragment(member).await;
        member.terminate();
        // The oldest values are then not cached.
        member.set_flag("memory-limit", "64MiB");
        member.start();
        wait_until_member_serves(member).await;
        let [hanging, failing, flipped] = [0, 150, 300].map(|n| holder(member, &data.value(n)).0);
        assert!(hanging != failing && failing != flipped && flipped != hanging);
        flip(member, &data.value(300));
        [&hanging, &failing].into_iter().for_each(|path| std::fs::remove_file(path).unwrap());
        assert!(std::process::Command::new("mkfifo").arg(&hanging).status().unwrap().success());
        std::os::unix::fs::symlink(&failing, &failing).unwrap();
        assert_has(member, data, 0).await;
        until("one repair replaces all three", async || {
            hanging.is_file() && doctor(member).await.status.success()
        })
        .await;
        assert_has(member, data, 150).await;
        assert_has(member, data, 300).await;
    });
}

#[test]
fn returning_member_supplies_the_values_that_the_others_have_lost() {
    block_on(async {
        let data = Data { keys: 400, value_bytes: 2000 };
        let mut cluster = start_with_files(3, data).await;
        // The third member has this one only in its log.
        let put = pb::PutRequest { key: key(1), value: data.value(1000), ..Default::default() };
        connect(&cluster.members[2]).put(put).await.unwrap();
        let revision = self::put(&cluster, "later 1").await;
        hash(&cluster.members[2], revision).await;
        cluster.members[2].terminate();
        cluster.members[0].says("lost the connection to a peer", 0).await;
        for number in 0..64 {
            self::put(&cluster, &format!("other {number}")).await;
        }
        delete_and_compact(&connect(&cluster.members[0]), "key0000050", "kez").await;
        for member in &cluster.members[..2] {
            discard_log(member).await;
        }
        for member in &mut cluster.members[..2] {
            corrupt(member, &data.value(5));
            flip(member, &data.value(1000));
        }
        cluster.members[..2].iter_mut().for_each(Member::start);
        for member in &mut cluster.members[..2] {
            wait_until_member_serves(member).await;
            until_lost(member, 2.0).await;
        }
        cluster.members[2].start();
        let connection = connect(&cluster.members[0]);
        for (number, value) in [(5, data.value(5)), (1, data.value(1000))] {
            let has_it = async || {
                // A read finds the value sooner than the periodic search does.
                let _ = connect(&cluster.members[2]).range(get(number)).await;
                connection.range(get(number)).await.is_ok_and(|it| it.kvs[0].value == value)
            };
            until("the value is back", has_it).await;
        }
        assert!(sum(&cluster.members[2], &["raftkv_checkpoints_installed_total"]) >= 1.0);
    });
}

#[test]
fn standby_follows_beyond_a_lost_value_and_names_it() {
    block_on(async {
        let data = Data { keys: 128, value_bytes: 4096 };
        let source = start_with_files(1, data).await;
        let follow = format!("--follow=http://{}", source.members[0].endpoint());
        let mut standby = Cluster::start(Kind::RaftKv, 2, &[&follow]).await;
        for member in &standby.members {
            hash(member, 2).await;
            discard_log(member).await;
        }
        standby.members.iter_mut().for_each(|member| corrupt(member, &data.value(1)));
        standby.members.iter_mut().for_each(Member::start);
        let revision = put(&source, "later 1").await;
        standby.wait_until_serving().await;
        assert_prints(&client(&standby, "follow verify").await, false, &["key0000001"]);
        for member in &standby.members {
            hash(member, revision).await;
        }

        // A gap replaces the value, although it cannot be saved.
        standby.members.iter_mut().for_each(Member::kill);
        put(&source, "key0000001 new").await;
        let revision = put(&source, "later 2").await;
        stdout(client(&source, &format!("compaction {revision} --physical")).await);
        standby.members.iter_mut().for_each(Member::start);
        let is_verified = async || client(&standby, "follow verify").await.status.success();
        until("the standby equals its source", is_verified).await;
    });
}

#[test]
fn archive_keeps_a_value_that_the_cluster_has_lost() {
    block_on(async {
        let (folder, data) = (tempfile::tempdir().unwrap(), Data { keys: 200, value_bytes: 4096 });
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(1).await;
        until_archived(&cluster, data.fill(&cluster.members[0]).await, "").await;
        discard_log(&cluster.members[0]).await;
        corrupt(&mut cluster.members[0], &data.value(70));
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        let member = &cluster.members[0];
        connect(member).range(get(70)).await.unwrap_err();
        until("the loss is reported", async || sum(member, &["raftkv_values_lost"]) == 1.0).await;
        assert_prints(&client(&cluster, "backup now").await, false, &["no base is uploaded"]);
        let revision = put(&cluster, "later 1").await;
        until("the write is archived", async || {
            status(&cluster, "").await["archivedRevision"] == revision
        })
        .await;
        cluster.members[0].kill();
        stdout(archive.restore(&cluster.members[0], "").await);
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        let restored = connect(&cluster.members[0]).range(get(70)).await.unwrap();
        assert!(restored.kvs[0].value == data.value(70));
    });
}

#[test]
fn repair_of_a_data_file_leaves_no_gap_in_the_archive() {
    block_on(async {
        let (folder, data) =
            (tempfile::tempdir().unwrap(), Data { keys: 400, value_bytes: 64 << 10 });
        let archive = Archive::in_directory(folder.path());
        let mut cluster = archive.start_cluster(1).await;
        until_archived(&cluster, data.fill(&cluster.members[0]).await, "").await;
        let member = &mut cluster.members[0];
        discard_log(member).await;
        member.terminate();
        // The oldest values are then not cached, and a write waits for its upload.
        member.set_flag("memory-limit", "64MiB");
        member.set_flag("backup-interval", "3s");
        member.start();
        cluster.wait_until_serving().await;
        until_archived(&cluster, put(&cluster, "first 1").await, "").await;
        let (member, revision) = (&cluster.members[0], put(&cluster, "second 1").await);
        flip(member, &data.value(0));
        connect(member).range(get(0)).await.unwrap_err();
        until_lost(member, 1.0).await;
        until_archived(&cluster, revision, "").await;
        assert_eq!(archive.histories().await[0]["gaps"], serde_json::json!([]));
    });
}

#[test]
fn backup_fails_while_its_only_base_lacks_a_value() {
    block_on(async {
        let (folder, data) = (tempfile::tempdir().unwrap(), Data { keys: 200, value_bytes: 4096 });
        let mut cluster = start_with_files(1, data).await;
        let member = &mut cluster.members[0];
        corrupt(member, &data.value(70));
        member.start();
        wait_until_member_serves(member).await;
        until_lost(member, 1.0).await;
        member.terminate();
        member.set_flag("backup-url", &Archive::in_directory(folder.path()).url);
        member.start();
        let names_it = async || status(&cluster, "").await["error"].to_string().contains("lost 1");
        until("the status names the loss", names_it).await;
    });
}

#[test]
fn values_of_a_file_that_was_missing_for_a_while_come_back() {
    block_on(async {
        // The newest values are in the manifest or fill the cache, so the oldest file is not cached.
        let data = Data { keys: 400, value_bytes: 64 << 10 };
        let mut cluster = start_with_files(1, data).await;
        let member = &mut cluster.members[0];
        member.terminate();
        member.flags.push("--memory-limit=64MiB".to_owned());
        member.start();
        wait_until_member_serves(member).await;
        let has_first =
            |path: &PathBuf| memmem::find(&std::fs::read(path).unwrap(), b"<0000000>").is_some();
        let (path, away) = (
            data_files(member).into_iter().find(has_first).unwrap(),
            member.files_dir().join("away"),
        );
        std::fs::rename(&path, &away).unwrap();
        assert_eq!(connect(member).range(get(0)).await.unwrap_err().code(), Code::DataLoss);
        until("the loss is recorded", async || sum(member, &["raftkv_values_lost"]) > 0.0).await;
        std::fs::rename(&away, &path).unwrap();
        assert!(connect(member).range(get(0)).await.unwrap().kvs[0].value == data.value(0));
        member.terminate();
        member.start();
        wait_until_member_serves(member).await;
        until("the values are stored again", async || sum(member, &["raftkv_values_lost"]) == 0.0)
            .await;
        until("the files are intact", async || doctor(member).await.status.success()).await;
    });
}

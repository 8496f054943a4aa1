//! The commands `export` and `import`.

use std::collections::BTreeMap;
use std::fs;

use raft_kv_client::{Client, Delete, Get};
use rustix::process::Signal;
use splitmix64::{SplitMix64, sized, test_seed};
use tempfile::NamedTempFile;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, connect};
use crate::support::command::{assert_prints, client, put, stdout};
use crate::support::running::Running;
use crate::support::store::{self, grant, load, until};

/// Saves the output of a command, and deletes all keys that begin with `key`. Returns the file and
/// the command that imports it.
async fn save_and_delete(cluster: &Cluster, words: &str) -> (NamedTempFile, String) {
    let file = NamedTempFile::new().unwrap();
    fs::write(&file, stdout(client(cluster, words).await)).unwrap();
    stdout(client(cluster, "del --prefix key").await);
    let import = format!("import {}", file.path().display());
    (file, import)
}

#[test]
fn import_of_either_format_overwrites_and_detaches_only_on_request() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let connection = connect(&cluster.members[0]);
        grant(&connection, 7).await;
        load(&connection, 300, 10, 0).await;
        for source in ["export key", "get --prefix key -w json"] {
            put(&cluster, "key/leased old --lease=7").await;
            put(&cluster, "key/changed old").await;
            let before = client(&cluster, "get --prefix key").await.stdout;
            let (_file, words) = save_and_delete(&cluster, source).await;
            put(&cluster, "key/changed new --lease=7").await;
            let import = async |flags| client(&cluster, &format!("{words} {flags}")).await;
            assert_prints(&import("").await, false, &["--yes"]);
            let plan = ["300 keys missing", "1 key with a different", "1 key that had a lease"];
            assert_prints(&import("--dry-run").await, true, &plan);
            assert_prints(&import("-y").await, true, &["Imported 300 keys."]);
            let forced = import("-y --overwrite --detach-leases").await;
            assert_prints(&forced, true, &["300 keys unchanged", "Imported 2 keys."]);
            assert_eq!(client(&cluster, "get --prefix key").await.stdout, before);
            let lease = client(&cluster, "lease timetolive 7 --keys").await;
            assert_prints(&lease, true, &["[key/changed]"]);
        }
    });
}

#[test]
fn import_of_a_file_without_values_empties_no_key() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        put(&cluster, "key old").await;
        let (_file, words) =
            save_and_delete(&cluster, "get --prefix key --keys-only -w json").await;
        put(&cluster, "key new").await;
        let import = client(&cluster, &format!("{words} -y --overwrite")).await;
        assert_prints(&import, false, &["would empty"]);
        assert_prints(&client(&cluster, "get key").await, true, &["new"]);
    });
}

#[test]
fn export_has_one_revision_and_a_failure_keeps_the_old_file() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        load(&connect(&cluster.members[0]), 300, 10, 0).await;
        let revision = put(&cluster, "other 1").await;
        let (file, _) = save_and_delete(&cluster, "export key").await;
        let before = fs::read(&file).unwrap();
        fs::remove_file(&file).unwrap();
        let words = format!("export key --at={revision} -o {}", file.path().display());
        assert_prints(&client(&cluster, &words).await, true, &["Exported 300 keys"]);
        stdout(client(&cluster, &format!("compaction {}", revision + 1)).await);
        assert_prints(&client(&cluster, &words).await, false, &["has been compacted"]);
        assert_eq!(fs::read(&file).unwrap(), before);
    });
}

#[test]
fn import_changes_nothing_if_the_file_is_invalid_or_does_not_fit() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--quota-backend-bytes=4000000"]).await;
        load(&connect(&cluster.members[0]), 600, 4096, 0).await;
        let (file, words) = save_and_delete(&cluster, "export key").await;
        for key in ["other/1", "other/2"] {
            store::put(&connect(&cluster.members[0]), key, 600_000).await.unwrap();
        }
        let revision = put(&cluster, "other 1").await;
        let import = async || client(&cluster, &format!("{words} -y")).await;
        assert_prints(&import().await, false, &["of the quota", "Nothing was changed"]);
        let text = fs::read_to_string(&file).unwrap();
        fs::write(&file, text.replace("\n]", ",\n{\"key\":\"?\"}\n]")).unwrap();
        assert_prints(&import().await, false, &["line 602, column 8", "base64"]);
        file.as_file().set_len((1 << 30) + 1).unwrap();
        assert_prints(&import().await, false, &["larger than 1 GiB"]);
        assert_eq!(put(&cluster, "other 2").await, revision + 1);
    });
}

#[test]
fn import_waits_for_the_space_of_the_history() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--quota-backend-bytes=4000000"]).await;
        load(&connect(&cluster.members[0]), 600, 4096, 0).await;
        let (_file, words) = save_and_delete(&cluster, "export key").await;
        let imported = client(&cluster, &format!("{words} -y")).await;
        assert_prints(&imported, true, &["Imported 600 keys."]);
    });
}

#[test]
fn interrupted_import_is_reported_and_a_second_run_completes_it() {
    block_on(async {
        let count: usize = sized(1000, 3000);
        let source = Cluster::start(Kind::RaftKv, 1, &[]).await;
        load(&connect(&source.members[0]), count, 1, 0).await;
        let (_file, words) = save_and_delete(&source, "export key").await;
        // With one key in each transaction, the command runs long enough to be interrupted.
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--max-txn-ops=1"]).await;
        let connection = connect(&cluster.members[0]);
        let keys = async || connection.range(store::all_keys()).await.unwrap().count;
        let mut import = Running::start(&cluster.endpoints(), &format!("{words} -y"));
        until("a key is imported", async || keys().await > 0).await;
        import.signal(Signal::INT);
        import.prints("Imported").await;
        import.prints(&format!("The import of {count} keys is incomplete")).await;
        assert!(!import.child.wait().unwrap().success());
        stdout(client(&cluster, &format!("{words} -y")).await);
        assert_eq!(keys().await, count as i64);
    });
}

#[test]
fn import_needs_permission_only_for_the_keys_of_the_file() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--bcrypt-cost=4"]).await;
        grant(&connect(&cluster.members[0]), 7).await;
        put(&cluster, "key1 a").await;
        put(&cluster, "key3 b").await;
        let (_file, import) = save_and_delete(&cluster, "export key").await;
        let steps = "user add root:r,user grant-role root root,user add app:a,role add app,\
                     role grant-permission app readwrite key1,user grant-role app app,auth enable";
        for words in steps.split(',') {
            stdout(client(&cluster, words).await);
        }
        let import = format!("{import} -y --user=app:a");
        assert_prints(&client(&cluster, &import).await, false, &["key3", "permission denied"]);
        stdout(client(&cluster, "role grant-permission app readwrite key3 --user=root:r").await);
        assert_prints(&client(&cluster, &import).await, true, &["Imported 2 keys."]);
    });
}

#[test]
fn readable_export_keeps_all_values_and_typed_text_never_becomes_binary() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let values: [(&str, &[u8]); 3] =
            [("key", b"5432"), ("key/bytes", b"\xff\0"), ("key/lines", b"a\n\"b\"")];
        let writer = Client::new(cluster.endpoints()).unwrap();
        for (key, value) in values {
            writer.put(key, value).await.unwrap();
        }
        let (file, import) = save_and_delete(&cluster, "export key --readable").await;
        let text = fs::read_to_string(&file).unwrap();
        assert_prints(
            &client(&cluster, &format!("{import} --yes")).await,
            true,
            &[r#""key" = "5432""#],
        );
        assert_eq!(stdout(client(&cluster, "export key --readable").await), text);

        fs::write(&file, r#"{"kvs":[{"key":"a2V5","value":"6379"}]}"#).unwrap();
        let overwrite = format!("{import} --overwrite --yes");
        assert_prints(&client(&cluster, &overwrite).await, false, &["export --readable"]);
        let beside_binary = r#"[{"key":"a2V5","value":"3600"},{"key":"Yg==","value":"/w=="}]"#;
        fs::write(&file, beside_binary).unwrap();
        let preview = client(&cluster, &format!("{import} --dry-run")).await;
        assert_prints(&preview, true, &["Warning: keys and values are in base64"]);
        assert_prints(&client(&cluster, &overwrite).await, false, &["export --readable"]);
        stdout(client(&cluster, &format!("{overwrite} --binary")).await);
        fs::write(&file, text.replace("5432", "6379")).unwrap();
        stdout(client(&cluster, &overwrite).await);
        assert_eq!(writer.get_text("key").await.unwrap().unwrap(), "6379");
    });
}

#[test]
fn import_of_a_large_key_succeeds_with_the_advised_request_limit() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 1, &["--max-request-bytes=15000"]).await;
        let (file, text) = (cluster.members[0].folder.join("keys.json"), "k".repeat(10_000));
        fs::write(&file, format!("{{{text:?}: {text:?}}}")).unwrap();
        let import = format!("import {} --yes", file.display());
        let refusal = String::from_utf8(client(&cluster, &import).await.stderr).unwrap();
        let (_, advice) = refusal.rsplit_once("--max-request-bytes=").expect(&refusal);
        let limit = String::from_iter(advice.chars().take_while(char::is_ascii_digit));
        cluster.members[0].kill();
        cluster.members[0].set_flag("max-request-bytes", &limit);
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        assert_prints(&client(&cluster, &import).await, true, &["Imported 1 key"]);
    });
}

/// Returns bytes that resemble the file's syntax or typed base64, or random ones.
fn awkward(random: &mut SplitMix64) -> Vec<u8> {
    let words = "key KEY code message error kvs header more count value text base64 lease null true \
                 6379 1e999 \" \\ { [ \0 \r\n \u{feff} \u{2028} \x1b[2J é 𝄞";
    let binary: [&[u8]; 5] = [b"\0\0\xff", b"\xeb\x7e\xfd", b"\xb6\xbb\x9e", b"\xff\xfe", b""];
    let len = random.below(7) as usize;
    match random.below(3) {
        0 => random.pick(&Vec::from_iter(words.split(' '))).as_bytes().to_vec(),
        1 => random.pick(&binary).to_vec(),
        _ => random.bytes(len),
    }
}

#[test]
fn import_accepts_every_export_of_awkward_keys_and_values() {
    block_on(async {
        println!("seed {}", test_seed());
        let random = &mut SplitMix64::new(test_seed());
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let store = Client::new(cluster.endpoints()).unwrap();
        let file = cluster.members[0].folder.join("keys.json");
        let fixed = [&b"\0\0\xff"[..], b""].map(|value| vec![(b"a".to_vec(), value.to_vec())]);
        let drawn = [0, 1, 1, 2, 2, 3, 5, 80]
            .map(|len| (0..len).map(|_| (awkward(random), awkward(random))).collect());
        for (round, pairs) in fixed.into_iter().chain(drawn).enumerate() {
            for source in ["export ''", "export '' --readable", "get '' --prefix -w json"] {
                let mut pairs = BTreeMap::from_iter(pairs.clone());
                pairs.retain(|key, _| !key.is_empty());
                pairs.retain(|key, _| str::from_utf8(key).is_ok() || !source.ends_with("readable"));
                store.delete(Delete::prefix("")).await.unwrap();
                for (key, value) in &pairs {
                    store.put(key.clone(), value.clone()).await.unwrap();
                }
                fs::write(&file, stdout(client(&cluster, source).await)).unwrap();
                store.delete(Delete::prefix("")).await.unwrap();
                for key in pairs.keys().step_by(2) {
                    store.put(key.clone(), "newer text").await.unwrap();
                }
                let flags = if round % 2 == 0 { "" } else { "--prefix '' --atomic" };
                let words = format!("import {} --overwrite --yes {flags}", file.display());
                let output = client(&cluster, &words).await;
                assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
                let kvs = store.get(Get::prefix("")).await.unwrap().kvs;
                let found = kvs.iter().map(|kv| (kv.key.to_vec(), kv.value.to_vec()));
                assert_eq!(BTreeMap::from_iter(found), pairs, "{source}");
            }
        }
    });
}

#[test]
fn export_that_looks_typed_is_refused_only_if_the_store_shows_an_edit() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let store = Client::new(cluster.endpoints()).unwrap();
        store.put("key/binary", &b"\0\0\xff"[..]).await.unwrap();
        store.put("key/port", "5432").await.unwrap();
        let (file, words) = save_and_delete(&cluster, "export key").await;
        let (text, import) =
            (fs::read_to_string(&file).unwrap(), format!("{words} -y --overwrite"));
        fs::write(&file, text.replace("NTQzMg==", "6379")).unwrap();
        assert_prints(
            &client(&cluster, &import).await,
            false,
            &["key/port", "Nothing was changed"],
        );

        fs::write(&file, text).unwrap();
        let revision = put(&cluster, "key/binary text").await;
        stdout(client(&cluster, &format!("compaction {revision}")).await);
        assert_prints(&client(&cluster, &import).await, true, &["Warning", "Imported 2 keys"]);
    });
}

#[test]
fn import_reads_files_as_editors_save_them_and_names_mistakes() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        put(&cluster, "city Zürich").await;
        let file = cluster.members[0].folder.join("keys.json");
        let check =
            format!("import {} --prefix city --prune --dry-run --exit-code", file.display());
        let windows = "\u{feff}{\r\n\t\"city\": \"Zürich\"\r\n}";
        let utf16 = Vec::from_iter(windows.encode_utf16().flat_map(u16::to_le_bytes));
        for (bytes, is_valid, text) in [
            (windows.as_bytes(), true, "1 key unchanged"),
            (&utf16, true, "1 key unchanged"),
            (b" \n", false, "the file is empty"),
            (
                b"{\n  \"city\": \"1\",\n}",
                false,
                "line 3, column 1: invalid JSON: remove the comma",
            ),
            (b"{\n  // note\n  \"city\": \"1\"}", false, "comments are not allowed"),
            (b"# note\n{}", false, "remove comments"),
        ] {
            fs::write(&file, bytes).unwrap();
            assert_prints(&client(&cluster, &check).await, is_valid, &[text]);
        }
    });
}

//! Syncing a prefix with a file: `import --prune`, `--atomic` and `--dry-run`.

use std::fs;
use std::process::Output;

use raft_kv_client::{Client, Get};
use serde_json::{Value, json};

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, connect};
use crate::support::command::{Run as _, assert_prints, client, put, raft_kv, revision, stdout};
use crate::support::store::grant;
use crate::support::terminal::Terminal;

const SYNC: &str = "--prefix app/ --prune --atomic";

/// Saves a file, and returns the command that imports it.
fn command(cluster: &Cluster, file: &Value, flags: &str) -> String {
    let path = cluster.members[0].folder.join("keys.json");
    fs::write(&path, file.to_string()).unwrap();
    format!("import {} {flags}", path.display())
}

async fn import(cluster: &Cluster, file: &Value, flags: &str) -> Output {
    client(cluster, &command(cluster, file, flags)).await
}

async fn sync(cluster: &Cluster, file: &Value) -> Output {
    import(cluster, file, &format!("{SYNC} --yes")).await
}

/// Runs a sync up to its question.
fn preview(cluster: &Cluster, file: &Value, flags: &str) -> Terminal {
    let mut command = raft_kv(&command(cluster, file, &format!("{SYNC} {flags}")));
    let mut terminal = Terminal::run(command.endpoints(&cluster.endpoints()));
    terminal.wait_for("[y/N]");
    terminal
}

#[track_caller]
fn assert_ends(mut terminal: Terminal, code: i32, text: &str) -> String {
    let (status, printed) = terminal.finish();
    assert!(status.code() == Some(code) && printed.contains(text), "{status}: {printed}");
    printed
}

async fn stored(cluster: &Cluster) -> Value {
    stdout(client(cluster, "export app/ --readable").await).parse().unwrap()
}

fn numbered(keys: std::ops::Range<usize>, value: &str) -> Value {
    keys.map(|nth| (format!("app/{nth:05}"), value)).collect()
}

#[test]
fn prune_deletes_keys_that_the_file_lacks_except_leased_ones() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        grant(&connect(&cluster.members[0]), 7).await;
        put(&cluster, "app/lock held --lease=7").await;
        put(&cluster, "apple kept").await;
        for flags in ["--prefix app/ --prune", SYNC] {
            stdout(sync(&cluster, &numbered(0..300, "old")).await);
            let mut file = numbered(200..400, "new");
            let output = import(&cluster, &file, &format!("{flags} --yes")).await;
            let texts = ["1 key with a lease, to be kept", "200 keys and deleted 200 keys"];
            assert_prints(&output, true, &texts);
            file["app/lock"] = json!({"lease": true, "text": "held"});
            assert_eq!(stored(&cluster).await, file);
        }
        assert_prints(&client(&cluster, "get apple").await, true, &["kept"]);
    });
}

#[test]
fn prune_keeps_the_current_value_of_a_key_that_was_exported_with_a_lease() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        grant(&connect(&cluster.members[0]), 7).await;
        put(&cluster, "app/leader former --lease=7").await;
        let mut file = stored(&cluster).await;
        put(&cluster, "app/leader current --lease=7").await;
        stdout(import(&cluster, &file, &format!("{SYNC} --dry-run --exit-code")).await);
        file["app/port"] = "1".into();
        assert_prints(&sync(&cluster, &file).await, true, &["1 key with a lease, to be kept"]);
        file["app/leader"]["text"] = "current".into();
        assert_eq!(stored(&cluster).await, file);
    });
}

#[test]
fn prune_with_a_doubtful_prefix_needs_force_or_a_confirmation() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        for (prefix, kept, deleted, doubt) in [
            ("app/", "app/db/host", "app/banner", r#"the file has no key outside "app/db/""#),
            ("shop:", "shop:config:port", "shop:orders:1", "does not end with /"),
            ("/shop/config", "/shop/config", "/shop/config-old/a", "does not end with /"),
        ] {
            let before = put(&cluster, &format!("{deleted} 1")).await;
            let file = json!({kept: "1"});
            let run = async |flags| {
                import(&cluster, &file, &format!("--prefix {prefix} --prune {flags}")).await
            };
            assert_prints(&run("--yes").await, false, &[deleted, doubt, "add --force"]);
            assert_prints(&run("--dry-run").await, false, &["to be deleted", doubt, "add --force"]);
            stdout(run("--dry-run --force").await);
            assert_eq!(revision(&cluster).await, before);
            assert_prints(&run("--yes --force").await, true, &["deleted 1 key"]);
        }
        let mut terminal = preview(&cluster, &json!({"app/web/port": "1"}), "");
        terminal.type_keys("y\n");
        assert_ends(terminal, 0, "deleted 1 key");
    });
}

#[test]
fn prune_deletes_nothing_if_a_key_exceeds_the_request_limit() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--max-request-bytes=5000"]).await;
        let before = put(&cluster, "app/old 1").await;
        let file = json!({"app/a": "1", "app/new": "x".repeat(5000), "app/z": "1"});
        for flag in ["--dry-run", "--yes"] {
            let output = import(&cluster, &file, &format!("--prefix app/ --prune {flag}")).await;
            assert_prints(&output, false, &[r#""app/new" needs --max-request-bytes="#, "has 5000"]);
        }
        assert_eq!(revision(&cluster).await, before);
    });
}

#[test]
fn prune_refuses_a_wrong_prefix_and_an_incomplete_file() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        put(&cluster, "app/a 1").await;
        let before = put(&cluster, "apple 1").await;
        let (file, partial) =
            (json!({"app/b": "1"}), json!({"kvs": [{"key": "YXBwL2I="}], "more": true}));
        for (file, prefix, text) in [
            (&file, "", "--prefix"),
            (&file, "--prefix ''", "all applications"),
            (&json!({"/app/b": "1"}), "--prefix /", "all applications"),
            (&file, "--prefix app", "does not end with /"),
            (&file, "--prefix shop/", r#"line 1, column 10: the key "app/b" does not begin"#),
            (&json!({}), "--prefix app/ --force", "has no keys"),
            (&json!({"kvs": [{"key": "YXBwL2E="}]}), "--prefix app/ --force", "would empty"),
            (&partial, "--prefix app/", "only the first keys"),
        ] {
            for flag in ["--yes", "--dry-run"] {
                let output = import(&cluster, file, &format!("{prefix} --prune {flag}")).await;
                assert_prints(&output, false, &[text]);
            }
        }
        assert_eq!(revision(&cluster).await, before);
        let mut terminal = preview(&cluster, &json!({}), "");
        terminal.type_keys("y\n");
        assert_ends(terminal, 0, "deleted 1 key");
    });
}

#[test]
fn atomic_import_makes_one_revision_up_to_its_limit_of_keys() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let (before, mut file) = (revision(&cluster).await, numbered(0..10_000, "v"));
        let report = format!("Imported 10000 keys at revision {}.", before + 1);
        assert_prints(&sync(&cluster, &file).await, true, &[&report]);
        assert_prints(&sync(&cluster, &file).await, true, &["Nothing was changed"]);
        file["app/00007"] = "new".into();
        stdout(sync(&cluster, &file).await);
        let newer = Get::prefix("app/").modified_between(before + 2, 0);
        let reader = Client::new(cluster.endpoints()).unwrap();
        assert_eq!(reader.get(newer).await.unwrap().kvs.len(), 1, "unchanged keys are not put");
        file["app/more"] = "v".into();
        assert_prints(&sync(&cluster, &file).await, false, &["10001 keys, and the limit is 10000"]);
        assert_eq!(revision(&cluster).await, before + 2);
    });
}

#[test]
fn atomic_import_fails_after_a_put_and_rewrites_after_a_delete() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        grant(&connect(&cluster.members[0]), 7).await;
        let old = json!({"app/same": "1", "app/changed": "1", "app/pruned": "1"});
        let new = json!({"app/same": "1", "app/changed": "2", "app/new": "2"});
        for key in ["app/created", "app/same", "app/changed", "app/pruned"] {
            stdout(sync(&cluster, &old).await);
            let mut terminal = preview(&cluster, &new, "");
            let before = put(&cluster, &format!("{key} other")).await;
            terminal.type_keys("y\n");
            assert_ends(terminal, 10, "since the preview; run the command again. Nothing was");
            assert_eq!(revision(&cluster).await, before);
        }
        put(&cluster, "app/leased 1 --lease=7").await;
        let mut with_leased = new.clone();
        with_leased["app/leased"] = "1".into();
        let mut terminal = preview(&cluster, &with_leased, "");
        stdout(client(&cluster, "del --prefix app/").await);
        let before = put(&cluster, "elsewhere 1").await;
        terminal.type_keys("y\n");
        assert_ends(terminal, 0, &format!("at revision {}.", before + 1));
        assert_eq!(stored(&cluster).await, new);
    });
}

#[test]
fn atomic_import_resolves_a_lost_response_or_reports_it_as_unknown() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let member = &cluster.members[0];
        let lose_response = |mut terminal: Terminal| {
            member.pause();
            terminal.type_keys("y\n");
            terminal.wait_for("retrying");
            terminal
        };
        let start = |value| preview(&cluster, &json!({"app/a": value}), "--command-timeout=2s");

        let before = revision(&cluster).await;
        let terminal = lose_response(start("alone"));
        member.resume();
        assert_ends(terminal, 0, "");
        assert_eq!(stored(&cluster).await, json!({"app/a": "alone"}));
        assert_eq!(revision(&cluster).await, before + 1);

        for (value, code, text) in [("same", 0, "now has all changes"), ("other", 1, "is unknown")]
        {
            let terminal = start(value);
            put(&cluster, "app/a same").await;
            let terminal = lose_response(terminal);
            member.resume();
            assert!(!assert_ends(terminal, code, text).contains("Nothing was changed"));
        }

        let mut terminal = lose_response(start("interrupted"));
        terminal.type_keys("\x03");
        assert_ends(terminal, 5, "is unknown");
        member.resume();
    });
}

#[test]
fn atomic_import_names_the_limit_that_it_exceeds_and_the_value_that_suffices() {
    block_on(async {
        let flags = ["--max-request-bytes=5000", "--max-txn-ops=8"];
        let mut cluster = Cluster::start(Kind::RaftKv, 1, &flags).await;
        let (before, file) = (revision(&cluster).await, numbered(0..300, "value"));
        for (flag, limit) in [("max-request-bytes", "has 5000"), ("max-txn-ops", "has 8")] {
            let dry_run = import(&cluster, &file, &format!("{SYNC} --dry-run")).await;
            assert_prints(&dry_run, false, &[limit]);
            let refusal = String::from_utf8(sync(&cluster, &file).await.stderr).unwrap();
            let (_, advice) = refusal.split_once(&format!("--{flag}=")).expect(&refusal);
            assert_eq!(revision(&cluster).await, before);
            cluster.members[0].kill();
            cluster.members[0].set_flag(flag, advice.split(',').next().unwrap());
            cluster.members[0].start();
            cluster.wait_until_serving().await;
        }
        assert_prints(&sync(&cluster, &file).await, true, &["Imported 300 keys"]);
    });
}

#[test]
fn atomic_import_beyond_the_store_quota_raises_no_alarm() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--quota-backend-bytes=1000000"]).await;
        let output = sync(&cluster, &numbered(0..5000, "v")).await;
        assert_prints(&output, false, &["of the quota", "Nothing was changed"]);
        assert_eq!(stdout(client(&cluster, "alarm list").await), "");
    });
}

#[test]
fn atomic_import_is_refused_at_once_if_only_its_deletions_would_end_nospace() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--quota-backend-bytes=200000"]).await;
        let connection = crate::support::cluster::connect(&cluster.members[0]);
        for number in 0.. {
            if crate::support::store::put(&connection, &format!("app/junk{number}"), 5000)
                .await
                .is_err()
            {
                break;
            }
        }
        let output = sync(&cluster, &numbered(0..1, "v")).await;
        assert_prints(&output, false, &["NOSPACE is active; omit --atomic", "Nothing was changed"]);
    });
}

#[test]
fn import_counts_the_growth_of_overwritten_values_for_the_quota_of_a_prefix() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        stdout(client(&cluster, "quota set app/ --bytes 1000").await);
        // Each of the ten keys has 9 bytes.
        let run = async |len| {
            import(&cluster, &numbered(0..10, &"v".repeat(len)), "--overwrite --yes").await
        };
        stdout(run(50).await);
        assert_prints(&run(92).await, false, &["would hold 1010 bytes", "Nothing was changed"]);
        stdout(run(91).await);
    });
}

#[test]
fn sync_needs_only_its_prefix_and_counts_deleted_keys_for_the_quota() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--bcrypt-cost=4"]).await;
        let steps = "quota set app/ --keys 3,user add root:r,user grant-role root root,\
                     user add app:a,role add app,user grant-role app app,\
                     role grant-permission app readwrite app/ --prefix,\
                     user add ci:c,role add ci,user grant-role ci ci,\
                     role grant-permission ci read app/ --prefix,auth enable";
        for words in steps.split(',') {
            stdout(client(&cluster, words).await);
        }
        let run = async |keys, flags: &str| import(&cluster, &numbered(keys, "v"), flags).await;
        let atomic = format!("{SYNC} --yes --user=app:a");
        stdout(run(6..9, &atomic).await);
        stdout(run(3..6, "--prefix app/ --prune --yes --user=app:a").await);
        stdout(run(1..4, &atomic).await);
        assert_prints(&run(0..4, &atomic).await, false, &["quota is 3", "Nothing was changed"]);
        let denied = run(0..3, &format!("{SYNC} --yes --user=ci:c")).await;
        assert_prints(&denied, false, &["permission denied", "Nothing was changed"]);
        let check = format!("{SYNC} --dry-run --exit-code --user=ci:c");
        assert_eq!(run(0..3, &check).await.status.code(), Some(10));
        stdout(run(1..4, &check).await);
    });
}

#[test]
fn dry_run_prints_a_harmless_diff_of_every_change_and_reports_drift() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let lines = |last| String::from_iter((1..20).map(|it| format!("line {it}\n"))) + last;
        let (mut old, mut new) = (numbered(0..30, "old"), numbered(0..30, "new"));
        for (key, before, after) in [
            ("app/binary", json!({"base64": "/w=="}), json!({"base64": "/g=="})),
            ("app/lines", lines("live\n").into(), lines("test\n").into()),
            ("app/newline", "a\n".into(), "a".into()),
        ] {
            (old[key], new[key]) = (before, after);
        }
        (old["app/gone"], new["app/\x1b[2J"]) = ("bye".into(), "\x1b]0;title\x07\r".into());
        stdout(sync(&cluster, &old).await);
        let printed = stdout(import(&cluster, &new, &format!("{SYNC} --dry-run")).await);
        for expected in [
            "delete \"app/gone\"\n-bye\n",
            "create \"app/\\x1b[2J\"\n+\\x1b]0;title\\x07\\r\n",
            "change \"app/00029\"\n-old\n+new\n",
            "-(binary, 1 B, SHA-256 a8100ae6aa1940d0...)\n+(binary, 1 B, SHA-256 aa687b58b0e73e2e",
            "@@ line 17 @@\n line 17\n line 18\n line 19\n-live\n+test\n",
            "-a\n+a\n\\ No newline at the end\n",
        ] {
            assert!(printed.contains(expected), "{expected}: {printed}");
        }
        assert!(!printed.contains(|it: char| it.is_control() && it != '\n'), "{printed:?}");
        for (file, flags, code) in [
            (&old, SYNC, 0),
            (&new, SYNC, 10),
            (&json!({"app/gone": "bye"}), "", 0),
            (&json!({"app/gone": "other"}), "", 10),
            (&json!({"app/gone": "bye"}), SYNC, 10),
            (&json!({"app/gone": []}), SYNC, 1),
        ] {
            let output = import(&cluster, file, &format!("{flags} --dry-run --exit-code")).await;
            assert_eq!(output.status.code(), Some(code), "{output:?}");
        }
        assert_eq!(stored(&cluster).await, old);
    });
}

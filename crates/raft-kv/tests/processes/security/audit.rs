//! The audit log, and the lines about users and logins that every log has.

use std::fs;
use std::io::{BufRead as _, BufReader};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::{Value, json};

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, connect};
use crate::support::command::{assert_prints, client};
use crate::support::http1::{Http, base64};
use crate::support::reports::records_until;
use crate::support::store::{Watch, all_keys, load, put, puts, until};
use crate::support::teams::{self, PASSWORD, as_root, login, metric, run_as};

#[test]
fn writes_administration_and_denials_are_recorded_without_secrets() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let (path, rotated) = (folder.path().join("audit"), folder.path().join("audit.1"));
        let cluster =
            teams::start(&[&format!("--audit-log={}", path.display()), "--log-level=error"]).await;
        let member = &cluster.members[0];
        let (team, token) =
            (login(member, "a").await, connect(member).login("a", PASSWORD).await.unwrap());
        put(&team, "k\"}\n{", 1).await.unwrap();
        team.range(all_keys()).await.unwrap();
        as_root(&cluster, "put key secret-value").await;
        let mut http = Http::new(&member.endpoint()).with(&format!("Authorization: {token}"));
        assert_eq!(
            http.post("/v3/kv/put", json!({"key": base64("k"), "value": "secret-?"})).0,
            400
        );
        assert_eq!(http.with("Origin: http://a.test").post("/v3/lease/leases", "{}").0, 403);
        assert_prints(&client(&cluster, "--user=b:secret-guess get key").await, false, &[]);
        let lease = as_root(&cluster, "lease grant 600").await;
        let lease = lease.split(' ').nth(1).unwrap().trim_start_matches('0');
        as_root(&cluster, "user revoke-role b team").await;
        for words in ["get key", "watch key", "lock key", "auth disable"] {
            assert_prints(&run_as(&cluster, "b", words).await, false, &["permission denied"]);
        }
        let records = records_until(&path, "AuthDisable").await;
        let find = |method: &str, user: &str| {
            let is_it = |it: &&Value| {
                it["method"].as_str().unwrap().ends_with(method) && it["user"] == user
            };
            records.iter().find(is_it).cloned().unwrap_or_default()
        };
        let written = find("KV/Put", "a");
        assert_eq!(written["keys"], json!([{"op": "put", "key": "k\"}\n{"}]));
        assert_eq!((&written["revision"], &written["result"]), (&json!(2), &json!("OK")));
        assert!(
            written["address"].as_str().unwrap().starts_with("127.") && written["time"].is_string()
        );
        assert_eq!(find("UserRevokeRole", "root")["role"], "team");
        assert_eq!(find("LeaseGrant", "root")["lease"], lease);
        assert!(find("Range", "a").is_null());
        assert_eq!(find("LeaseLeases", "")["error"], "raft-kv: request from another origin");
        for method in ["Range", "Watch", "Txn", "AuthDisable"] {
            assert_eq!(find(method, "b")["result"], "PermissionDenied", "{method}");
        }
        assert!(records.iter().any(|it| it["name"] == "b" && it["result"] == "InvalidArgument"));
        member.says("action=\"revoke_role\" name=\"b\" role=\"team\" by=\"root\"", 0).await;
        member.says("login failed: wrong name or password name=\"b\"", 0).await;
        let all = fs::read_to_string(&path).unwrap() + &member.log();
        assert!(["secret-", PASSWORD, &token, "$2a$"].iter().all(|it| !all.contains(it)), "{all}");

        fs::rename(&path, &rotated).unwrap();
        kill_process(Pid::from_raw(member.process_id().cast_signed()).unwrap(), Signal::HUP)
            .unwrap();
        until("the file is reopened", async || path.exists()).await;
        put(&team, "after", 1).await.unwrap();
        records_until(&path, "after").await;
        assert!(!fs::read_to_string(&rotated).unwrap().contains("after"));
    });
}

#[test]
fn failed_login_of_an_unknown_user_is_logged_without_the_text_after_a_colon() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit");
        let cluster = teams::start(&[&format!("--audit-log={}", path.display())]).await;
        let member = &cluster.members[0];
        let mut http = Http::new(&member.endpoint());
        as_root(&cluster, "user add team:known --new-user-password=right").await;
        for (name, logged) in
            [("stranger:secret-1:secret-2", "stranger"), ("team:known", "team:known")]
        {
            let login = json!({"name": name, "password": "wrong"});
            assert_eq!(http.post("/v3/auth/authenticate", login).0, 400);
            member.says(&format!("wrong name or password name=\"{logged}\""), 0).await;
            records_until(&path, &format!(r#""name":"{logged}","result":"InvalidArgument""#)).await;
        }
        let all = fs::read_to_string(&path).unwrap() + &member.log();
        assert!(!all.contains("secret-"), "{all}");
    });
}

#[test]
fn records_name_the_keys_that_were_really_changed() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit");
        let cluster =
            Cluster::start(Kind::RaftKv, 1, &[&format!("--audit-log={}", path.display())]).await;
        let mut http = Http::new(&cluster.endpoints()[0]);
        let mut post = |path: &str, request: Value| http.post(&format!("/v3/{path}"), request).1;
        post("lease/grant", json!({"ID": 10, "TTL": 600}));
        let compare = json!({"key": base64("k"), "target": "CREATE", "create_revision": 0});
        let put = json!({"request_put": {"key": base64("k"), "lease": 10}});
        let txn = json!({"compare": [compare], "success": [put]});
        post("kv/txn", txn.clone());
        post("kv/txn", txn);
        post("lock/lock", json!({"name": base64("job"), "lease": 10}));
        post("lease/revoke", json!({"ID": 10}));
        post("lock/unlock", json!({"key": base64("job/a")}));
        post("lease/grant", json!({"ID": 11, "TTL": 3}));
        post("kv/put", json!({"key": base64("brief"), "lease": 11}));

        let records = records_until(&path, "expiry").await;
        let writes = records.iter().filter(|it| it["changes"].is_array());
        let found: Vec<_> =
            writes.map(|it| json!([it["succeeded"], it["changes"], it["revision"]])).collect();
        let put = |key, lease| json!({"op": "put", "key": key, "lease": lease});
        let delete = |key| json!({"op": "delete", "key": key});
        let expected = json!([
            [true, [put("k", "a")], 2],
            [false, [], null],
            [true, [put("job/a", "a")], 3],
            [null, [delete("job/a"), delete("k")], 4],
            [null, [], null],
            [null, [put("brief", "b")], 5],
            [null, [delete("brief")], 6],
        ]);
        assert_eq!(json!(found), expected);
    });
}

#[test]
fn url_with_a_password_is_refused_by_rpcs_and_not_recorded() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit");
        let cluster =
            Cluster::start(Kind::RaftKv, 1, &[&format!("--audit-log={}", path.display())]).await;
        let endpoint = &cluster.endpoints()[0];
        let (url, mut http) = (format!("http://root:secret@{endpoint}"), Http::new(endpoint));
        let mut start = proto::follow::RunRequest::default();
        start.set_operation(proto::follow::Operation::Start);
        start.urls.push(url.clone());
        let client = raft_kv_client::Client::new(endpoint).unwrap();
        let mut all = client.follow_run(start, |_| ()).await.unwrap_err().to_string();
        assert!(all.contains("must not contain a user or a password"), "{all}");
        for method in ["add", "update"] {
            let path = format!("/v3/cluster/member/{method}");
            let response = http.post(&path, json!({"ID": 1, "peerURLs": [url]})).1.to_string();
            assert!(response.contains("URLs are invalid"), "{response}");
            all += &response;
        }
        records_until(&path, "MemberUpdate").await;
        all += &(fs::read_to_string(&path).unwrap() + &cluster.members[0].log());
        assert!(!all.contains("secret"), "{all}");
    });
}

#[test]
fn cancelled_lock_is_recorded_and_cut_changes_are_counted() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit");
        let cluster =
            Cluster::start(Kind::RaftKv, 1, &[&format!("--audit-log={}", path.display())]).await;
        let [mut http, mut waiter] = [(); 2].map(|()| Http::new(&cluster.endpoints()[0]));
        for lease in [10, 11] {
            http.ok("/v3/lease/grant", json!({"ID": lease, "TTL": 600}));
        }
        http.ok("/v3/lock/lock", json!({"name": base64("key"), "lease": 10}));
        waiter.send("POST /v3/lock/lock", json!({"name": base64("key"), "lease": 11}));
        let connection = connect(&cluster.members[0]);
        until("the waiter has a key", async || {
            connection.range(all_keys()).await.unwrap().count == 2
        })
        .await;
        drop(waiter);
        let records = records_until(&path, "release").await;
        let release = records.iter().find(|it| it["method"] == "release").unwrap();
        assert_eq!(release["changes"], json!([{"op": "delete", "key": "key/b"}]));
        assert!(release["more_changes"].is_null());

        load(&connection, 5000, 0, 11).await;
        http.ok("/v3/lease/revoke", json!({"ID": 11}));
        let records = records_until(&path, "LeaseRevoke").await;
        let cut = records.iter().find(|it| it["more_changes"] == true).unwrap();
        assert_eq!(cut["changes"].as_array().unwrap().len(), 4096);
        assert_eq!(cut["change_count"], 5000);
    });
}

#[test]
fn error_of_a_parser_is_not_recorded_because_it_may_quote_a_value() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit");
        let cluster =
            Cluster::start(Kind::RaftKv, 1, &[&format!("--audit-log={}", path.display())]).await;
        let request = json!({"key": base64("k"), "ignore_value": "secret"});
        let (status, error) = Http::new(&cluster.endpoints()[0]).post("/v3/kv/put", request);
        assert!(status == 400 && error.to_string().contains("secret"), "{error}");
        let records = records_until(&path, "InvalidArgument").await;
        assert!(!json!(records).to_string().contains("secret"), "{records:?}");
    });
}

#[test]
fn capped_log_keeps_its_newest_records_within_its_size_across_restarts() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 1, &["--audit-log-size=1MiB"]).await;
        let folder = cluster.members[0].data_dir().join("audit");
        let mut txn = puts(0..1, 0, 0);
        let key = vec![b'k'; 1000].into();
        txn.compare = vec![proto::etcdserverpb::Compare { key, ..Default::default() }; 40];
        for round in ["first", "second"] {
            let connection = connect(&cluster.members[0]);
            for _ in 0..40 {
                connection.txn(txn.clone()).await.unwrap();
            }
            put(&connection, round, 1).await.unwrap();
            assert_eq!(metric(&cluster.members[0], "raftkv_audit_dropped_total"), Some(0.0));
            assert!(cluster.members[0].terminate().success());
            let mut files = Vec::from_iter(folder.read_dir().unwrap().map(|it| it.unwrap().path()));
            files.sort();
            let text: String = files.iter().map(|it| fs::read_to_string(it).unwrap()).collect();
            assert!((768 << 10..=1 << 20).contains(&text.len()), "{} bytes", text.len());
            let records = Vec::from_iter(text.lines().map(|it| it.parse::<Value>().unwrap()));
            assert!(records.is_sorted_by_key(|it| it["revision"].as_i64()));
            assert_eq!(records.last().unwrap()["changes"][0]["key"], round);
            assert_eq!(folder.join("1.jsonl").exists(), round == "second");
            fs::write(folder.join("1.jsonl"), "").unwrap();
            cluster.members[0].start();
            cluster.wait_until_serving().await;
        }
    });
}

#[test]
fn file_of_the_operator_replaces_the_capped_log_and_is_never_cut() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("audit.log");
        fs::write(&path, format!("\"{}\"\n", "x".repeat(2 << 20))).unwrap();
        let flags = [&format!("--audit-log={}", path.display()), "--audit-log-size=1MiB"];
        let cluster = Cluster::start(Kind::RaftKv, 1, &flags).await;
        put(&connect(&cluster.members[0]), "key", 1).await.unwrap();
        assert_eq!(records_until(&path, "KV/Put").await[0].as_str().unwrap().len(), 2 << 20);
        assert!(!cluster.members[0].data_dir().join("audit").exists());
    });
}

#[test]
fn stuck_file_stalls_no_request_and_its_losses_are_counted() {
    block_on(async {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("pipe");
        assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
        let pipe = fs::File::options().read(true).write(true).open(&path).unwrap();
        let flags = [&format!("--audit-log={}", path.display()), "--audit-log-reads"];
        let cluster = Cluster::start(Kind::RaftKv, 1, &flags).await;
        let (member, connection) = (&cluster.members[0], connect(&cluster.members[0]));
        drop(Watch::open(&connection).await.unwrap());
        let mut txn = puts(0..1, 0, 0);
        let key = vec![b'k'; 1000].into();
        txn.compare = vec![proto::etcdserverpb::Compare { key, ..Default::default() }; 128];
        for _ in 0..100 {
            connection.txn(txn.clone()).await.unwrap();
        }
        let dropped = metric(member, "raftkv_audit_dropped_total").unwrap() as u64;
        let (mut written, mut counted, mut has_watch) = (0, 0, false);
        let mut lines = BufReader::new(pipe).lines();
        while written + counted < 100 {
            let record: Value = lines.next().unwrap().unwrap().parse().unwrap();
            written += u64::from(record["method"] == "etcdserverpb.KV/Txn");
            counted += record["dropped"].as_u64().unwrap_or(0);
            has_watch |= record["keys"][0]["op"] == "watch";
        }
        assert!(dropped > 0 && counted == dropped && has_watch, "{counted} of {dropped}");
    });
}

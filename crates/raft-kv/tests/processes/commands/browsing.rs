//! The commands `ls`, `du`, `find` and `history`, and the permissions that their calls need.

use raft_kv_client::keys_api::{HistoryRequest, ListRequest};
use raft_kv_client::{Client, Put, Txn};
use serde_json::json;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind};
use crate::support::command::{assert_prints, client};
use crate::support::http1::{Http, base64};

async fn printed(cluster: &Cluster, words: &str) -> String {
    let output = client(cluster, words).await;
    assert_prints(&output, true, &[]);
    let text = String::from_utf8(output.stdout).unwrap();
    let line = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    text.lines().map(line).collect::<Vec<_>>().join("|")
}

#[test]
fn commands_show_folders_sizes_matches_and_versions() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let store = Client::new(cluster.endpoints()).unwrap();
        for (key, value) in
            [("a/port", "80"), ("a/port", "8080"), ("a/x/\x1b[2J", "Tea\n"), ("b", "")]
        {
            store.put(key, value).await.unwrap();
        }
        store.delete("b").await.unwrap();
        for (words, expected) in [
            ("ls", "2 keys a/"),
            ("ls --at 5", "2 keys a/|0 B b"),
            ("ls a/", "4 B a/port|1 key a/x/"),
            ("ls a/x/", r#"4 B "a/x/\x1b[2J""#),
            (
                "ls a -s o -w json",
                r#"{"name":"YS9wbw==","isFolder":true,"keys":1}|{"name":"YS94LxtbMko=","isFolder":false,"keys":1,"modRevision":4,"valueBytes":4}"#,
            ),
            (
                "du --limit 1",
                "KEYS LIVE HISTORY NAME|2 22 B 8 B a/|0 0 B 2 B (others)|2 22 B 10 B (total)",
            ),
            ("find port", "a/port"),
            ("find -vi tea", r#""a/x/\x1b[2J" "Tea\n""#),
            ("find -vr ^80$ --at 2", "a/port 80"),
            ("find nothing", ""),
        ] {
            assert_eq!(printed(&cluster, words).await, expected, "{words}");
        }
        let history = printed(&cluster, "history b").await;
        let lines: Vec<Vec<&str>> = history.split('|').map(|it| it.split(' ').collect()).collect();
        assert_eq!(
            [lines[0][0], lines[0][2], lines[1][0], lines[1][2]],
            ["6", "DELETE", "5", "PUT"]
        );
        assert!(lines[0][1].contains('T'), "{history}");
        assert_prints(&client(&cluster, "find -r (").await, false, &["unclosed group"]);
        store.compact(6, false).await.unwrap();
        assert_prints(&client(&cluster, "history a/port").await, true, &["8080", "is compacted"]);
        assert_prints(&client(&cluster, "ls --at 5").await, false, &["has been compacted"]);
    });
}

#[test]
fn commands_read_all_pages_and_a_namespace_hides_its_prefix() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let inner = Client::new(cluster.endpoints()).unwrap().namespace("n/");
        for first in (0..1100).step_by(100) {
            let puts = (first..first + 100).map(|n| Put::new(format!("{n:04}"), ""));
            inner.txn(puts.fold(Txn::new(), Txn::then)).await.unwrap();
        }
        for (words, lines) in [("ls n/", 1100), ("find n/", 1100), ("find n/ --limit 1001", 1001)] {
            assert_eq!(printed(&cluster, words).await.split('|').count(), lines, "{words}");
        }
        let request = ListRequest { start: "0007".into(), limit: 1, ..ListRequest::default() };
        let page = inner.list(request).await.unwrap();
        assert_eq!([&page.entries[0].name, &page.next], ["0007", "0008"]);
        let request = HistoryRequest { key: "0007".into(), ..HistoryRequest::default() };
        assert_eq!(
            inner.history(request).await.unwrap().versions[0].kv.clone().unwrap().key,
            "0007"
        );
    });
}

#[test]
fn user_browses_only_the_keys_that_it_may_read() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--bcrypt-cost=4"]).await;
        for words in [
            "user add root:pw",
            "user add app:pw",
            "role add app",
            "role grant-permission app --prefix read app/",
            "user grant-role app app",
            "put secret 1",
            "auth enable",
        ] {
            assert_prints(&client(&cluster, words).await, true, &[]);
        }
        let mut anonymous = Http::new(&cluster.endpoints()[0]);
        let login = anonymous.ok("/v3/auth/authenticate", json!({"name": "app", "password": "pw"}));
        let token = format!("Authorization: {}", login["token"].as_str().unwrap());
        let mut user = Http::new(&cluster.endpoints()[0]).with(&token);
        for call in ["list", "usage", "find", "history"] {
            let path = format!("/v3/raftkv/keys/{call}");
            let of = |key: &str| json!({"prefix": base64(key), "key": base64(key)});
            assert_eq!(anonymous.post(&path, of("app/")).0, 400, "{call}");
            user.ok(&path, of("app/"));
            for key in ["", "app", "secret"] {
                assert_eq!(user.post(&path, of(key)).0, 403, "{call} of {key:?}");
            }
        }
        for call in ["top", "events", "loglevel"] {
            assert_eq!(user.post(&format!("/v3/raftkv/monitor/{call}"), "").0, 403, "{call}");
        }
        assert_eq!(user.ok("/v3/raftkv/monitor/overview", "")["user"], base64("app"));
        assert_eq!(anonymous.post("/v3/raftkv/monitor/overview", "").0, 400);
    });
}

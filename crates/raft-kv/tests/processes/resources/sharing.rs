//! One client cannot take another one's share of a member, or exceed its memory.

use std::cell::Cell;
use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use serde_json::json;
use tokio::sync::mpsc::unbounded_channel;
use tokio::task::JoinSet;
use tonic::Code;

use crate::support::cluster::{Cluster, Kind, connect};
use crate::support::command::{assert_prints, client};
use crate::support::http1::{Http, base64};
use crate::support::kv::Connection;
use crate::support::site::Site;
use crate::support::store::{Watch, all_keys, grant, load, put, renew, until};
use crate::support::teams::{self, as_root, login, metric};
use crate::support::{block_on, raise_open_file_limit, run_alone};

const MIB: usize = 1 << 20;
const TOO_MANY: &str = "etcdserver: too many requests";

#[test]
fn leaked_streams_end_for_another_user_and_keep_no_renewal_from_their_own() {
    run_alone(async {
        let cluster = teams::start(&["--memory-limit=192MiB"]).await;
        let member = &cluster.members[0];
        let (leaking, other) = (login(member, "a").await, login(member, "b").await);
        grant(&other, 1).await;
        let mut leaked = Vec::new();
        while let Ok(stream) = Watch::open(&leaking).await {
            leaked.push(stream);
        }
        assert!(leaked.len() > 2800, "{} of 3,072", leaked.len());
        member.says("budget=\"lasting_calls\"", 0).await;
        let top = as_root(&cluster, "top --interval=100ms").await;
        let row = top.lines().find(|line| line.contains("lasting_calls")).unwrap();
        assert!(row.contains(" a (") && member.log().contains("user=\"a\""), "{top}");
        renew(&leaking).await;
        renew(&other).await;
        let mut streams = Vec::new();
        for _ in 0..600 {
            streams.push(Watch::open(&other).await.unwrap());
        }
        // Revocations repeat until the first one has freed its memory, so they can leave some room.
        let refusal = loop {
            match Watch::open(&leaking).await {
                Ok(stream) => streams.push(stream),
                Err(refusal) => break refusal,
            }
            assert!(streams.len() < 1200, "the leaking user has regained its share");
        };
        assert_eq!(refusal.message(), TOO_MANY);
        put(&other, "key", 1).await.unwrap();
        for stream in streams.iter_mut().chain([&mut leaked[0]]) {
            assert_eq!(stream.next().await.events.len(), 1);
        }
        assert_eq!(leaked.pop().unwrap().end().await.code(), Code::Unavailable);
    });
}

#[test]
fn connection_counts_for_its_user_from_a_successful_login_on() {
    block_on(async {
        let cluster = teams::start(&[]).await;
        let member = &cluster.members[0];
        let (root, connections) = (login(member, "root").await, [(); 8].map(|()| connect(member)));
        for (password, largest) in [("wrong", ""), (teams::PASSWORD, "a")] {
            for connection in &connections {
                assert_eq!(connection.login("a", password).await.is_ok(), largest == "a");
            }
            let holders: proto::sharing::HoldersResponse =
                root.typed("/raftkv.sharing.v1.Sharing/Holders", &()).await.unwrap();
            let budget = holders.budgets.iter().find(|it| it.name == "connections").unwrap();
            assert_eq!(budget.user, largest);
        }
    });
}

#[test]
fn watchers_of_one_connection_make_room_for_those_of_another() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--memory-limit=256MiB"]).await;
        let create = |count: usize| {
            let (connection, (requests, sent)) =
                (connect(&cluster.members[0]), unbounded_channel());
            let create =
                pb::WatchCreateRequest { key: vec![b'k'; 100_000].into(), ..Default::default() };
            let request_union = Some(RequestUnion::CreateRequest(create));
            let request = Bytes::from(pb::WatchRequest { request_union }.encode_to_vec());
            async move {
                requests.send(request.clone()).unwrap();
                let mut stream =
                    connection.stream("/etcdserverpb.Watch/Watch", sent).await.unwrap();
                for created in 0..count {
                    let response = stream.message().await.unwrap().unwrap();
                    if pb::WatchResponse::decode(response).unwrap().cancel_reason == TOO_MANY {
                        return (created, stream, requests);
                    }
                    requests.send(request.clone()).unwrap();
                }
                (count, stream, requests)
            }
        };
        let (created, mut greedy, _requests) = create(200).await;
        assert!((150..167).contains(&created), "{created} of 167");
        assert_eq!(create(40).await.0, 40);
        assert_eq!(greedy.message().await.unwrap_err().code(), Code::Unavailable);
    });
}

#[test]
fn burst_of_large_puts_fails_no_put_of_another_user() {
    run_alone(async {
        let cluster = teams::start(&["--memory-limit=256MiB"]).await;
        let member = &cluster.members[0];
        let (other, is_done, mut burst) =
            (login(member, "b").await, Cell::new(false), JoinSet::new());
        for connection in [login(member, "a").await, login(member, "a").await] {
            for _ in 0..300 {
                // The put is logged, and then fails because its lease does not exist.
                let (connection, value) = (connection.clone(), Bytes::from_static(&[0; 300_000]));
                let put = pb::PutRequest { key: "k".into(), value, lease: 2, ..Default::default() };
                burst.spawn(async move { connection.put(put).await.unwrap_err() });
            }
        }
        let beside = async {
            while !is_done.get() {
                put(&other, "b", 100_000).await.unwrap();
            }
        };
        let burst = async { (burst.join_all().await, is_done.set(true)) };
        let ((errors, ()), ()) = tokio::join!(burst, beside);
        assert!(errors.iter().any(|error| error.message() == TOO_MANY));
    });
}

/// Sends a request of the gateway on a new connection, and reads only the head of its response.
fn unread(cluster: &Cluster, path: &str, request: &serde_json::Value) -> Http {
    let mut http = Http::new(&cluster.members[0].endpoint());
    http.send(&format!("POST /v3/kv/{path}"), request);
    assert_eq!(http.status(), 200);
    http
}

#[test]
fn unread_results_of_writes_and_sorts_take_little_memory_and_block_nobody() {
    run_alone(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--memory-limit=256MiB"]).await;
        let connection = connect(&cluster.members[0]);
        load(&connection, 2000, 5000, 0).await;
        let sorted =
            json!({"key": base64("key"), "range_end": base64("kez"), "sort_order": "DESCEND"});
        let txn =
            json!({"success": [{"request_put": {"key": base64("a")}}, {"request_range": sorted}]});
        let mut clients = Vec::from_iter((0..22).map(|_| unread(&cluster, "txn", &txn)));
        clients.extend((0..10).map(|_| unread(&cluster, "range", &sorted)));
        let sort_order = pb::range_request::SortOrder::Descend.into();
        let kvs =
            connection.range(pb::RangeRequest { sort_order, ..all_keys() }).await.unwrap().kvs;
        assert!(kvs.len() == 2000 && kvs.is_sorted_by(|a, b| a.key > b.key));
        let peak = cluster.members[0].peak_memory() / MIB;
        assert!(peak < 192, "the member grew to {peak} MiB");
        let last: serde_json::Value = clients[21].body().parse().unwrap();
        assert_eq!(last["responses"][1]["response_range"]["kvs"].as_array().unwrap().len(), 2000);
    });
}

#[test]
fn connections_beyond_their_memory_are_refused_with_the_reason() {
    block_on(async {
        raise_open_file_limit();
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--memory-limit=128MiB"]).await;
        let member = &cluster.members[0];
        let mut clients = Vec::new();
        let refusal = loop {
            let mut http = Http::new(&member.endpoint());
            match http.get("/version") {
                (200, _) if clients.len() < 2000 => clients.push(http),
                refusal => break refusal,
            }
        };
        assert_eq!(refusal, (503, "too many connections\n".to_owned()));
        assert!(clients.len() > 700, "{}", clients.len());
        member.says("the memory limit allows no more clients", 0).await;
        clients.clear();
        until("it serves again", async || put(&connect(member), "key", 1).await.is_ok()).await;
    });
}

#[test]
fn head_of_http1_beyond_its_limit_is_refused() {
    block_on(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &[]).await;
        for (bytes, status) in [(30_000, 200), (33_000, 431)] {
            let cookie = format!("Cookie: {}", "x".repeat(bytes));
            let mut http = Http::new(&cluster.members[0].endpoint()).with(&cookie);
            http.send("GET /livez", "");
            assert_eq!(http.status(), status);
        }
    });
}

#[test]
fn leaked_connections_lock_out_no_other_user() {
    run_alone(async {
        raise_open_file_limit();
        let cluster = teams::start(&["--memory-limit=128MiB"]).await;
        let member = &cluster.members[0];
        let token = connect(member).login("a", teams::PASSWORD).await.unwrap();
        let (mut leaked, mut others) = (Vec::new(), Vec::new());
        while let Ok(watch) = Watch::open(&connect(member).with_token(&token)).await {
            leaked.push(watch);
        }
        assert!(leaked.len() > 700, "{}", leaked.len());
        let _without_login = [(); 100].map(|()| Http::new(&member.endpoint()));
        for _ in 0..100 {
            others.push(login(member, "b").await);
            put(others.last().unwrap(), "other", 1).await.unwrap();
        }
        assert_eq!(Http::new(&member.endpoint()).get("/livez").0, 200);
    });
}

#[test]
fn idle_connections_are_closed_before_one_that_renews_a_lease() {
    run_alone(async {
        raise_open_file_limit();
        let cluster = teams::start(&["--memory-limit=64MiB"]).await;
        let (member, holder) = (&cluster.members[0], login(&cluster.members[0], "a").await);
        grant(&holder, 1).await;
        let (requests, queue) = unbounded_channel();
        let renewal = Bytes::from(pb::LeaseKeepAliveRequest { id: 1 }.encode_to_vec());
        requests.send(renewal.clone()).unwrap();
        let mut renewals =
            holder.stream("/etcdserverpb.Lease/LeaseKeepAlive", queue).await.unwrap();
        renewals.message().await.unwrap().unwrap();
        let mut idle = Vec::new();
        for (user, count) in [("a", 450), ("b", 30)] {
            let token = connect(member).login(user, teams::PASSWORD).await.unwrap();
            for _ in 0..count {
                let mut http =
                    Http::new(&member.endpoint()).with(&format!("Authorization: {token}"));
                assert_eq!(http.post("/v3/kv/range", json!({"key": base64("k")})).0, 200);
                idle.push(http);
            }
        }
        member.says("budget=\"connections\"", 0).await;
        requests.send(renewal).unwrap();
        renewals.message().await.unwrap().unwrap();
    });
}

#[test]
fn connections_of_one_certificate_lock_out_no_other_without_users() {
    run_alone(async {
        raise_open_file_limit();
        let mut site = Site::new(Kind::RaftKv, 1);
        site.cluster.members[0].set_flag("memory-limit", "64MiB");
        site.start();
        until("it serves", async || site.client("alice").get("key").await.is_ok()).await;
        let connect = |user| Connection::secured(&site.cluster.endpoints()[0], &site.options(user));
        let mut idle = Vec::new();
        for user in ["alice"; 420].into_iter().chain(["root"; 10]) {
            idle.push(connect(user));
            idle.last().unwrap().range(all_keys()).await.unwrap();
        }
        site.cluster.members[0].says("user=\"alice\"", 0).await;
    });
}

#[test]
fn flood_of_silent_connections_locks_out_no_certificate_and_ends_no_slow_handshake() {
    run_alone(async {
        raise_open_file_limit();
        let mut site = Site::new(Kind::RaftKv, 1);
        site.cluster.members[0].set_flag("memory-limit", "64MiB");
        site.start();
        let endpoint = site.cluster.endpoints().remove(0);
        let first = Connection::secured(&endpoint, &site.options("root"));
        until("it serves", async || first.range(all_keys()).await.is_ok()).await;
        let address = site.cluster.members[0].endpoint();
        let is_closed = |mut socket: &TcpStream| {
            socket.set_nonblocking(true).unwrap();
            !socket.read(&mut [0]).is_err_and(|error| error.kind() == ErrorKind::WouldBlock)
        };
        until("a handshake outlasts later connections", async || {
            let (began, mut slow) = (Instant::now(), TcpStream::connect(&address).unwrap());
            // The first byte of a handshake.
            slow.write_all(&[0x16]).unwrap();
            let silent = [(); 500].map(|()| TcpStream::connect(&address).unwrap());
            Connection::secured(&endpoint, &site.options("alice")).range(all_keys()).await.unwrap();
            until("a later connection is closed", async || is_closed(&silent[0])).await;
            // A handshake is spared for five seconds, so a longer attempt is repeated.
            let is_open = !is_closed(&slow);
            assert!(is_open || began.elapsed() > Duration::from_secs(5));
            is_open
        })
        .await;
    });
}

#[test]
fn unread_watch_stream_delays_no_other_of_its_connection_while_events_are_short() {
    run_alone(async {
        let cluster = Cluster::start(Kind::RaftKv, 1, &["--memory-limit=256MiB"]).await;
        let [writer, own, others @ ..] = [(); 12].map(|()| connect(&cluster.members[0]));
        let mut unread = vec![Watch::open(&own).await.unwrap()];
        for connection in others.iter().flat_map(|connection| [connection; 50]) {
            unread.push(Watch::open(connection).await.unwrap());
        }
        let mut read = Watch::open(&own).await.unwrap();
        for number in 0..60 {
            put(&writer, &format!("key{number}"), 50_000).await.unwrap();
            let next = tokio::time::timeout(std::time::Duration::from_secs(30), read.next());
            assert_eq!(next.await.unwrap().events.len(), 1);
        }
        assert!(
            metric(&cluster.members[0], "raftkv_budget_contended_total{budget=\"events\"}")
                > Some(0.0)
        );
    });
}

#[test]
#[ignore = "needs root, to mount a file system"]
fn limit_and_quota_follow_a_cgroup_that_is_resized() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 1, &[]);
        let cgroup = cluster.folder().join("cgroup");
        std::fs::create_dir_all(cgroup.join("memory")).unwrap();
        let resize = |mib: usize| {
            for file in ["memory.max", "memory/memory.limit_in_bytes"] {
                std::fs::write(cgroup.join("new"), format!("{}\n", mib * MIB)).unwrap();
                std::fs::rename(cgroup.join("new"), cgroup.join(file)).unwrap();
            }
        };
        resize(512);
        let script = format!("mount --bind {} /sys/fs/cgroup && exec \"$@\"", cgroup.display());
        cluster.members[0].wrapper =
            ["unshare", "--mount", "sh", "-c", &script, "sh"].map(String::from).into();
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        let (member, connection) = (&cluster.members[0], connect(&cluster.members[0]));
        // Short values, which stay in memory.
        load(&connection, 40_000, 500, 0).await;
        for (mib, has_space) in [(64, false), (1024, true)] {
            resize(mib);
            let limit = Some((mib * MIB) as f64);
            until("it is read", async || metric(member, "raftkv_memory_limit_bytes") == limit)
                .await;
            until("the quota follows", async || {
                put(&connection, "k", 1).await.is_ok() == has_space
            })
            .await;
        }
        let requests = metric(member, "raftkv_budget_limit_bytes{budget=\"requests\"}");
        assert_eq!(requests, Some((128 * MIB) as f64));
        let writes = metric(member, "raftkv_budget_limit_bytes{budget=\"writes\"}");
        assert_eq!(writes, Some((64 * MIB) as f64));
        assert_prints(&client(&cluster, "endpoint health").await, true, &["is healthy"]);
    });
}

//! The commands `lock`, `elect` and `watch` when their first endpoint is silent or has no leader.

use std::io::Write;

use raft_kv_client::{Client, Get, Lock};
use tokio::net::TcpListener;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind};
use crate::support::network::Network;
use crate::support::running::Running;
use crate::support::store::until;

/// Starts a server that responds to pings but never to a request, and returns its address.
async fn silent_endpoint() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move {
        while let Ok((socket, _)) = listener.accept().await {
            tokio::spawn(async move {
                let Ok(mut connection) = h2::server::handshake(socket).await else { return };
                let mut requests = Vec::new();
                while let Some(Ok(request)) = connection.accept().await {
                    requests.push(request);
                }
            });
        }
    });
    address
}

#[test]
fn commands_skip_a_silent_endpoint() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let endpoints = [silent_endpoint().await, cluster.members[0].endpoint()];
        let table = [
            ("lock a echo ran", "ran"),
            ("elect e me", "me"),
            ("elect -l e", "me"),
            ("watch --prefix e/ --rev=1", "me"),
        ];
        let mut commands = table.map(|(words, text)| (Running::start(&endpoints, words), text));
        for (command, text) in &mut commands {
            command.prints(text).await;
        }
    });
}

#[test]
#[ignore = "needs root, network namespaces and `ip`"]
fn commands_leave_a_member_that_is_cut_off() {
    block_on(async {
        let network = Network::enter(3).expect("this test needs network namespaces");
        let mut cluster = Cluster::at(Kind::under_test(), &network.hosts(), &[]);
        for (n, member) in cluster.members.iter_mut().enumerate() {
            member.wrapper = network.wrapper(n);
            member.start();
        }
        cluster.wait_until_serving().await;
        let follower = (cluster.leader().await + 1) % 3;
        let mut endpoints = cluster.endpoints();
        endpoints.rotate_left(follower);
        let client = Client::new(&endpoints[1..]).unwrap();
        let lock = client.lock(Lock::new("a").ttl(600)).await.unwrap();
        let leader = client.lock(Lock::new("e").value("old").ttl(600)).await.unwrap();
        let mut commands = [
            (Running::start(&endpoints, "lock a echo ran"), "ran"),
            (Running::start(&endpoints, "elect e new"), "new"),
            (Running::start(&endpoints, "elect -l e"), "new"),
            (Running::start(&endpoints, "watch --prefix e/ --rev=1"), "DELETE"),
        ];
        commands[2].0.prints("old").await;
        commands[3].0.prints("old").await;
        let keys = async || client.get(Get::prefix("")).await.unwrap().count;
        until("both are queued", async || keys().await >= 4).await;

        network.isolate(follower).unwrap();
        lock.unlock().await.unwrap();
        leader.unlock().await.unwrap();
        for (command, text) in &mut commands {
            command.prints(text).await;
        }
    });
}

#[test]
fn watch_warns_of_an_outage_and_resumes() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let client = Client::new(cluster.endpoints()).unwrap();
        client.put("z\u{3000}a", "before").await.unwrap();
        let mut watch = Running::start(&cluster.endpoints(), "watch -i");
        writeln!(watch.child.stdin.as_ref().unwrap(), "watch z\u{3000}a --rev=1\r").unwrap();
        watch.prints("before").await;
        writeln!(watch.child.stdin.as_ref().unwrap(), "progress").unwrap();
        watch.prints("progress notify: 2").await;
        cluster.members[0].kill();
        watch.prints("Warning: no endpoint can serve the watch").await;
        cluster.members[0].start();
        cluster.wait_until_serving().await;
        Client::new(cluster.endpoints()).unwrap().put("z\u{3000}a", "after").await.unwrap();
        watch.prints("after").await;
    });
}

//! Founders that find each other through a registry in another cluster.

use raft_kv_client::{Client, Get};

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member, wait_until_member_serves};

const SIZE: &str = "/_etcd/registry/blue/_config/size";
const MEMBERS: &str = "/_etcd/registry/blue/members/";

/// Lays out members that register in `service`.
fn founders(service: &Cluster, count: usize) -> Cluster {
    let endpoints = format!("--discovery-endpoints={}", service.endpoints()[0]);
    let mut cluster = Cluster::new(Kind::RaftKv, count, &[&endpoints, "--discovery-token=blue"]);
    for member in &mut cluster.members {
        member.flags.retain(|flag| !flag.starts_with("--initial-cluster="));
    }
    cluster
}

/// Starts a member with one more flag, and expects it to exit with this text.
async fn expect_refusal(member: &mut Member, flag: &str, text: &str) {
    let before = member.log().len();
    member.flags.push(flag.to_owned());
    member.start();
    assert!(!member.ends().await.success());
    assert!(member.log()[before..].contains(text), "{}", member.log());
    member.flags.pop();
}

#[test]
fn first_registrations_found_a_cluster_that_restarts_without_the_registry() {
    block_on(async {
        let mut service = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let registry = Client::new(service.endpoints()).unwrap();
        registry.put(SIZE, "2").await.unwrap();
        let mut cluster = founders(&service, 3);
        let [first, second, late] = &mut cluster.members[..] else { unreachable!() };
        first.start();
        first.says("1 of 2 members have registered", 0).await;
        assert!(first.terminate().success());
        expect_refusal(second, "--name=m1", "share a name or a peer URL").await;
        first.start();
        second.start();
        wait_until_member_serves(first).await;
        expect_refusal(late, "--name=m3", "the cluster is full with 2 members").await;
        let listed = registry.get(Get::prefix(MEMBERS)).await.unwrap().kvs;
        assert_eq!(listed.len(), 2);
        assert!(listed.iter().any(|it| it.value == format!("m1={}", first.peer_url())));

        service.members[0].kill();
        first.kill();
        first.start();
        wait_until_member_serves(first).await;
        Client::new(first.endpoint()).unwrap().put("key", "value").await.unwrap();
        assert_eq!(Client::new(second.endpoint()).unwrap().get("key").await.unwrap().count, 1);
    });
}

#[test]
fn invalid_flags_and_keys_stop_the_start_with_their_cause() {
    block_on(async {
        let service = Cluster::start(Kind::RaftKv, 1, &[]).await;
        let registry = Client::new(service.endpoints()).unwrap();
        let mut cluster = founders(&service, 1);
        let member = &mut cluster.members[0];
        for (flag, text) in [
            ("--discovery-token=", "both --discovery-token and --discovery-endpoints must be set"),
            ("--initial-cluster=m1=http://127.0.0.1:1", "multiple discovery or bootstrap flags"),
            ("--initial-cluster-state=existing", "use --join"),
            ("--discovery-cert=a.pem", "give both --discovery-cert and --discovery-key"),
            ("--discovery-user=root", "needs --discovery-password"),
            ("--discovery-token=red", "/_etcd/registry/red/_config/size is missing"),
        ] {
            expect_refusal(member, flag, text).await;
        }
        registry.put(SIZE, "1").await.unwrap();
        registry.put(format!("{MEMBERS}1"), "junk").await.unwrap();
        expect_refusal(member, "--name=m1", "members/1 is not name=http://host:port").await;
    });
}

#[test]
fn founder_logs_in_to_a_registry_with_users() {
    block_on(async {
        let service = Cluster::start(Kind::RaftKv, 1, &["--bcrypt-cost=4"]).await;
        let registry = Client::new(service.endpoints()).unwrap();
        registry.put(SIZE, "1").await.unwrap();
        registry.user_add("root", Some("secret")).await.unwrap();
        registry.user_grant_role("root", "root").await.unwrap();
        registry.auth_enable().await.unwrap();
        let mut cluster = founders(&service, 1);
        let member = &mut cluster.members[0];
        expect_refusal(member, "--discovery-user=root:wrong", "authentication failed").await;
        member.flags.push("--discovery-user=root:secret".to_owned());
        member.start();
        wait_until_member_serves(member).await;
        assert!(!member.log().contains("secret"));
    });
}

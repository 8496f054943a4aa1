//! The users `root`, `a` and `b`, of whom the last two may use all keys.

use super::cluster::{Cluster, Kind, Member, connect};
use super::command::{client, stdout};
use super::kv::Connection;
use raft_kv_client::{Client, Permission, PermissionType};

/// The password of all three.
pub const PASSWORD: &str = "correct-horse";

/// Adds the users, and enables authentication.
pub async fn add(cluster: &Cluster) {
    let root = Client::new(cluster.endpoints()).unwrap();
    root.role_add("team").await.unwrap();
    let perm_type = PermissionType::Readwrite.into();
    let all = Permission { perm_type, key: "\0".into(), range_end: "\0".into() };
    root.role_grant_permission("team", all).await.unwrap();
    for (name, role) in [("root", "root"), ("a", "team"), ("b", "team")] {
        root.user_add(name, Some(PASSWORD)).await.unwrap();
        root.user_grant_role(name, role).await.unwrap();
    }
    root.auth_enable().await.unwrap();
}

/// Starts one member with these users.
pub async fn start(flags: &[&str]) -> Cluster {
    let cluster = Cluster::start(Kind::RaftKv, 1, &[&["--bcrypt-cost=4"], flags].concat()).await;
    add(&cluster).await;
    cluster
}

/// Opens a new connection of a user.
pub async fn login(member: &Member, name: &str) -> Connection {
    let connection = connect(member);
    connection.with_token(&connection.login(name, PASSWORD).await.unwrap())
}

/// Runs a command as a user.
pub async fn run_as(cluster: &Cluster, name: &str, words: &str) -> std::process::Output {
    client(cluster, &format!("--user={name}:{PASSWORD} {words}")).await
}

/// Runs a command as root, which must succeed, and returns its output.
pub async fn as_root(cluster: &Cluster, words: &str) -> String {
    stdout(run_as(cluster, "root", words).await)
}

/// Returns the value of a series in a member's metrics.
pub fn metric(member: &Member, series: &str) -> Option<f64> {
    let (_, page) = super::http1::Http::new(&member.endpoint()).get("/metrics");
    page.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

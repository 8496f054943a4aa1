//! A cluster with mutual TLS that follows another, or that another follows.

use std::path::Path;
use std::process::Output;
use std::rc::Rc;

use proto::health::health_check_response::ServingStatus;
use proto::health::{HealthCheckRequest, HealthCheckResponse};
use raft_kv_client::{Client, Get, Options, Permission, PermissionType, Tls, WatchStream};
use serde_json::Value;
use tempfile::TempDir;

use super::cluster::{Cluster, Kind, START_LIMIT};
use super::command::{BINARY, Run as _, assert_prints, client, isolated, stdout};
use super::kv::Connection;
use super::pki::{certificates, require_tls};
use super::store::until;

/// The password of bob. A certificate names alice, and both may use the keys from `key` to `lp`.
pub const PASSWORD: &str = "secret";

/// The flags of a member that relays.
pub const RELAY: &[&str] = &["--follow-relay"];

pub struct Site {
    pub cluster: Cluster,
    certificates: Rc<TempDir>,
}

impl Site {
    /// Lays out a cluster with a new CA; starts no member.
    pub fn new(kind: Kind, size: usize) -> Site {
        Site::with(Rc::new(certificates()), kind, size)
    }

    fn with(certificates: Rc<TempDir>, kind: Kind, size: usize) -> Site {
        let mut cluster = Cluster::new(kind, size, &["--bcrypt-cost=4"]);
        require_tls(&mut cluster, certificates.path());
        Site { cluster, certificates }
    }

    /// Starts a cluster without users.
    pub async fn open(kind: Kind, size: usize, program: Option<&Path>) -> Site {
        let mut site = Site::new(kind, size);
        site.cluster.members.iter_mut().for_each(|it| it.program = program.map(Path::to_owned));
        site.start();
        until("it serves", async || site.client("root").get("key").await.is_ok()).await;
        site
    }

    /// Starts a cluster, and gives it users.
    pub async fn source(kind: Kind, size: usize, program: Option<&Path>) -> Site {
        let site = Site::open(kind, size, program).await;
        site.enable_users().await;
        site
    }

    /// Adds root, alice and bob, and enables authentication.
    pub async fn enable_users(&self) {
        let root = self.client("root");
        until("it supports users", async || root.role_add("team").await.is_ok()).await;
        let perm_type = PermissionType::Readwrite.into();
        let permission = Permission { perm_type, key: "key".into(), range_end: "lp".into() };
        root.role_grant_permission("team", permission).await.unwrap();
        for (name, role) in [("root", "root"), ("alice", "team"), ("bob", "team")] {
            root.user_add(name, Some(PASSWORD)).await.unwrap();
            root.user_grant_role(name, role).await.unwrap();
        }
        root.auth_enable().await.unwrap();
    }

    /// Lays out a cluster that follows this one; starts no member.
    pub fn follower(&self, size: usize, flags: &[&str]) -> Site {
        let mut site = Site::with(Rc::clone(&self.certificates), Kind::RaftKv, size);
        site.point_at(self);
        for member in &mut site.cluster.members {
            member.flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
        }
        site
    }

    /// Starts such a cluster, and waits until it has the copy.
    pub async fn start_follower(&self, size: usize, flags: &[&str]) -> Site {
        let mut site = self.follower(size, flags);
        site.start();
        site.until_state("following").await;
        site
    }

    /// Sets the flags that name the source, for the next start.
    pub fn point_at(&mut self, source: &Site) {
        let urls: Vec<_> =
            source.cluster.endpoints().iter().map(|it| format!("https://{it}")).collect();
        let files = [("cacert", "ca.crt"), ("cert", "client-root.crt"), ("key", "client-root.key")];
        let files = files.map(|(flag, name)| (format!("follow-{flag}"), self.path(name)));
        for member in &mut self.cluster.members {
            member.set_flag("follow", &urls.join(","));
            files.iter().for_each(|(flag, path)| member.set_flag(flag, path));
        }
    }

    /// Starts the members that are not running.
    pub fn start(&mut self) {
        for member in &mut self.cluster.members {
            if !member.is_running() {
                member.start();
            }
        }
    }

    pub fn kill(&mut self) {
        self.cluster.members.iter_mut().for_each(|member| member.kill());
    }

    pub fn path(&self, name: &str) -> String {
        self.certificates.path().join(name).display().to_string()
    }

    /// Returns the options of a client with this user's certificate.
    pub fn options(&self, user: &str) -> Options {
        let file = |extension| self.path(&format!("client-{user}.{extension}"));
        let tls = Tls::new().ca_file(self.path("ca.crt")).identity_files(file("crt"), file("key"));
        Options::default().tls(tls).request_timeout(START_LIMIT)
    }

    pub fn client(&self, user: &str) -> Client {
        Client::with_options(self.cluster.endpoints(), self.options(user)).unwrap()
    }

    /// Returns a client that logs in as bob.
    pub fn bob(&self) -> Client {
        let options = self.options("alice").user("bob", PASSWORD);
        Client::with_options(self.cluster.endpoints(), options).unwrap()
    }

    /// Returns a connection to each member, which repeats no request.
    pub fn connections(&self, user: &str) -> Vec<Connection> {
        let options = self.options(user);
        self.cluster.endpoints().iter().map(|it| Connection::secured(it, &options)).collect()
    }

    /// Returns the flags of a command that root runs.
    pub fn root_flags(&self) -> String {
        let [ca, cert, key] =
            ["ca.crt", "client-root.crt", "client-root.key"].map(|name| self.path(name));
        format!("--cacert={ca} --cert={cert} --key={key}")
    }

    pub async fn run(&self, words: &str) -> Output {
        client(&self.cluster, &format!("{} {words}", self.root_flags())).await
    }

    /// Repeats a command until it succeeds, and returns its output.
    pub async fn succeeds(&self, words: &str) -> String {
        let began = std::time::Instant::now();
        loop {
            let output = self.run(words).await;
            if output.status.success() || began.elapsed() > START_LIMIT {
                return stdout(output);
            }
            tokio::time::sleep(std::time::Duration::from_millis(100)).await;
        }
    }

    /// Returns the output of `follow status`; null if no member responds.
    pub async fn status(&self) -> Value {
        serde_json::from_slice(&self.run("follow status -w json").await.stdout).unwrap_or_default()
    }

    pub async fn until_obstacle(&self, text: &str) {
        let has_it = async || self.status().await["obstacles"].to_string().contains(text);
        until(&format!("an obstacle says {text:?}"), has_it).await;
    }

    /// Returns whether the first member reports readiness.
    pub async fn is_ready(&self) -> bool {
        let request = HealthCheckRequest { service: "readiness".to_owned() };
        let connection = &self.connections("root")[0];
        let response = connection.typed("/grpc.health.v1.Health/Check", &request).await;
        response.is_ok_and(|it: HealthCheckResponse| it.status() == ServingStatus::Serving)
    }

    pub async fn until_state(&self, state: &str) {
        let has_it = async || self.status().await["state"] == state;
        until(&format!("the state is {state}"), has_it).await;
    }

    /// Returns the number of the member that leads.
    pub async fn leader(&self) -> usize {
        let (root, mut leader) = (self.client("root"), None);
        until("a member leads", async || {
            // Unlike the status of etcd's API, this one is never relayed.
            let status = root.member_status().await.unwrap_or_default();
            let name = status.members.iter().find(|it| it.id == status.leader).map(|it| &it.name);
            leader = self.cluster.members.iter().position(|it| Some(&it.name) == name);
            leader.is_some()
        })
        .await;
        leader.unwrap()
    }

    /// Checks that both clusters have the same keys at a revision; 0 for the current one.
    pub async fn assert_same(&self, other: &Site, revision: i64) {
        let all = || Get::from_key("\0").revision(revision);
        let own = self.client("root").get(all()).await.unwrap();
        let theirs = other.client("root").get(all()).await.unwrap();
        assert!(!own.kvs.is_empty() && own.kvs == theirs.kvs);
    }
}

/// Returns the revision of a put.
pub async fn put(client: &Client, key: &str, value: &str) -> i64 {
    client.put(key, value).await.unwrap().header.unwrap().revision
}

/// Checks that a watch delivers each of these revisions, once and in order.
pub async fn assert_delivers(watch: &mut WatchStream, revisions: std::ops::RangeInclusive<i64>) {
    let mut seen = Vec::new();
    while seen.last() < Some(revisions.end()) {
        let changes = tokio::time::timeout(START_LIMIT, watch.changes()).await.unwrap().unwrap();
        seen.extend(changes.events.iter().map(|event| event.revision()));
    }
    assert!(seen.iter().copied().eq(revisions.clone()), "{revisions:?}: {seen:?}");
}

/// The source and its restore run `program`, or else this build.
pub async fn check_raised_revision(program: Option<&Path>) {
    let mut source = Site::source(Kind::RaftKv, 1, program).await;
    let file = source.path("earlier.db");
    source.succeeds("put key-a 1").await;
    source.succeeds(&format!("snapshot save {file}")).await;
    source.succeeds("put key-b only-here").await;
    let mut standby = source.start_follower(1, &[]).await;
    standby.kill();
    source.kill();
    let member = &source.cluster.members[0];
    std::fs::remove_dir_all(member.data_dir()).unwrap();
    let mut restore = isolated(program.unwrap_or(Path::new(BINARY)));
    restore.args(["snapshot", "restore", &file, "--bump-revision=100", "--mark-compacted"]);
    restore.args(member.restore_flags()).succeeds();
    source.start();
    source.succeeds("get key-a").await;
    let root = source.client("root");
    for _ in 0..110 {
        put(&root, "key-c", "1").await;
    }
    standby.start();
    standby.until_obstacle("key-b").await;
    assert_prints(&standby.run("get key-b --consistency=s").await, true, &["only-here"]);
}

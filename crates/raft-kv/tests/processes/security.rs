//! TLS, users and the audit log.

mod audit;
mod auth;
mod certificates;
mod client;
mod commands;
mod hostile_text;
mod identities;
mod peer_port;
mod revocation_lists;
mod root_password;
mod server_names;
mod tls;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use raft_kv_client::{Client, Options, Permission, PermissionType, Tls};
use rustix::process::{Pid, Signal, kill_process};
use tempfile::TempDir;

use crate::support::cluster::{Cluster, Kind, Member, START_LIMIT};
use crate::support::pki::{certificates, require_tls};
use crate::support::store::until;

/// A cluster that requires mutual TLS on its client and peer ports.
struct Secured {
    cluster: Cluster,
    certificates: TempDir,
}

impl Secured {
    /// Prepares the members, but starts none.
    fn new(kind: Kind, size: usize) -> Secured {
        let (mut cluster, certificates) =
            (Cluster::new(kind, size, &["--bcrypt-cost=4"]), certificates());
        require_tls(&mut cluster, certificates.path());
        Secured { cluster, certificates }
    }

    async fn start(kind: Kind, size: usize) -> Secured {
        let mut secured = Secured::new(kind, size);
        secured.start_members().await;
        secured
    }

    async fn start_members(&mut self) {
        self.cluster.members.iter_mut().for_each(|member| member.start());
        for endpoint in self.cluster.endpoints() {
            let options = Options::default().tls(self.tls("root").insecure_skip_verify());
            let client = Client::with_options(endpoint, options).unwrap();
            until("the member serves", async || client.get("k").await.is_ok()).await;
        }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.certificates.path().join(name)
    }

    fn tls(&self, user: &str) -> Tls {
        let file = |extension| self.path(&format!("client-{user}.{extension}"));
        Tls::new().ca_file(self.path("ca.crt")).identity_files(file("crt"), file("key"))
    }

    fn client(&self, options: Options) -> Client {
        Client::with_options(self.cluster.endpoints(), options.request_timeout(START_LIMIT))
            .unwrap()
    }

    /// Returns the options of a client that has only this user's certificate.
    fn options(&self, user: &str) -> Options {
        Options::default().tls(self.tls(user))
    }

    /// Enables authentication, and returns a client of root. The user bob has the password
    /// `secret` and access to the keys from `a` to `m`. The user alice has no access.
    async fn enable_auth(&self) -> Client {
        let root = self.client(self.options("root"));
        root.user_add("alice", None).await.unwrap();
        for name in ["root", "bob"] {
            root.user_add(name, Some("secret")).await.unwrap();
            root.role_add(name).await.unwrap();
            root.user_grant_role(name, name).await.unwrap();
        }
        let perm_type = PermissionType::Readwrite.into();
        let permission = Permission { perm_type, key: "a".into(), range_end: "m".into() };
        root.role_grant_permission("bob", permission).await.unwrap();
        root.auth_enable().await.unwrap();
        root
    }
}

fn openssl(folder: &Path, script: &str) {
    for line in script.lines() {
        let output =
            Command::new("openssl").args(line.split_whitespace()).current_dir(folder).output();
        let output = output.expect("this test needs `openssl` on the PATH");
        assert!(output.status.success(), "{line}: {output:?}");
    }
}

/// Replaces files of a member, sends SIGHUP, and waits until the log has a text so many times.
async fn replace(member: &Member, files: &[(&str, &[u8])], (text, times): (&str, usize)) {
    let before = member.log().len();
    files.iter().for_each(|(name, bytes)| fs::write(member.folder.join(name), bytes).unwrap());
    kill_process(Pid::from_raw(member.process_id().cast_signed()).unwrap(), Signal::HUP).unwrap();
    until(text, async || member.log()[before..].matches(text).count() >= times).await;
}

//! The certificates of members and clients, from `raft-kv cert`.

use std::fs;
use std::path::{Path, PathBuf};

use raft_kv_client::Tls;

use super::commands::Shell;

/// The folder from which all members and clients read their TLS files.
pub struct Certificates {
    folder: PathBuf,
    /// Arguments of `raft-kv cert` that name all members and clients.
    subjects: String,
    /// The folders that `raft-kv cert` has written, each with a CA of its own; the newest is last.
    issued: Vec<PathBuf>,
}

impl Certificates {
    /// Creates a CA, and installs its certificates. Each of `members` is `NAME=HOST,...`.
    pub async fn create(parent: &Path, members: impl Iterator<Item = String>) -> Certificates {
        let members: String = members.map(|member| format!("--member {member} ")).collect();
        let subjects = members + "--client root --client app";
        let mut certificates =
            Certificates { folder: parent.join("tls"), subjects, issued: vec![] };
        fs::create_dir(&certificates.folder).unwrap();
        certificates.issue().await;
        certificates.trust_newest(1);
        certificates.install_newest();
        certificates
    }

    /// Creates another CA with all certificates, but installs none of them.
    pub async fn issue(&mut self) {
        let folder = self.folder.with_extension(self.issued.len().to_string());
        let words = format!("cert --dir {} {}", folder.display(), self.subjects);
        Shell::default().succeeds(&words).await;
        self.issued.push(folder);
    }

    /// Writes the newest `count` CAs into the CA file.
    pub fn trust_newest(&self, count: usize) {
        let read = |folder: &PathBuf| fs::read_to_string(folder.join("ca.crt")).unwrap();
        let bundle: String = self.issued.iter().rev().take(count).map(read).collect();
        fs::write(self.folder.join("ca.crt"), bundle).unwrap();
    }

    /// Replaces the certificates and keys of all members and clients with those of the newest CA.
    pub fn install_newest(&self) {
        for file in fs::read_dir(self.issued.last().unwrap()).unwrap().map(Result::unwrap) {
            if !file.file_name().to_string_lossy().starts_with("ca.") {
                fs::copy(file.path(), self.folder.join(file.file_name())).unwrap();
            }
        }
    }

    /// Returns the flags of mutual TLS that the manual recommends.
    pub fn flags(&self, member: &str) -> Vec<String> {
        let folder = self.folder.display();
        let files = |side| {
            [
                format!("--{side}cert-file={folder}/member-{member}.crt"),
                format!("--{side}key-file={folder}/member-{member}.key"),
                format!("--{side}trusted-ca-file={folder}/ca.crt"),
            ]
        };
        let checks = ["--client-cert-auth", "--peer-cert-allowed-cn=raft-kv-member"];
        [&files("")[..], &files("peer-"), &checks.map(str::to_owned)].concat()
    }

    pub fn tls(&self, user: &str) -> Tls {
        let file = |extension| self.folder.join(format!("client-{user}.{extension}"));
        Tls::new().ca_file(self.folder.join("ca.crt")).identity_files(file("crt"), file("key"))
    }

    /// Returns a shell whose commands present root's certificate.
    pub fn shell(&self) -> Shell {
        let shell = Shell::default().with("ETCDCTL_CACERT", self.folder.join("ca.crt").display());
        as_root(shell, &self.folder)
    }

    /// Makes a shell present the certificate that root had from the previous CA.
    pub fn with_previous_identity(&self, shell: Shell) -> Shell {
        as_root(shell, &self.issued[self.issued.len() - 2])
    }
}

fn as_root(shell: Shell, folder: &Path) -> Shell {
    shell
        .with("ETCDCTL_CERT", folder.join("client-root.crt").display())
        .with("ETCDCTL_KEY", folder.join("client-root.key").display())
}

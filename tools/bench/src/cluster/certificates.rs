//! Certificates for a cluster with mutual TLS. Both systems take the same flags.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use raft_kv_client::{Options, Tls};

use crate::error::{Context, Error, Result};

/// A directory with a CA, one certificate for all members, and one for all clients.
pub struct Certificates(PathBuf);

impl Certificates {
    /// Runs `raft-kv cert` for a new directory below `folder`.
    pub fn create(raft_kv: &Path, folder: &Path) -> Result<Certificates> {
        let folder = folder.join("certificates");
        let mut command = Command::new(raft_kv);
        command.args(["cert", "--member=m", "--client=root", "--dir"]).arg(&folder);
        let output = command.stdin(Stdio::null()).output().context(raft_kv.display())?;
        if !output.status.success() {
            let cause = String::from_utf8_lossy(&output.stderr);
            return Err(Error(format!("`raft-kv cert` failed: {}", cause.trim())));
        }
        Ok(Certificates(folder))
    }

    /// Converts the flags of a plain-text member to mutual TLS on both ports.
    pub fn secure(&self, flags: &[String]) -> Vec<String> {
        let folder = self.0.display();
        let tls = ["", "peer-"].into_iter().flat_map(|side| {
            [
                format!("--{side}cert-file={folder}/member-m.crt"),
                format!("--{side}key-file={folder}/member-m.key"),
                format!("--{side}trusted-ca-file={folder}/ca.crt"),
                format!("--{side}client-cert-auth"),
            ]
        });
        flags.iter().map(|flag| flag.replace("http://", "https://")).chain(tls).collect()
    }

    /// Returns the flags of a `raft-kv` that presents its certificate.
    pub fn client_flags(&self) -> Vec<String> {
        let files = [("cacert", "ca.crt"), ("cert", "client-root.crt"), ("key", "client-root.key")];
        files.map(|(flag, file)| format!("--{flag}={}", self.0.join(file).display())).into()
    }

    /// Returns the options of a client that presents its certificate.
    pub fn options(&self) -> Options {
        let file = |name| self.0.join(name);
        let tls = Tls::new().ca_file(file("ca.crt"));
        Options::default().tls(tls.identity_files(file("client-root.crt"), file("client-root.key")))
    }
}

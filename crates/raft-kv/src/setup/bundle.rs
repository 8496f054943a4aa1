//! The file that holds everything that one member's machine needs.

use std::path::Path;
use std::time::Duration;

use raft_kv_client::{Client, Options, Tls};
use serde_json::{Value, json};
use server::identity::hex_digest;

use super::files;
use super::plan::{Member, Plan, text};
use crate::cert::Pair;

/// The start of the first line. A checksum follows, and the second line is JSON.
const HEADER: &str = "raft-kv bundle 1 ";

/// A member's settings and secrets. The keys of the CA and of root are not among them.
pub struct Bundle {
    pub plan: Plan,
    pub member: Member,
    /// The CA's certificate.
    pub ca: String,
    pub pair: Pair,
    pub backup_key: Option<String>,
}

impl Bundle {
    pub fn read(path: &Path) -> Result<Bundle, String> {
        Bundle::decode(&files::read(path)?).ok_or_else(|| {
            format!(
                "{} is not a bundle of this release, or is corrupt; use an unchanged NAME.bundle \
                 of `raft-kv setup cluster`, which writes missing bundles again",
                path.display()
            )
        })
    }

    pub fn encode(&self) -> String {
        let body = json!({
            "cluster": self.plan.encode(),
            "name": self.member.name,
            "ca": self.ca,
            "certificate": self.pair.certificate,
            "key": self.pair.key,
            "backup_key": self.backup_key,
        })
        .to_string();
        format!("{HEADER}{}\n{body}\n", hex_digest(body.as_bytes()))
    }

    /// Returns the other members.
    pub fn peers(&self) -> Vec<&Member> {
        self.plan.members.iter().filter(|it| it.name != self.member.name).collect()
    }

    fn decode(file: &str) -> Option<Bundle> {
        let (checksum, body) = file.trim().strip_prefix(HEADER)?.split_once('\n')?;
        if checksum != hex_digest(body.as_bytes()) {
            return None;
        }
        let value: Value = body.parse().ok()?;
        let (plan, name) = (Plan::decode(&value["cluster"])?, text(&value["name"])?);
        let member = plan.members.iter().find(|it| it.name == name)?.clone();
        let pair = Pair { certificate: text(&value["certificate"])?, key: text(&value["key"])? };
        let (ca, backup_key) = (text(&value["ca"])?, text(&value["backup_key"]));
        Some(Bundle { plan, member, ca, pair, backup_key })
    }
}

/// Creates a client that presents a certificate. Needs a runtime.
pub fn client(endpoints: &str, ca: &str, pair: &Pair, timeout: Duration) -> Result<Client, String> {
    Client::with_options(endpoints, options(ca, pair).request_timeout(timeout))
        .map_err(|error| format!("cannot create a client for {endpoints}: {error}"))
}

/// Returns the options of a connection that presents a certificate.
pub fn options(ca: &str, pair: &Pair) -> Options {
    let tls = Tls::new().ca_pem(ca).identity_pem(pair.certificate.as_str(), pair.key.as_str());
    Options::default().tls(tls)
}

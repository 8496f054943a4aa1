//! Revocation lists as real tools write them, at a member and at etcd.

use std::fs;
use std::path::Path;
use std::process::Command;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rcgen::{DistinguishedName, DnType};

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind};
use crate::support::command::stdout;
use crate::support::pki::{Ca, fields};
use crate::support::store::until;

const EMAIL: &[u64] = &[1, 2, 840, 113549, 1, 9, 1];
const DOMAIN: &[u64] = &[0, 9, 2342, 19200300, 100, 1, 25];

fn named(attributes: &[(DnType, &str)]) -> Ca {
    let mut fields = fields("", 1);
    fields.distinguished_name = DistinguishedName::new();
    attributes.iter().for_each(|(kind, text)| fields.distinguished_name.push(kind.clone(), *text));
    Ca::of(fields)
}

/// Returns a CA whose name Go shortens and reorders.
fn company() -> Ca {
    named(&[
        (DnType::from_oid(DOMAIN), "example"),
        (DnType::CommonName, "ca"),
        (DnType::OrganizationName, "Example"),
        (DnType::from_oid(EMAIL), "it@example.test"),
    ])
}

/// Returns whether the clients with the serial numbers 7 and 8 are served: those of `ca`, and then those of
/// an intermediate CA in the bundle.
async fn verdicts(kind: Kind, ca: &Ca, others: &str, list: &[u8]) -> Vec<bool> {
    let (mut cluster, intermediate) = (Cluster::new(kind, 1, &[]), ca.intermediate(2));
    let member = &mut cluster.members[0];
    ca.secure(member, 100);
    member.flags.iter_mut().for_each(|flag| *flag = flag.replace("=http://", "=https://"));
    fs::write(member.folder.join("ca.crt"), ca.pem() + &intermediate.pem() + others).unwrap();
    fs::write(member.folder.join("crl"), list).unwrap();
    member.set_flag("client-crl-file", &member.folder.join("crl").to_string_lossy());
    member.start();
    let valid = ca.sign(&fields("valid", 9)).client(member, "valid");
    until("it serves", async || valid.put("k", "v").await.is_ok()).await;
    let mut verdicts = Vec::new();
    for (issuer, serial) in [(ca, 7), (ca, 8), (&intermediate, 7), (&intermediate, 8)] {
        let client = issuer.sign(&fields("client", serial)).client(member, "client");
        verdicts.push(client.put("k", "v").await.is_ok());
    }
    verdicts
}

const SEVEN_IS_REVOKED: [bool; 4] = [false, true, false, true];

#[test]
fn list_applies_unless_it_names_another_trusted_ca() {
    block_on(async {
        let (ca, other) = (company(), named(&[(DnType::CommonName, "other")]));
        let short = named(&[(DnType::OrganizationName, "Example"), (DnType::CommonName, "ca")]);
        for issuer in [&short, &other] {
            let found = verdicts(Kind::RaftKv, &ca, "", issuer.revoke(&[7]).der()).await;
            assert_eq!(found, SEVEN_IS_REVOKED);
        }
        let found = verdicts(Kind::RaftKv, &ca, &other.pem(), other.revoke(&[7]).der()).await;
        assert_eq!(found, [true; 4]);
        let found = verdicts(Kind::RaftKv, &ca, "", short.revoke(&[2]).der()).await;
        assert_eq!(found, [true, true, false, false], "the intermediate is revoked");
    });
}

fn run(folder: &Path, line: &str) -> String {
    stdout(Command::new("sh").args(["-ec", line]).current_dir(folder).output().unwrap())
}

#[test]
#[ignore = "needs cfssl and openssl, and Go to build etcd"]
fn lists_of_cfssl_and_openssl_revoke_as_at_etcd() {
    block_on(async {
        let (ca, folder) = (company(), tempfile::tempdir().unwrap());
        let files = [
            ("ca.crt", &*ca.pem()),
            ("ca.key", &ca.key_pem()),
            ("serials", "7\n"),
            ("index", "R\t491231000000Z\t250101000000Z\t07\tunknown\t/CN=client\n"),
            (
                "ca.cnf",
                "[ca]\ndefault_ca=own\n[own]\ndatabase=index\ndefault_md=sha256\ncrlnumber=number",
            ),
            ("number", "01\n"),
        ];
        files.iter().for_each(|(name, text)| fs::write(folder.path().join(name), text).unwrap());
        let openssl = "openssl ca -config ca.cnf -gencrl -crldays 7 -cert ca.crt -keyfile ca.key | \
                       openssl crl -outform DER | base64 -w0";
        for tool in ["cfssl gencrl serials ca.crt ca.key", openssl] {
            let list = STANDARD.decode(run(folder.path(), tool).trim()).unwrap();
            for kind in [Kind::Etcd, Kind::RaftKv] {
                assert_eq!(
                    verdicts(kind, &ca, "", &list).await,
                    SEVEN_IS_REVOKED,
                    "{kind:?}: {tool}"
                );
            }
        }
    });
}

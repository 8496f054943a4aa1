//! Certificate authorities for tests, and members that use their certificates.

use std::fs;
use std::path::{Path, PathBuf};

use raft_kv_client::{Client, Options, Tls};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationList,
    CertificateRevocationListParams, CertifiedIssuer, DnType, IsCa, KeyIdMethod, KeyPair,
    RevokedCertParams,
};
use tempfile::TempDir;
use time::{Duration, OffsetDateTime};

use super::cluster::{Cluster, Kind, Member, START_LIMIT};
use super::command::{Run as _, raft_kv};

/// A certificate authority. All have the same name, as those that kubeadm creates.
pub struct Ca(CertifiedIssuer<'static, KeyPair>);

/// A certificate and its key, in PEM.
pub struct Leaf {
    pub certificate: String,
    pub key: String,
}

/// Returns the fields of a certificate for 127.0.0.1.
pub fn fields(common_name: &str, serial: u64) -> CertificateParams {
    let mut fields = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
    fields.distinguished_name.push(DnType::CommonName, common_name);
    fields.serial_number = Some(serial.into());
    fields
}

impl Ca {
    pub fn new() -> Ca {
        Ca::of(fields("etcd-ca", 1))
    }

    pub fn of(mut fields: CertificateParams) -> Ca {
        fields.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ca(CertifiedIssuer::self_signed(fields, KeyPair::generate().unwrap()).unwrap())
    }

    /// Returns an intermediate CA that this one has signed.
    pub fn intermediate(&self, serial: u64) -> Ca {
        let mut fields = fields("intermediate", serial);
        fields.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        Ca(CertifiedIssuer::signed_by(fields, KeyPair::generate().unwrap(), &self.0).unwrap())
    }

    /// Returns a certificate with the same name and key that is valid from now on.
    pub fn renewed(&self) -> String {
        let mut fields = fields("etcd-ca", 2);
        fields.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        fields.not_before = OffsetDateTime::now_utc();
        fields.self_signed(self.0.key()).unwrap().pem()
    }

    pub fn pem(&self) -> String {
        self.0.pem()
    }

    pub fn key_pem(&self) -> String {
        self.0.key().serialize_pem()
    }

    pub fn sign(&self, fields: &CertificateParams) -> Leaf {
        let key = KeyPair::generate().unwrap();
        Leaf {
            certificate: fields.signed_by(&key, &self.0).unwrap().pem(),
            key: key.serialize_pem(),
        }
    }

    pub fn revoke(&self, serials: &[u64]) -> CertificateRevocationList {
        let now = OffsetDateTime::now_utc();
        let revoked = |serial: &u64| RevokedCertParams {
            serial_number: (*serial).into(),
            revocation_time: now,
            reason_code: None,
            invalidity_date: None,
        };
        let list = CertificateRevocationListParams {
            this_update: now,
            next_update: now + Duration::DAY,
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: serials.iter().map(revoked).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        list.signed_by(&self.0).unwrap()
    }

    /// Gives a member a certificate and the flags of mutual TLS on its client and peer ports.
    pub fn secure(&self, member: &mut Member, serial: u64) {
        self.sign(&fields(&member.name, serial)).write(&member.folder.join("own"));
        fs::write(member.folder.join("ca.crt"), self.pem()).unwrap();
        let is_own = |flag: &&mut String| !flag.starts_with("--initial-cluster=");
        for flag in member.flags.iter_mut().filter(is_own) {
            *flag = flag.replace("=http://", "=https://");
        }
        let folder = member.folder.display();
        for side in ["", "peer-"] {
            member.flags.extend([
                format!("--{side}cert-file={folder}/own.crt"),
                format!("--{side}key-file={folder}/own.key"),
                format!("--{side}trusted-ca-file={folder}/ca.crt"),
            ]);
        }
    }
}

impl Leaf {
    /// Writes `stem.crt` and `stem.key`, and returns their paths.
    pub fn write(&self, stem: &Path) -> (PathBuf, PathBuf) {
        let paths = (stem.with_extension("crt"), stem.with_extension("key"));
        fs::write(&paths.0, &self.certificate).unwrap();
        fs::write(&paths.1, &self.key).unwrap();
        paths
    }

    /// Returns a client of one member that presents this certificate, which is stored as `name`.
    pub fn client(&self, member: &Member, name: &str) -> Client {
        let (certificate, key) = self.write(&member.folder.join(name));
        let tls = Tls::new().ca_file(member.folder.join("ca.crt")).identity_files(certificate, key);
        let options = Options::default().tls(tls).request_timeout(START_LIMIT);
        Client::with_options(member.endpoint(), options).unwrap()
    }
}

/// Prepares a cluster with mutual TLS. The serial number of member `n`, from 0, is `100 + n`.
pub fn secured(ca: &Ca, size: usize, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::new(Kind::RaftKv, size, flags);
    for (member, serial) in cluster.members.iter_mut().zip(100..) {
        ca.secure(member, serial);
        member.flags.iter_mut().for_each(|flag| *flag = flag.replace("=http://", "=https://"));
    }
    cluster
}

pub async fn start(cluster: &mut Cluster) {
    cluster.members.iter_mut().for_each(Member::start);
    for member in &cluster.members {
        member.says("ready to serve", 0).await;
    }
}

/// Runs `raft-kv cert` in a new directory, for the members m1 to m3 and the users root and alice.
pub fn certificates() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let words = "cert --member m1 --member m2 --member m3 --client root --client alice --dir";
    raft_kv(words).arg(folder.path()).succeeds();
    folder
}

/// Gives the members the flags for mutual TLS with those certificates.
pub fn require_tls(cluster: &mut Cluster, certificates: &Path) {
    let folder = certificates.display();
    for member in &mut cluster.members {
        member.flags.iter_mut().for_each(|flag| *flag = flag.replace("=http://", "=https://"));
        for port in ["", "peer-"] {
            member.flags.extend([
                format!("--{port}cert-file={folder}/member-{}.crt", member.name),
                format!("--{port}key-file={folder}/member-{}.key", member.name),
                format!("--{port}trusted-ca-file={folder}/ca.crt"),
                format!("--{port}client-cert-auth"),
            ]);
        }
    }
}

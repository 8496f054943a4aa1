//! The certificates that members and clients accept, compared with those that etcd accepts.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Arc;

use raft_kv_client::{Client, Options, Tls};
use rustls::client::ResolvesClientCert;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use rustls::sign::CertifiedKey;
use splitmix64::{SplitMix64, sized};

use super::openssl;
use crate::support::block_on;
use crate::support::chain_cases::CASES;
use crate::support::chains::{self, Chain, NAMES, der, pem, sequence};
use crate::support::cluster::{Cluster, Kind, Member, START_LIMIT};
use crate::support::pki::{Ca, Leaf, fields};
use crate::support::store::until;

/// The presented and the trusted certificates of a chain, and the key of its leaf.
type Built = ([Vec<Vec<u8>>; 2], Arc<rcgen::KeyPair>);

/// Presents one chain, if the server names any CA.
#[derive(Debug)]
struct Identity(Arc<CertifiedKey>);

impl ResolvesClientCert for Identity {
    fn resolve(&self, names: &[&[u8]], _: &[rustls::SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        (!names.is_empty()).then(|| Arc::clone(&self.0))
    }

    fn has_certs(&self) -> bool {
        true
    }
}

/// Returns whether a member serves a client with these certificates and this key.
fn is_served(
    (member, ca): (&Member, &Ca),
    (presented, key): (&[Vec<u8>], &rcgen::KeyPair),
    version: &'static rustls::SupportedProtocolVersion,
) -> bool {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let key = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
    let key = provider.key_provider.load_private_key(key).unwrap();
    let identity = CertifiedKey::new(presented.iter().cloned().map(Into::into).collect(), key);
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.pem().as_bytes()).unwrap()).unwrap();
    let config = rustls::ClientConfig::builder_with_provider(provider);
    let config = config.with_protocol_versions(&[version]).unwrap().with_root_certificates(roots);
    let config = Arc::new(config.with_client_cert_resolver(Arc::new(Identity(identity.into()))));
    let client = rustls::ClientConnection::new(config, "127.0.0.1".try_into().unwrap()).unwrap();
    let Ok(socket) = TcpStream::connect(member.endpoint()) else { return false };
    socket.set_read_timeout(Some(START_LIMIT)).unwrap();
    socket.set_nodelay(true).unwrap();
    let (mut stream, mut status) = (rustls::StreamOwned::new(client, socket), [0; 12]);
    let sent = stream.write_all(b"GET /version HTTP/1.1\r\nhost: x\r\n\r\n");
    sent.and_then(|()| stream.read_exact(&mut status)).is_ok() && status == *b"HTTP/1.1 200"
}

/// Starts a member that trusts the CAs of all chains, and returns which of them it accepts. Each is
/// tried with both versions of TLS, and with a wrong key. The first chain must be valid.
async fn verdicts(kind: Kind, chains: &[Built]) -> Vec<bool> {
    let (ca, mut cluster) = (Ca::new(), Cluster::new(kind, 1, &["--client-cert-auth"]));
    let member = &mut cluster.members[0];
    ca.secure(member, 100);
    member.flags.iter_mut().for_each(|flag| *flag = flag.replace("=http://", "=https://"));
    let bundle: String = chains.iter().map(|([_, trusted], _)| pem(trusted)).collect();
    fs::write(member.folder.join("bundle.crt"), bundle + &ca.pem()).unwrap();
    member.set_flag("trusted-ca-file", &member.folder.join("bundle.crt").to_string_lossy());
    member.start();
    let (server, versions) = ((&*member, &ca), [&rustls::version::TLS12, &rustls::version::TLS13]);
    let (valid, key) = (&chains[0].0[0], &chains[0].1);
    until("it serves", async || is_served(server, (valid, key), versions[0])).await;
    let stolen = chains::new_key(&rcgen::PKCS_ECDSA_P256_SHA256);
    assert!(!versions.iter().any(|version| is_served(server, (valid, &stolen), version)));
    let verdict = |([presented, _], key): &Built| {
        let [old, new] = versions.map(|version| is_served(server, (presented, key), version));
        assert_eq!(old, new, "{}", pem(presented));
        new
    };
    chains.iter().map(verdict).collect()
}

/// Builds one chain for each list of cases.
fn build(lists: &[Vec<usize>]) -> Vec<Built> {
    let build = |(number, cases): (usize, &Vec<usize>)| {
        let mut chain = Chain::new(number);
        cases.iter().for_each(|case| CASES[*case].2(&mut chain));
        ((chain.shape)(&chain), chain.leaf.key)
    };
    lists.iter().enumerate().map(build).collect()
}

async fn check_table(kind: Kind) {
    let lists: Vec<_> = (0..CASES.len()).map(|case| vec![case]).collect();
    let verdicts = CASES.iter().zip(verdicts(kind, &build(&lists)).await);
    let wrong: Vec<_> = verdicts.filter(|(case, it)| case.1 != *it).map(|it| it.0.0).collect();
    assert!(wrong.is_empty(), "{kind:?}: {wrong:?}");
}

#[test]
fn client_chains_get_the_verdicts_of_the_table() {
    block_on(check_table(Kind::RaftKv));
}

#[test]
#[ignore = "needs Go, to build etcd"]
fn etcd_agrees_with_the_table_and_with_a_member_on_random_combinations() {
    block_on(async {
        check_table(Kind::Etcd).await;
        let mut random = SplitMix64::new(crate::support::seed("security::certificates"));
        // Mostly valid cases, or nearly all combinations would be refused.
        let mut draw = || loop {
            let case = random.below(CASES.len() as u64) as usize;
            if CASES[case].1 || random.one_in(5) {
                return case;
            }
        };
        let count: usize = sized(120, 600);
        let mut lists = vec![vec![]];
        lists.extend((0..count).map(|number| (0..2 + number % 4).map(|_| draw()).collect()));
        let chains = build(&lists);
        let (ours, theirs) =
            (verdicts(Kind::RaftKv, &chains).await, verdicts(Kind::Etcd, &chains).await);
        let describe =
            |n: usize| (lists[n].iter().map(|it| CASES[*it].0).collect::<Vec<_>>(), theirs[n]);
        let wrong: Vec<_> =
            (0..lists.len()).filter(|n| ours[*n] != theirs[*n]).map(describe).collect();
        assert!(wrong.is_empty(), "cases, and etcd's verdict: {wrong:#?}");
        assert!((count / 4..count * 3 / 4).contains(&ours.iter().filter(|it| **it).count()));
    });
}

#[test]
fn members_and_the_client_use_a_company_ca_and_a_certificate_of_version_1() {
    block_on(async {
        let mut chain = Chain::new(0);
        for wanted in ["permitted URI", "required policy"] {
            CASES.iter().find(|case| case.0 == wanted).unwrap().2(&mut chain);
        }
        let names = [der(0x86, &[b"spiffe://a.test/m"]), der(0x87, &[&[127, 0, 0, 1]])];
        chain.leaf.set(NAMES, sequence(&[&names.concat()]));
        let own =
            Leaf { certificate: pem(&chain.presented()), key: chain.leaf.key.serialize_pem() };
        let mut cluster = crate::support::pki::secured(&Ca::new(), 2, &[]);
        for member in &cluster.members {
            own.write(&member.folder.join("own"));
            let root = pem(&[chain.root.signed_by(&chain.root)]);
            fs::write(member.folder.join("ca.crt"), root).unwrap();
        }
        crate::support::pki::start(&mut cluster).await;
        let user = chains::Unsigned { is_version_1: true, ..chain.leaf.rekeyed() };
        let user = Leaf {
            certificate: pem(&[user.signed_by(&chain.root)]),
            key: user.key.serialize_pem(),
        };
        user.client(&cluster.members[0], "user").put("k", "v").await.unwrap();
    });
}

#[test]
#[ignore = "needs openssl 3"]
fn weak_keys_and_hashes_are_refused_with_their_cause() {
    block_on(async {
        let mut cluster = crate::support::pki::secured(&Ca::new(), 1, &[]);
        let folder = cluster.members[0].folder.clone();
        let sign = "x509 -req -in user.csr -CA rsa.crt -CAkey rsa.key";
        let pss = "-sigopt rsa_padding_mode:pss -sigopt rsa_pss_saltlen";
        openssl(
            &folder,
            &format!(
                "req -x509 -nodes -newkey rsa:2048 -sha1 -subj /CN=rsa -keyout rsa.key -out rsa.crt
                 req -x509 -nodes -newkey rsa:1024 -subj /CN=short -keyout short.key -out short.crt
                 req -nodes -newkey ed25519 -subj /CN=user -keyout user.key -out user.csr
                 {sign} -out plain.crt
                 {sign} {pss}:digest -out pss.crt
                 {sign} {pss}:max -out salted.crt
                 {sign} -sha1 -out sha1.crt
                 x509 -req -in user.csr -CA short.crt -CAkey short.key -out below-short.crt"
            ),
        );
        let bundle =
            ["ca", "rsa", "short"].map(|it| fs::read(folder.join(format!("{it}.crt"))).unwrap());
        fs::write(folder.join("ca.crt"), bundle.concat()).unwrap();
        crate::support::pki::start(&mut cluster).await;
        let member = &cluster.members[0];
        for (name, cause) in [
            ("plain", None),
            ("pss", None),
            ("salted", Some("signed with a weak or unsupported algorithm")),
            ("sha1", Some("signed with a weak or unsupported algorithm")),
            ("below-short", Some("in the CA bundle, the certificate \"CN=short\" has a weak")),
        ] {
            let tls = Tls::new().ca_file(folder.join("ca.crt"));
            let tls =
                tls.identity_files(folder.join(format!("{name}.crt")), folder.join("user.key"));
            let client = Client::with_options(member.endpoint(), Options::default().tls(tls));
            assert_eq!(client.unwrap().put("k", "v").await.is_ok(), cause.is_none(), "{name}");
            member.says(cause.unwrap_or_default(), 0).await;
        }
    });
}

#[test]
fn peers_without_a_ca_file_trust_the_directories_of_ssl_cert_dir() {
    block_on(async {
        let ca = Ca::new();
        let mut cluster = crate::support::pki::secured(&ca, 2, &[]);
        let directory = cluster.folder().join("authorities");
        fs::create_dir(&directory).unwrap();
        fs::write(directory.join("1a2b3c4d.0"), ca.pem()).unwrap();
        fs::write(directory.join("README"), "no certificate").unwrap();
        for member in &mut cluster.members {
            member.remove_flag("peer-trusted-ca-file");
            fs::write(member.folder.join("other.crt"), Ca::of(fields("other", 1)).pem()).unwrap();
            let file = format!("SSL_CERT_FILE={}/other.crt", member.folder.display());
            let directories = format!("SSL_CERT_DIR=/nonexistent:{}", directory.display());
            member.wrapper = vec!["env".to_owned(), file, directories];
        }
        crate::support::pki::start(&mut cluster).await;
        ca.sign(&fields("client", 2)).client(&cluster.members[0], "a").put("k", "v").await.unwrap();
    });
}

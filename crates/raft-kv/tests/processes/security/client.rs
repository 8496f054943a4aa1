//! The client library with TLS and users: handshakes, rotation, and tokens that become invalid.

use std::fs;

use raft_kv_client::{Client, Error, Options, Tls};

use super::{Secured, openssl};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, free_port};
use crate::support::pki::certificates;
use crate::support::store::until;

#[expect(dead_code, reason = "its `main` is not run")]
#[path = "../../../../client/examples/secure.rs"]
mod example;

#[test]
fn failed_handshake_names_check_and_leaves_write_unsent() {
    block_on(async {
        let secured = Secured::start(Kind::under_test(), 1).await;
        let plain = Cluster::start(Kind::under_test(), 1, &[]).await;
        let other = certificates();
        let other = |name| other.path().join(name);
        let stranger =
            secured.tls("root").identity_files(other("client-root.crt"), other("client-root.key"));
        let failure = async |endpoints: Vec<String>, tls, expected: &str| {
            let client = Client::with_options(endpoints, Options::default().tls(tls)).unwrap();
            let error = client.put("k", "v").await.unwrap_err();
            assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
            assert!(error.message().contains(expected), "{error}");
        };
        let at = || secured.cluster.endpoints();
        tokio::join!(
            failure(at(), secured.tls("root").ca_file(other("ca.crt")), "not signed by a trusted"),
            failure(at(), Tls::new().ca_file(secured.path("ca.crt")), "requires a client cert"),
            failure(at(), stranger, "does not trust the CA of the client certificate"),
            failure(plain.endpoints(), secured.tls("root"), "uses TLS on this port"),
        );
    });
}

#[test]
fn socket_file_name_must_match_server_certificate() {
    block_on(async {
        let mut secured = Secured::new(Kind::under_test(), 1);
        let [right, wrong] =
            ["localhost", "other"].map(|name| format!("unixs://{}", secured.path(name).display()));
        let member = &mut secured.cluster.members[0];
        member
            .flags
            .push(format!("--listen-client-urls=https://{},{right},{wrong}", member.endpoint()));
        secured.start_members().await;
        let client = |endpoint| Client::with_options(endpoint, secured.options("root")).unwrap();
        client(right).put("k", "v").await.unwrap();
        let error = client(wrong).put("k", "v").await.unwrap_err();
        assert!(error.message().contains("not valid for name \"other\""), "{error}");
    });
}

#[test]
fn invalid_files_are_rejected_by_name() {
    block_on(async {
        let folder = certificates();
        let path = |name: &str| folder.path().join(name);
        let key = fs::read_to_string(path("client-root.key")).unwrap();
        fs::write(path("cut.key"), &key[..100]).unwrap();
        fs::write(path("cut.crt"), &fs::read(path("client-root.crt")).unwrap()[..100]).unwrap();
        for (ca, certificate, key, expected) in [
            ("none", "client-root.crt", "client-root.key", "none: No such file"),
            ("ca.key", "client-root.crt", "client-root.key", "ca.key has no PEM certificate"),
            ("ca.crt", "cut.crt", "client-root.key", "cut.crt has a truncated"),
            ("ca.crt", "client-root.crt", "cut.key", "cut.key has no complete PEM private key"),
            ("ca.crt", "client-root.crt", "client-alice.key", "client-alice.key does not match"),
        ] {
            let tls = Tls::new().ca_file(path(ca)).identity_files(path(certificate), path(key));
            let error = Client::with_options("db:1", Options::default().tls(tls)).err().unwrap();
            assert!(matches!(error, Error::Options { .. }), "{error:?}");
            assert!(error.message().contains(expected), "{error}");
        }
    });
}

#[test]
fn new_connections_use_rotated_files_or_last_valid_pair() {
    block_on(async {
        let secured = Secured::start(Kind::under_test(), 1).await;
        secured.enable_auth().await;
        // As a Windows editor saves it.
        let install = |user: &str, extension: &str| {
            let text = fs::read_to_string(secured.path(&format!("client-{user}.{extension}")));
            let text = format!("\u{feff}{}", text.unwrap().replace('\n', "\r\n"));
            fs::write(secured.path(&format!("client-app.{extension}")), text).unwrap();
        };
        install("root", "crt");
        install("root", "key");
        let options = secured.options("app");
        let put = async || secured.client(options.clone()).put("k", "v").await;
        let before_rotation = secured.client(options.clone());
        install("alice", "crt");
        put().await.unwrap();
        fs::write(secured.path("client-app.key"), "").unwrap();
        put().await.unwrap();
        install("alice", "key");
        // This client connects only now.
        let denied = before_rotation.put("k", "v").await.unwrap_err();
        assert_eq!(denied.message(), "etcdserver: permission denied");
    });
}

#[test]
fn every_operation_logs_in_again_after_token_is_revoked() {
    block_on(async {
        let secured = Secured::start(Kind::under_test(), 1).await;
        let bob = secured.client(secured.options("alice").user("bob", "secret"));
        bob.put("a", "while authentication is disabled").await.unwrap();
        let root = secured.enable_auth().await;
        let mut first = bob.watch("a").await.unwrap();
        let revoke_token = async || root.user_change_password("bob", "secret").await.unwrap();
        revoke_token().await;
        let revision = bob.put("a", "1").await.unwrap().header.unwrap().revision;
        assert_eq!(first.changes().await.unwrap().revision, revision);
        revoke_token().await;
        let mut watch = bob.watch("b").await.unwrap();
        root.put("b", "1").await.unwrap();
        assert_eq!(watch.changes().await.unwrap().events.len(), 1);
        revoke_token().await;
        let lease = bob.grant_lease(600).await.unwrap().id;
        revoke_token().await;
        assert_eq!(bob.renew_lease(lease).await.unwrap().ttl, 600);
        revoke_token().await;
        let guard = bob.lock("job").await.unwrap();
        revoke_token().await;
        assert!(bob.observe("job").changed().await.unwrap().kv.key.starts_with(b"job/"));
        revoke_token().await;
        guard.unlock().await.unwrap();
        assert_eq!(bob.put("z", "1").await.unwrap_err().message(), "etcdserver: permission denied");
        assert!(bob.watch("z").await.err().unwrap().message().contains("permission denied"));
    });
}

#[test]
fn watch_resumes_at_another_member_with_new_token() {
    block_on(async {
        let mut secured = Secured::start(Kind::under_test(), 3).await;
        let root = secured.enable_auth().await;
        let bob = secured.client(secured.options("alice").user("bob", "secret"));
        let mut watch = bob.watch("a").await.unwrap();
        let watched = bob.status().await.unwrap().header.unwrap().member_id;
        let members = root.member_list(true).await.unwrap().members;
        let name = &members.iter().find(|member| member.id == watched).unwrap().name;
        root.user_change_password("bob", "secret").await.unwrap();
        secured.cluster.members.iter_mut().find(|member| member.name == *name).unwrap().terminate();
        until("a put succeeds", async || root.put("a", "1").await.is_ok()).await;
        assert!(!watch.changes().await.unwrap().events.is_empty());
    });
}

#[test]
fn wrong_password_and_revoked_fixed_token_are_refused() {
    block_on(async {
        let secured = Secured::start(Kind::under_test(), 1).await;
        let root = secured.enable_auth().await;
        let wrong = secured.client(secured.options("root").user("bob", "wrong"));
        let error = wrong.put("a", "1").await.unwrap_err();
        assert!(
            matches!(&error, Error::Refused { message, .. } if message.contains("invalid user ID"))
        );
        let token = secured.client(secured.options("alice").user("bob", "secret")).token().await;
        let fixed = secured.client(secured.options("alice").token(token.unwrap().unwrap()));
        fixed.put("a", "1").await.unwrap();
        root.user_change_password("bob", "other").await.unwrap();
        assert_eq!(fixed.get("a").await.unwrap_err().message(), "etcdserver: invalid auth token");
    });
}

#[test]
fn readme_example_connects_and_logs_in() {
    block_on(async {
        let secured = Secured::start(Kind::under_test(), 1).await;
        secured.enable_auth().await;
        let endpoint = &secured.cluster.endpoints()[0];
        let client = example::connect(endpoint, secured.certificates.path(), "secret").unwrap();
        assert_eq!(client.user_list().await.unwrap().users, ["alice", "bob", "root"]);
    });
}

#[test]
#[ignore = "needs openssl 3"]
fn openssl_keys_chains_and_self_signed_servers_work() {
    block_on(async {
        let mut secured = Secured::new(Kind::under_test(), 1);
        let folder = secured.certificates.path().to_owned();
        openssl(
            &folder,
            "genrsa -traditional -out client-pkcs1.key 2048
             ecparam -name secp384r1 -genkey -out client-sec1.key
             genpkey -algorithm ed25519 -out client-pkcs8.key
             req -x509 -key client-pkcs1.key -subj /CN=sub -CA ca.crt -CAkey ca.key -out sub.crt
             req -x509 -key client-pkcs1.key -subj /CN=db -addext subjectAltName=IP:127.0.0.1 -out db.crt",
        );
        let files = [("cert", "db.crt"), ("key", "client-pkcs1.key")];
        let flags =
            files.map(|(flag, name)| format!("--{flag}-file={}", folder.join(name).display()));
        secured.cluster.members[0].flags.extend(flags);
        secured.start_members().await;
        for format in ["pkcs1", "sec1", "pkcs8"] {
            let line = format!(
                "req -x509 -key client-{format}.key -subj /CN=u -CA sub.crt -CAkey client-pkcs1.key \
                 -addext basicConstraints=CA:false -out leaf.crt"
            );
            openssl(&folder, &line);
            let chain = ["leaf.crt", "sub.crt"].map(|name| fs::read(folder.join(name)).unwrap());
            fs::write(folder.join(format!("client-{format}.crt")), chain.concat()).unwrap();
            let tls = secured.tls(format).ca_file(folder.join("db.crt"));
            secured.client(Options::default().tls(tls)).put("k", format).await.unwrap();
        }
        let untrusted = secured.client(secured.options("root")).get("k").await.unwrap_err();
        assert!(untrusted.message().contains("not signed by a trusted CA"), "{untrusted}");
    });
}

#[test]
fn client_with_tls_adopts_no_plain_url_from_the_member_list() {
    block_on(async {
        let mut secured = Secured::new(Kind::RaftKv, 1);
        let member = &mut secured.cluster.members[0];
        let secure = format!("https://{}", member.endpoint());
        let urls = format!("{secure},http://127.0.0.1:{}", free_port());
        member.set_flag("listen-client-urls", &urls);
        member.set_flag("advertise-client-urls", &urls);
        secured.start_members().await;
        let client = secured.client(secured.options("root"));
        let is_published =
            async || client.member_list(true).await.unwrap().members[0].client_urls.len() == 2;
        until("both URLs are published", is_published).await;
        client.sync_endpoints().await.unwrap();
        assert!(client.set_endpoints("http://127.0.0.1:1").is_err());
        assert_eq!(client.current_endpoints(), [secure]);
    });
}

#[test]
fn pem_text_serves_like_files_and_is_never_printed() {
    block_on(async {
        let secured = Secured::start(Kind::RaftKv, 1).await;
        let read = |name| fs::read(secured.path(name)).unwrap();
        let options = |key| {
            let tls = Tls::new().ca_pem(read("ca.crt"));
            Options::default().tls(tls.identity_pem(read("client-root.crt"), read(key)))
        };
        secured.client(options("client-root.key")).put("k", "v").await.unwrap();
        let printed = format!("{:?}", options("client-root.key"));
        assert!(printed.contains("identity: Some((Text(..), Text(..)))"), "{printed}");
        let wrong = Client::with_options(secured.cluster.endpoints(), options("client-alice.key"));
        let error = wrong.unwrap_err();
        assert!(error.message().starts_with("the key file in memory does not match"), "{error}");
    });
}

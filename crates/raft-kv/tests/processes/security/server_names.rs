//! Handshakes with server names that are not host names.

use std::io::Write;
use std::process::{Command, Stdio};

use super::Secured;
use crate::support::cluster::Kind;

#[tokio::test]
#[ignore = "needs openssl"]
async fn any_server_name_is_served_and_still_needs_a_certificate() {
    let secured = Secured::start(Kind::RaftKv, 1).await;
    let address = secured.cluster.endpoints()[0].replace("https://", "");
    let is_served = |name: &str, options: &str| {
        let mut openssl = Command::new("openssl");
        openssl.args(["s_client", "-quiet", "-connect", &address, "-servername", name]);
        openssl.args(options.split(' ')).current_dir(secured.certificates.path());
        openssl.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut openssl = openssl.spawn().expect("this test needs `openssl` on the PATH");
        // The write fails if the handshake has failed already.
        let _ = openssl.stdin.take().unwrap().write_all(b"GET /version HTTP/1.0\r\n\r\n");
        String::from_utf8_lossy(&openssl.wait_with_output().unwrap().stdout).contains("etcdserver")
    };
    // A member lacks X448, so it asks that client for a second hello.
    for options in ["-tls1_2", "-tls1_3", "-tls1_3 -groups X448:P-256"] {
        for name in ["store", "[::1]", "store:2379", "127.0.0.1:2379", "123456789012"] {
            let identified = format!("{options} -cert client-root.crt -key client-root.key");
            assert!(is_served(name, &identified), "{name} {options}");
            assert!(!is_served(name, options), "{name} {options}");
        }
    }
}

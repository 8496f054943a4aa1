//! Lists the users of a cluster that requires mutual TLS. Reads root's password from `PASSWORD`.
//!
//! ```text
//! cargo run -p raft-kv-client --example secure -- https://127.0.0.1:2379 raft-kv-certs
//! ```

use std::path::Path;

use raft_kv_client::{Client, Error, Options, Tls};

/// Connects with mutual TLS, using the files of `raft-kv cert`, and logs in.
pub fn connect(endpoints: &str, certs: &Path, password: &str) -> Result<Client, Error> {
    let tls = Tls::new()
        .ca_file(certs.join("ca.crt"))
        .identity_files(certs.join("client-root.crt"), certs.join("client-root.key"));
    Client::with_options(endpoints, Options::default().tls(tls).user("root", password))
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let argument = |n| std::env::args().nth(n).expect("usage: secure ENDPOINTS DIRECTORY");
    let password = std::env::var("PASSWORD").unwrap_or_default();
    let client = connect(&argument(1), argument(2).as_ref(), &password)?;
    println!("{:?}", client.user_list().await?.users);
    Ok(())
}

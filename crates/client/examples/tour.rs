//! Reads, writes, and compares and swaps.
//!
//! ```text
//! cargo run -p raft-kv-client --example tour -- 127.0.0.1:2379
//! ```

use raft_kv_client::{Client, Compare, Comparison, Error, Get, Put, Txn, TxnResults};

/// Shows the main read and write operations.
pub async fn tour(client: &Client) -> Result<(), Error> {
    let user = String::from("user/7");
    client.put(&user, b"bytes").await?;
    client.put("visits", 42).await?;

    // Ranges, sorting, history.
    let response = client.get(Get::prefix("user/").limit(10)).await?;
    println!("{} users", response.count);
    let revision = response.kvs[0].mod_revision;
    client.get(Get::key(&user).revision(revision)).await?;

    // Compare and swap.
    let unchanged = Compare::mod_revision(&user, Comparison::Equal, revision);
    let txn = Txn::new().when(unchanged).then(Put::new(&user, "new")).or_else(Get::key(&user));
    let response = client.txn(txn).await?;
    println!("swapped: {}, else found: {:?}", response.succeeded, response.get_result(0));

    // A put with options, and a delete.
    let replaced = client.put_with(Put::new(&user, "newer").prev_kv()).await?.prev_kv;
    println!("replaced {replaced:?}");
    client.delete("visits").await?;

    // A key that is deleted about ten seconds after this process exits.
    let lease = client.keep_lease(10).await?;
    client.put_with(Put::new("online/7", "yes").lease(lease.id())).await?;
    lease.revoke().await?;

    // A namespace for one tenant. Other clients see this key as `tenant/1/user/7`.
    let tenant = client.namespace("tenant/1/");
    tenant.put(&user, "ours").await?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let endpoints: Vec<String> = std::env::args().skip(1).collect();
    tour(&Client::new(endpoints)?).await
}

//! Reads, writes, and compares and swaps.
//!
//! ```text
//! cargo run -p raft-kv-client --example tour -- 127.0.0.1:2379
//! ```

use raft_kv_client::{Client, Compare, Comparison, Error, Get, Put, Txn};

/// Shows what there is to read and write with.
pub async fn tour(client: &Client) -> Result<(), Error> {
    let user = String::from("user/7");
    client.put(&user, b"bytes").await?;
    client.put("visits", 42).await?;

    // Ranges, sorting, history.
    let answer = client.get(Get::prefix("user/").limit(10)).await?;
    println!("{} users", answer.count);
    let revision = answer.kvs[0].mod_revision;
    client.get(Get::key(&user).revision(revision)).await?;

    // Compare and swap.
    let unchanged = Compare::mod_revision(&user, Comparison::Equal, revision);
    let txn = Txn::new().when(unchanged).then(Put::new(&user, "new")).or_else(Get::key(&user));
    println!("swapped: {}", client.txn(txn).await?.succeeded);

    // A put with more to say, and a deletion.
    let replaced = client.put_with(Put::new(&user, "newer").prev_kv()).await?.prev_kv;
    println!("replaced {replaced:?}");
    client.delete("visits").await?;

    // A key that goes when this process does, ten seconds later at most.
    let lease = client.keep_lease(10).await?;
    client.put_with(Put::new("online/7", "yes").lease(lease.id())).await?;
    lease.revoke().await?;

    // A part of the store for one tenant: this is `tenant/1/user/7` for others.
    let tenant = client.namespace("tenant/1/");
    tenant.put(&user, "ours").await?;
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let endpoints: Vec<String> = std::env::args().skip(1).collect();
    tour(&Client::new(endpoints)?).await
}

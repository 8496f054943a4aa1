//! Counts runs of a job that only one process at a time may do. Start several, and kill the one that works.
//!
//! ```text
//! cargo run -p raft-kv-client --example leader -- 127.0.0.1:2379
//! ```

use std::time::Duration;

use raft_kv_client::{Client, Error, Lock, LockGuard, Put, Txn};

/// Works while this process is the leader. Other processes wait, and take over if it fails.
pub async fn lead(client: &Client, name: &str) -> Result<(), Error> {
    let leadership = client.lock(Lock::new("scheduler").value(name)).await?;
    tokio::select! {
        result = work(client, &leadership) => result?,
        () = leadership.lost() => return Err(Error::LockLost),
    }
    leadership.unlock().await
}

async fn work(client: &Client, leadership: &LockGuard) -> Result<(), Error> {
    for run in 1..=3 {
        // Even if this request is delayed, it applies only while the lock is still held.
        let note = Txn::new().when(leadership.held()).then(Put::new("scheduler-runs", run));
        if !client.txn(note).await?.succeeded {
            return Err(Error::LockLost);
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let endpoints: Vec<String> = std::env::args().skip(1).collect();
    let client = Client::new(endpoints)?;
    let name = format!("process {}", std::process::id());
    loop {
        lead(&client, &name).await?;
        println!("{name} did its work");
    }
}

//! Keeps a copy of a part of the store, and prints it whenever it changes.
//!
//! ```text
//! cargo run -p raft-kv-client --example mirror -- 127.0.0.1:2379
//! ```

use std::collections::BTreeMap;

use raft_kv_client::{Bytes, Client, Error, Event, Get, Watch};
use tokio::sync::watch::Sender;

type Config = BTreeMap<Bytes, Bytes>;

/// Keeps a copy of all keys below `config/`, across failovers and compactions.
pub async fn mirror(client: &Client, copy: &Sender<Config>) -> Result<(), Error> {
    loop {
        let state = client.get(Get::prefix("config/")).await?;
        let mut watch = client.watch(Watch::prefix("config/").after(&state)).await?;
        copy.send_replace(state.kvs.into_iter().map(|kv| (kv.key, kv.value)).collect());
        loop {
            let changes = match watch.changes().await {
                Ok(changes) => changes,
                // The watch fell behind a compaction, so read the state again.
                Err(Error::Compacted { .. }) => break,
                Err(error) => return Err(error),
            };
            copy.send_modify(|config| {
                for event in changes.events {
                    match event {
                        Event::Put { kv, .. } => config.insert(kv.key, kv.value),
                        Event::Delete { key, .. } => config.remove(&key),
                    };
                }
            });
        }
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let endpoints: Vec<String> = std::env::args().skip(1).collect();
    let client = Client::new(endpoints)?;
    let copy = Sender::new(Config::new());
    let mut changes = copy.subscribe();
    let print = async {
        while changes.changed().await.is_ok() {
            println!("{:?}", *changes.borrow_and_update());
        }
    };
    tokio::select! {
        failed = mirror(&client, &copy) => failed,
        () = print => Ok(()),
    }
}

use std::collections::BTreeMap;

use raft_kv_client::{
    Bytes, Client, Compare, Comparison, Error, Event, Get, Lease, Lock, LockGuard, Put, Txn, Watch,
    WatchStream,
};

/// Writes a key if it was last changed at `revision`, and returns whether it did.
pub async fn swap(client: &Client, key: &str, revision: i64, value: &str) -> Result<bool, Error> {
    let unchanged = Compare::mod_revision(key, Comparison::Equal, revision);
    let response = client.txn(Txn::new().when(unchanged).then(Put::new(key, value))).await?;
    Ok(response.succeeded)
}

/// Returns a number that no other call returns, beginning with 1.
pub async fn next_number(client: &Client, key: &str) -> Result<u64, Box<dyn std::error::Error>> {
    loop {
        let (number, revision): (u64, i64) = match client.get(key).await?.kvs.pop() {
            Some(kv) => (str::from_utf8(&kv.value)?.parse()?, kv.mod_revision),
            None => (0, 0),
        };
        if swap(client, key, revision, &(number + 1).to_string()).await? {
            return Ok(number + 1);
        }
    }
}

/// Runs a job, and stops it if the lock is lost. The job gets a token that rises with each holder.
pub async fn exclusively(client: &Client, job: impl AsyncFnOnce(i64)) -> Result<(), Error> {
    let guard = client.lock("locks/report").await?;
    tokio::select! {
        () = job(guard.fencing_token()) => {}
        () = guard.lost() => return Err(Error::LockLost),
    }
    // The job is done, so the caller must not retry. If this fails, the lock expires.
    let _ = guard.unlock().await;
    Ok(())
}

/// Waits until this process leads.
pub async fn campaign(client: &Client, address: &str) -> Result<LockGuard, Error> {
    client.lock(Lock::new("scheduler").value(address)).await
}

/// Returns the address of the leader, if there is one.
pub async fn leader(client: &Client) -> Result<Option<Bytes>, Error> {
    Ok(client.lock_owner("scheduler").await?.map(|kv| kv.value))
}

/// Writes a key, unless this process has lost the leadership.
pub async fn put_as_leader(client: &Client, guard: &LockGuard, put: Put) -> Result<(), Error> {
    let response = client.txn(Txn::new().when(guard.held()).then(put)).await?;
    if response.succeeded { Ok(()) } else { Err(Error::LockLost) }
}

/// Registers an instance until the lease is revoked, or up to ten seconds after it is dropped.
pub async fn register(client: &Client, name: &str, address: &str) -> Result<Lease, Error> {
    let lease = client.keep_lease(10).await?;
    client.put_with(Put::new(format!("services/web/{name}"), address).lease(lease.id())).await?;
    Ok(lease)
}

/// Returns the size of all values below a prefix, in bytes.
pub async fn total_bytes(client: &Client, prefix: &str) -> Result<usize, Error> {
    let (mut pages, mut bytes) = (client.pages(Get::prefix(prefix)), 0);
    while let Some(kv) = pages.next().await? {
        bytes += kv.value.len();
    }
    Ok(bytes)
}

/// A copy of the keys below a prefix.
pub struct Cache {
    pub values: BTreeMap<Bytes, Bytes>,
    watch: WatchStream,
}

impl Cache {
    /// Lists the keys, and begins to watch them.
    pub async fn load(client: &Client, prefix: &str) -> Result<Cache, Error> {
        let (mut pages, mut values) = (client.pages(Get::prefix(prefix)), BTreeMap::new());
        while let Some(kv) = pages.next().await? {
            values.insert(kv.key, kv.value);
        }
        let changes = Watch::prefix(prefix).start_revision(pages.revision() + 1);
        Ok(Cache { values, watch: client.watch(changes).await? })
    }

    /// Waits for the next changes, and applies them.
    pub async fn update(&mut self) -> Result<(), Error> {
        for event in self.watch.changes().await?.events {
            match event {
                Event::Put { kv, .. } => self.values.insert(kv.key, kv.value),
                Event::Delete { key, .. } => self.values.remove(&key),
            };
        }
        Ok(())
    }
}

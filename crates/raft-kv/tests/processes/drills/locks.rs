//! Clients that contend for one lock, and check that it never has two holders.

use std::cell::Cell;
use std::time::Duration;

use raft_kv_client::api::response_op::Response;
use raft_kv_client::{Client, Lock, LockGuard, Put, Txn};
use tokio::time::sleep;

const LOCK: &str = "load/lock";
/// The key that the lock protects. Each holder writes its fencing token there.
const RESOURCE: &str = "load/resource";
const TTL_SECONDS: i64 = 5;
const HOLD_TIME: Duration = Duration::from_millis(700);
/// Time for a holder's tasks to notice that its lease has run out.
const NOTICE_TIME: Duration = Duration::from_millis(100);

#[derive(Default)]
pub struct Holders {
    /// The fencing token of the client that believes that it holds the lock.
    current: Cell<Option<i64>>,
    /// Number of holders that wrote the resource.
    pub turns: Cell<u64>,
}

/// Acquires the lock, uses it, and releases it. A fault may end the turn at any point.
pub async fn take_turn(holders: &Holders, client: &Client) {
    let Ok(guard) = client.lock(Lock::new(LOCK).ttl(TTL_SECONDS)).await else { return };
    let token = guard.fencing_token();
    let hold = async {
        sleep(NOTICE_TIME).await;
        let other = holders.current.replace(Some(token));
        assert!(other.is_none(), "the lock has two holders, with the tokens {other:?} and {token}");
        if use_resource(client, &guard).await.is_some() {
            holders.turns.set(holders.turns.get() + 1);
        }
    };
    tokio::select! {
        biased;
        () = guard.lost() => {}
        () = hold => {}
    }
    holders.current.set(holders.current.get().filter(|current| *current != token));
    let _ = guard.unlock().await;
}

/// Reads the resource, and writes it later. No other write may come between the two.
async fn use_resource(client: &Client, guard: &LockGuard) -> Option<()> {
    let token = guard.fencing_token();
    let read = client.get(RESOURCE).await.ok()?.kvs.pop();
    sleep(HOLD_TIME).await;
    let put = Put::new(RESOURCE, token.to_string()).prev_kv();
    let mut response = client.txn(Txn::new().when(guard.held()).then(put)).await.ok()?;
    let Response::ResponsePut(put) = response.responses.pop()?.response? else { return None };
    assert_eq!(put.prev_kv, read, "another holder wrote while the token {token} held the lock");
    let previous: i64 = str::from_utf8(&read?.value).unwrap().parse().unwrap();
    assert!(previous < token, "the fencing token fell from {previous} to {token}");
    Some(())
}

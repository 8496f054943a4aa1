//! Clients that write in the background of a test.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use proto::etcdserverpb as pb;
use raft_kv_client::{Client, Options};
use splitmix64::{SplitMix64, sized};
use tokio::task::JoinSet;

use super::cluster::{Cluster, Member, START_LIMIT};
use super::kv::Connection;
use super::store::{puts, until};

/// Clients that put continuously, on a thread of their own. Each prefers another member.
pub struct Writers {
    puts: Arc<AtomicUsize>,
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Vec<String>>,
}

impl Writers {
    pub fn start(endpoints: Vec<String>) -> Writers {
        Writers::with_pause(endpoints, None)
    }

    /// Starts clients that each wait for `pause` after every put.
    pub fn with_pause(endpoints: Vec<String>, pause: Option<Duration>) -> Writers {
        let (puts, is_over) = (Arc::<AtomicUsize>::default(), Arc::<AtomicBool>::default());
        let (counted, told) = (Arc::clone(&puts), Arc::downgrade(&is_over));
        let writer = move |number: usize| {
            let (mut endpoints, puts, told) =
                (endpoints.clone(), Arc::clone(&counted), told.clone());
            endpoints.rotate_left(number % 3);
            let options = Options::default().request_timeout(START_LIMIT);
            async move {
                let (client, mut errors) =
                    (Client::with_options(&endpoints, options).unwrap(), vec![]);
                while told.upgrade().is_some_and(|is_over| !is_over.load(Ordering::Relaxed)) {
                    let result = client.put(format!("key{number}"), "value").await;
                    puts.fetch_add(1, Ordering::Relaxed);
                    errors.extend(result.err().map(|error| error.to_string()));
                    if let Some(pause) = pause {
                        tokio::time::sleep(pause).await;
                    }
                }
                errors
            }
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        let all =
            async move { (0..24).map(writer).collect::<JoinSet<_>>().join_all().await.concat() };
        Writers { puts, is_over, thread: std::thread::spawn(move || runtime.block_on(all)) }
    }

    pub async fn progress(&self) {
        let goal = self.puts.load(Ordering::Relaxed) + sized::<usize>(100, 500);
        until("puts continue", async || self.puts.load(Ordering::Relaxed) > goal).await;
    }

    pub fn assert_no_errors(self) {
        self.is_over.store(true, Ordering::Relaxed);
        assert_eq!(self.thread.join().unwrap(), [""; 0]);
    }
}

/// Writes and deletes keys at every member until the result is dropped. Ignores errors.
pub fn start_load(cluster: &Cluster, random: &mut SplitMix64) -> JoinSet<()> {
    let writer = |member: &Member| {
        let connection = Connection::new(&member.endpoint(), Duration::from_secs(1));
        let mut random = SplitMix64::new(random.next());
        async move {
            loop {
                let (first, len) = (random.below(200) as usize, 1 + random.below(4) as usize);
                if random.one_in(5) {
                    let key = format!("key{first:07}").into();
                    let delete = pb::DeleteRangeRequest { key, ..Default::default() };
                    let _ = connection.delete(delete).await;
                } else {
                    let value_bytes = random.below(300) as usize;
                    let _ = connection.txn(puts(first..first + len, value_bytes, 0)).await;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
    };
    cluster.members.iter().map(writer).collect()
}

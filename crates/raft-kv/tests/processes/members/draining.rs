//! A member that is stopped or removed sends its clients elsewhere, and fails none of their writes.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use raft_kv_client::{Client, Options};
use tokio::task::JoinSet;

use crate::members::changes::succeeds;
use crate::support::archive::connect;
use crate::support::cluster::{Cluster, Kind, Member, START_LIMIT, wait_until_member_serves};
use crate::support::kv::status;
use crate::support::run_alone;
use crate::support::store::{put, until};

/// Clients that put without a pause, on a thread of their own. Each prefers another member.
pub struct Writers {
    puts: Arc<AtomicUsize>,
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<Vec<String>>,
}

impl Writers {
    pub fn start(endpoints: Vec<String>) -> Writers {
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
        let before = self.puts.load(Ordering::Relaxed);
        until("puts continue", async || self.puts.load(Ordering::Relaxed) > before + 500).await;
    }

    pub fn assert_no_errors(self) {
        self.is_over.store(true, Ordering::Relaxed);
        assert_eq!(self.thread.join().unwrap(), [""; 0]);
    }
}

#[test]
fn no_put_fails_in_a_rolling_restart() {
    run_alone(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        let writers = Writers::start(cluster.endpoints());
        for number in [0, 1, 2, 0, 1, 2] {
            writers.progress().await;
            assert!(cluster.members[number].terminate().success());
            cluster.members[number].start();
            wait_until_member_serves(&mut cluster.members[number]).await;
        }
        writers.assert_no_errors();
    });
}

#[test]
fn no_put_fails_when_a_follower_and_then_the_leader_are_removed() {
    run_alone(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        let writers = Writers::start(cluster.endpoints());
        let leader = cluster.leader().await;
        for number in [(leader + 1) % 3, leader] {
            writers.progress().await;
            let header = status(&cluster.members[number].endpoint()).await.unwrap().header;
            succeeds(&cluster, &format!("member remove {:x}", header.unwrap().member_id));
            assert!(cluster.members[number].ends().await.success());
        }
        writers.progress().await;
        writers.assert_no_errors();
    });
}

#[test]
fn member_without_a_quorum_stops_cleanly_with_puts_pending() {
    run_alone(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        let connection = connect(&cluster.members[0]);
        cluster.members[1..].iter_mut().for_each(Member::kill);
        // The connection's thread logs this put as slow, and the next one when it drops it.
        put(&connection, "key", 1).await.unwrap_err();
        let pending = std::pin::pin!(put(&connection, "key", 1));
        tokio::time::timeout(Duration::from_millis(500), pending).await.unwrap_err();
        assert!(cluster.members[0].terminate().success());
    });
}

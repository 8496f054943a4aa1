//! The events that age a cluster. Each leaves a lasting key among keys that are overwritten.

use std::time::Instant;

use proto::etcdserverpb as pb;
use proto::etcdserverpb::request_op::Request;
use raft_kv_client::Client;

use super::costs::{data_files, memory};
use crate::support::cluster::{Cluster, Kind, Member, connect, wait_until_member_serves};
use crate::support::kv::{Connection, put_request, status};
use crate::support::members::{succeeds, votes};
use crate::support::reports::sum;
use crate::support::store::{noise, op, puts, until};
use crate::support::wall_clock::WallClock;

const DAY: i64 = 24 * 3600;
const RETENTION_DAYS: usize = 90;

pub struct Years {
    pub cluster: Cluster,
    clock: WallClock,
    began: Instant,
    keys: usize,
}

impl Years {
    /// Starts three members whose logs and data files are 64 times shorter than usual.
    pub async fn begin() -> Years {
        let retention = format!("--auto-compaction-retention={}h", 24 * RETENTION_DAYS);
        let mut cluster = Cluster::new(Kind::RaftKv, 3, &[&retention]);
        for member in &mut cluster.members {
            member.wrapper = ["env", "RAFT_KV_LOG_MIB=1"].map(str::to_owned).into();
            member.start();
        }
        cluster.wait_until_serving().await;
        let clock = WallClock::new(cluster.folder());
        Years { cluster, clock, began: Instant::now(), keys: 0 }
    }

    pub async fn take_checkpoints(&mut self, count: usize) {
        let member = &self.cluster.members[0];
        let connection = connect(member);
        let taken = |years: &Years| sum(&years.cluster.members[0], &["raftkv_checkpoints_total"]);
        // A branch that does not run fills the log, but not the store.
        let filler = op(Request::RequestPut(put_request("unused", vec![0; 1 << 20])));
        let filler = pb::TxnRequest { failure: vec![filler], ..Default::default() };
        while taken(self) < count as f64 {
            for _ in 0..50 {
                let revision = self.write(&connection).await;
                let compact = pb::CompactionRequest { revision, physical: false };
                connection.typed::<()>("/etcdserverpb.KV/Compact", &compact).await.unwrap();
                connection.txn(filler.clone()).await.unwrap();
            }
        }
        let files = data_files(&self.cluster.members[0]);
        let bytes: u64 = files.iter().sum();
        self.note(&format!("{count} checkpoints, {} data files of {bytes} bytes", files.len()));
        // A file is small below 16 KiB here, and the older checkpoint may have its own.
        assert!(files.len() as u64 <= 3 * bytes / (16 << 10) + 24);
    }

    pub async fn replace_members(&mut self, count: usize) {
        let join = self.cluster.endpoints().join(",");
        for round in 0..count {
            self.write(&connect(&self.cluster.members[0])).await;
            let member = &mut self.cluster.members[round % 3];
            let id = id_of(member).await;
            member.kill();
            std::fs::remove_dir_all(member.data_dir()).unwrap();
            member.flags.retain(|flag| !flag.starts_with("--initial-cluster"));
            member.set_flag("join", &join);
            member.start();
            votes(&mut self.cluster, round % 3).await;
            let rows = succeeds(&self.cluster, "member status");
            assert!(rows.lines().count() <= 3 + 5, "{rows}");
            // The new member cannot know the order of earlier removals, but another one does.
            let older = self.cluster.members[(round + 1) % 3].endpoint();
            let all = Client::new(older).unwrap().member_status().await.unwrap().members;
            assert_eq!(all.last().unwrap().id, id);
        }
        self.note(&format!("{count} replacements"));
    }

    /// Restarts a member for each day that the clocks step forward, with the usual sizes of files.
    pub async fn restart_leaders(&mut self, days: usize) {
        let mut revisions = Vec::new();
        for day in 0..days {
            self.clock.set_offset(day as i64 * DAY);
            let number = if day < 3 { day } else { self.cluster.leader().await };
            let member = &mut self.cluster.members[number];
            // `terminate` would block this test's connections, for which the member then waits.
            member.ask_to_stop();
            assert!(member.ends().await.success());
            member.wrapper = ["env".to_owned()].into_iter().chain(self.clock.variables()).collect();
            member.start();
            wait_until_member_serves(member).await;
            WallClock::remove_shared_files(member.process_id());
            let connection = connect(member);
            revisions.push(self.write(&connection).await);
        }
        let compacted = sum(&self.cluster.members[0], &["mvcc_compact_revision"]) as i64;
        let kept = revisions.iter().filter(|revision| **revision > compacted).count();
        self.note(&format!("{days} restarts and days, with the history of {kept} days"));
        // The members notice a step of their clocks up to two seconds late, which is many days here.
        assert!((days.min(RETENTION_DAYS / 2)..=2 * RETENTION_DAYS).contains(&kept));
    }

    pub async fn move_leadership(&mut self, count: usize) {
        let (mut clients, mut ids) = (Vec::new(), Vec::new());
        for member in &self.cluster.members {
            clients.push(Client::new(member.endpoint()).unwrap());
            ids.push(id_of(member).await);
        }
        let before = memory(&self.cluster.members[0]);
        for _ in 0..count {
            until("the leadership moves", async || {
                let leader = clients[0].status().await.unwrap().leader;
                let Some(from) = ids.iter().position(|id| *id == leader) else { return false };
                clients[from].move_leader(ids[(from + 1) % 3]).await.is_ok()
            })
            .await;
        }
        let after = memory(&self.cluster.members[0]);
        self.note(&format!(
            "{count} transfers, in which memory went from {before} to {after} bytes"
        ));
    }

    /// Puts a lasting key, short or long, and overwrites 100 others. Returns the revision.
    async fn write(&mut self, connection: &Connection) -> i64 {
        self.keys += 1;
        let mut txn = puts(0..100, 20, 0);
        let value = noise(if self.keys.is_multiple_of(4) { 1500 } else { 50 });
        txn.success
            .push(op(Request::RequestPut(put_request(format!("lasting{}", self.keys), value))));
        connection.txn(txn).await.unwrap().header.unwrap().revision
    }

    fn note(&self, what: &str) {
        println!("after {} s: {what}", self.began.elapsed().as_secs());
    }
}

async fn id_of(member: &Member) -> u64 {
    status(&member.endpoint()).await.unwrap().header.unwrap().member_id
}

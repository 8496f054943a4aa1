//! A disk freezes in an idle cluster, where no member would notice that for most of a minute.

use serde_json::Value;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member};
use crate::support::command::{Run as _, raft_kv};
use crate::support::disk::Disk;
use crate::support::members::{succeeds, votes};
use crate::support::store::until;

#[test]
#[ignore = "needs root and loop devices"]
fn first_member_status_shows_a_disk_that_has_just_frozen() {
    block_on(async {
        let mut cluster = Cluster::new(Kind::RaftKv, 3, &[]);
        let disk = Disk::mount(&cluster.members[0].data_dir());
        cluster.members.iter_mut().for_each(Member::start);
        // The member that leads, and the one that is asked.
        for (leader, asked) in [(1, 0), (1, 1), (1, 2), (0, 0), (0, 1)] {
            for member in 0..3 {
                votes(&mut cluster, member).await;
            }
            let id = rows(&cluster.members[leader]).into_iter().find_map(|row| {
                let is_it = row["name"] == *cluster.members[leader].name;
                is_it.then(|| row["ID"].as_str().unwrap().to_owned())
            });
            succeeds(&cluster, &format!("move-leader {}", id.unwrap()));
            let is_fine = |row: &Value| row["lag"]["milliseconds"] == 0 && row["cause"].is_null();
            until("all are healthy", async || rows(&cluster.members[asked]).iter().all(is_fine))
                .await;

            disk.freeze();
            let rows = rows(&cluster.members[asked]);
            disk.thaw();
            let frozen = rows.iter().find(|row| row["name"] == "m1").unwrap();
            let is_shown = frozen["cause"].is_string() && frozen["lag"]["milliseconds"] != 0;
            assert!(is_shown, "leader {leader}, asked {asked}: {rows:?}");
        }
    });
}

fn rows(asked: &Member) -> Vec<Value> {
    let output = raft_kv("member status -w json").env("RAFTKV_ENDPOINTS", asked.endpoint()).run();
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{output:?}"))
}

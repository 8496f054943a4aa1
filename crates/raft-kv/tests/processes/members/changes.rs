//! Members come and go, as real processes: they join, are replaced, move, and are all that is left.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use raft_kv_client::{Client, Get};
use splitmix64::sized;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member, connect, free_port};
use crate::support::members::{has_key, is_refused, run, succeeds, votes, with_key};
use crate::support::store::{load, put};

/// A client that puts one new key after the other, each until it is acknowledged.
struct Writer {
    is_over: Arc<AtomicBool>,
    thread: JoinHandle<i64>,
}

impl Writer {
    fn start(endpoints: Vec<String>) -> Writer {
        let is_over = Arc::new(AtomicBool::new(false));
        let told = Arc::downgrade(&is_over);
        let write = async move {
            let (client, mut count) = (Client::new(&endpoints).unwrap(), 0);
            while let Some(is_over) = told.upgrade() {
                let is_done = client.put(format!("load/{count}"), "value").await.is_ok();
                count += i64::from(is_done);
                if is_done && is_over.load(Ordering::Relaxed) {
                    break;
                }
                if let Some(pause) = sized(Some(Duration::from_millis(20)), None) {
                    tokio::time::sleep(pause).await;
                }
            }
            count
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
        Writer { is_over, thread: std::thread::spawn(move || runtime.block_on(write)) }
    }

    async fn lost_nothing(self, members: &[Member]) {
        self.is_over.store(true, Ordering::Relaxed);
        let count = self.thread.join().unwrap();
        for member in members {
            let found = Client::new(member.endpoint())
                .unwrap()
                .get(Get::prefix("load/").count_only())
                .await;
            assert_eq!(found.unwrap().count, count);
        }
    }
}

#[test]
fn one_member_becomes_five_at_once_and_all_start_again_without_their_flags() {
    block_on(async {
        let mut cluster = with_key(1).await;
        (0..4).for_each(|_| cluster.add().start());
        for n in 1..5 {
            votes(&mut cluster, n).await;
        }
        cluster.members.iter_mut().for_each(Member::kill);
        for member in &mut cluster.members[2..] {
            member
                .flags
                .retain(|flag| !flag.starts_with("--join") && !flag.starts_with("--initial"));
            member.start();
        }
        has_key(&mut cluster.members[4]).await;
        // The flags of the first one still say that it is alone.
        std::fs::remove_dir_all(cluster.members[0].data_dir()).unwrap();
        is_refused(&mut cluster.members[0], "has already been bootstrapped").await;
    });
}

#[test]
fn all_members_are_replaced_and_restarted_under_load() {
    block_on(async {
        let mut cluster = with_key(3).await;
        (0..3).for_each(|_| _ = cluster.add());
        let writer = Writer::start(cluster.endpoints());
        for old in 0..3 {
            cluster.members[old + 3].start();
            votes(&mut cluster, old + 3).await;
            succeeds(&cluster, &format!("member remove m{}", old + 1));
            assert!(cluster.members[old].ends().await.success());
            assert!(cluster.members[old].log().contains("this member was removed"));
        }
        for member in &mut cluster.members[3..] {
            assert!(member.terminate().success());
            member.start();
            has_key(member).await;
        }
        writer.lost_nothing(&cluster.members[3..]).await;
        is_refused(&mut cluster.members[0], "was removed from its cluster").await;
    });
}

#[test]
fn a_member_that_is_killed_again_and_again_while_it_joins_is_added_once() {
    block_on(async {
        let mut cluster = with_key(1).await;
        let joining = cluster.add();
        for millis in (0..200).step_by(10) {
            joining.start();
            tokio::time::sleep(std::time::Duration::from_millis(millis)).await;
            joining.kill();
        }
        joining.start();
        votes(&mut cluster, 1).await;
        // Nobody leads without it, and it is told all the same.
        cluster.members[1].kill();
        std::fs::remove_file(cluster.members[1].files_dir().join("MEMBERS")).unwrap();
        cluster.members[1].start();
        has_key(&mut cluster.members[1]).await;
        assert_eq!(succeeds(&cluster, "member status").lines().count(), 2);
    });
}

#[test]
fn a_learner_is_added_started_and_promoted_as_with_etcd() {
    block_on(async {
        let mut cluster = with_key(1).await;
        let urls = [cluster.members[0].peer_url(), cluster.add().peer_url()];
        let new = &mut cluster.members[1];
        new.flags.pop();
        new.flags.push(format!("--initial-cluster=m1={},m2={}", urls[0], urls[1]));
        new.flags.push("--initial-cluster-state=existing".to_owned());
        is_refused(new, "run `member add` first").await;
        let added = succeeds(&cluster, &format!("member add m2 --learner --peer-urls={}", urls[1]));
        let promote = format!("member promote {}", added.split_whitespace().nth(1).unwrap());
        assert!(run(&cluster, &promote).unwrap_err().contains("(learner): never seen"));
        cluster.members[1].start();
        has_key(&mut cluster.members[1]).await;
        assert!(run(&cluster, "move-leader m2").unwrap_err().contains("bad leader transferee"));
        succeeds(&cluster, &promote);
        succeeds(&cluster, "move-leader m2");
        assert_eq!(cluster.leader().await, 1);
    });
}

#[test]
fn a_wiped_member_replaces_itself_and_a_new_machine_a_broken_one() {
    block_on(async {
        let mut cluster = with_key(3).await;
        let join = format!("--join={}", cluster.members[1].peer_url());
        let wiped = &mut cluster.members[0];
        wiped.kill();
        std::fs::remove_dir_all(wiped.data_dir()).unwrap();
        wiped.flags.push("--initial-cluster-state=existing".to_owned());
        is_refused(wiped, "If the data is lost, start with --join").await;
        wiped.flags.push(join);
        for flag in ["--replace=m3", "--name=other"] {
            wiped.flags.push(flag.to_owned());
            is_refused(wiped, "has these peer URLs").await;
            wiped.flags.pop();
        }
        wiped.start();
        votes(&mut cluster, 0).await;
        cluster.members[1].kill();
        let new = cluster.add();
        new.name = "m2".to_owned();
        new.flags.push("--name=m2".to_owned());
        is_refused(new, "--replace m2").await;
        new.flags.push("--replace=m2".to_owned());
        new.start();
        votes(&mut cluster, 3).await;
        is_refused(&mut cluster.members[1], "was removed from its cluster").await;
        cluster.members[2].kill();
        has_key(&mut cluster.members[0]).await;
    });
}

#[test]
fn a_member_that_was_away_and_has_moved_is_found_by_members_that_it_never_knew() {
    block_on(async {
        let mut cluster = with_key(3).await;
        cluster.members[0].kill();
        for old in 1..3 {
            cluster.add().start();
            votes(&mut cluster, old + 2).await;
            succeeds(&cluster, &format!("member remove m{}", old + 1));
            cluster.members[old].ends().await;
        }
        let url = format!("http://127.0.0.1:{}", free_port());
        succeeds(&cluster, &format!("member update m1 --peer-urls={url}"));
        cluster.members[0].flags.push(format!("--listen-peer-urls={url}"));
        cluster.members[0].start();
        has_key(&mut cluster.members[0]).await;
    });
}

#[test]
fn the_survivor_that_has_most_becomes_a_cluster_that_old_members_cannot_join() {
    block_on(async {
        let mut cluster = Cluster::start(Kind::RaftKv, 3, &[]).await;
        cluster.members[0].kill();
        succeeds(&cluster, "put key kept");
        cluster.members.iter_mut().for_each(Member::kill);
        let [behind, ahead] = [0, 1].map(|n| cluster.members[n].data_dir().display().to_string());
        let before = run(&cluster, &format!("inspect {ahead}"));
        let told = run(&cluster, &format!("recover {behind} {ahead}")).unwrap();
        assert!(
            told.contains(&format!("{ahead} is the most up to date"))
                && told.contains("start them"),
            "{told}"
        );
        assert!(run(&cluster, &format!("recover {ahead}")).unwrap().contains("are lost, if"));
        assert_eq!(run(&cluster, &format!("inspect {ahead}")), before);
        run(&cluster, &format!("recover {behind} {ahead} --new-cluster")).unwrap();
        assert!(
            run(&cluster, &format!("recover {behind} {ahead}"))
                .unwrap_err()
                .contains("leave one of them out")
        );
        cluster.members[1].start();
        has_key(&mut cluster.members[1]).await;
        cluster.members[2].start();
        assert_eq!(cluster.members[2].ends().await.code(), Some(1));
        cluster.members[2].says("another history", 0).await;
        cluster.add().start();
        votes(&mut cluster, 3).await;
        has_key(&mut cluster.members[3]).await;
        assert_eq!(succeeds(&cluster, "member list").lines().count(), 2);
    });
}

#[test]
fn of_two_survivors_that_have_as_much_the_outvoted_one_is_not_taken() {
    block_on(async {
        let mut cluster = with_key(1).await;
        cluster.members[0].kill();
        let (whole, outvoted) = (cluster.members[0].files_dir(), cluster.add().data_dir());
        std::fs::create_dir(&outvoted).unwrap();
        for file in std::fs::read_dir(&whole).unwrap().map(Result::unwrap) {
            std::fs::copy(file.path(), outvoted.join(file.file_name())).unwrap();
        }
        std::fs::write(outvoted.join("OUTVOTED"), "").unwrap();
        let (whole, outvoted) = (whole.display(), outvoted.display());
        let told = run(&cluster, &format!("recover {outvoted} {whole}")).unwrap();
        assert!(told.contains(&format!("{whole} is the most up to date")), "{told}");
    });
}

#[test]
fn a_new_cluster_is_forced_once_and_only_when_no_member_runs() {
    block_on(async {
        let mut cluster = with_key(3).await;
        succeeds(&cluster, "member add m4 --learner --peer-urls=http://127.0.0.1:1");
        cluster.wait_until_serving().await;
        cluster.members[0].terminate();
        cluster.members[0].flags.push("--force-new-cluster".to_owned());
        is_refused(&mut cluster.members[0], "is still running; nothing was changed").await;
        for members in 1..=2 {
            cluster.members.iter_mut().for_each(Member::kill);
            cluster.members[0].start();
            has_key(&mut cluster.members[0]).await;
            assert_eq!(succeeds(&cluster, "member list").lines().count(), members);
            if members == 1 {
                succeeds(&cluster, "member add m5 --learner --peer-urls=http://127.0.0.1:1");
            }
        }
        cluster.members[0].kill();
        cluster.members[0].set_flag("repeat-force-new-cluster", "true");
        cluster.members[0].start();
        has_key(&mut cluster.members[0]).await;
        assert_eq!(succeeds(&cluster, "member list").lines().count(), 1);
    });
}

#[test]
fn member_keeps_its_id_when_its_name_and_address_both_change() {
    block_on(async {
        let mut cluster = with_key(3).await;
        cluster.add().start();
        votes(&mut cluster, 3).await;
        let id_of = |cluster: &Cluster, name: &str| {
            let list = succeeds(cluster, "member list");
            list.lines()
                .find(|line| line.contains(name))
                .unwrap()
                .split(',')
                .next()
                .unwrap()
                .to_owned()
        };
        let id = id_of(&cluster, " m4,");
        cluster.members[3].terminate();
        let url = cluster.add().peer_url();
        succeeds(&cluster, &format!("member update m4 --peer-urls={url}"));
        std::fs::rename(cluster.members[3].data_dir(), cluster.members[4].data_dir()).unwrap();
        cluster.members[4].start();
        has_key(&mut cluster.members[4]).await;
        assert_eq!(id_of(&cluster, " m5,"), id);
    });
}

#[test]
fn undersized_joiner_blocks_nothing_and_names_a_size_that_suffices() {
    block_on(async {
        let mut cluster = with_key(1).await;
        load(&connect(&cluster.members[0]), 56_000, 500, 0).await;
        let number_before = |log: String, end: &str| {
            let text = &log[..log.rfind(end).unwrap()];
            text.rsplit(' ').next().unwrap().parse::<f64>().unwrap().ceil()
        };
        let joiner = cluster.add();
        joiner.flags.push("--memory-limit=64MiB".to_owned());
        is_refused(joiner, "cannot catch up").await;
        let memory = number_before(joiner.log(), " MiB to accept puts");
        joiner.flags.push(format!("--memory-limit={memory}MiB"));
        joiner.flags.push("--quota-backend-bytes=4000000".to_owned());
        joiner.start();
        joiner.says("stays a learner", 0).await;
        has_key(joiner).await;
        for member in &cluster.members {
            put(&connect(member), "beside", 1).await.unwrap();
        }
        cluster.members[1].kill();
        put(&connect(&cluster.members[0]), "without", 1).await.unwrap();
        let joiner = &mut cluster.members[1];
        let quota = number_before(joiner.log(), "; size it like") + 1e5;
        joiner.flags.push(format!("--quota-backend-bytes={quota}"));
        joiner.start();
        votes(&mut cluster, 1).await;
    });
}

#[test]
fn survivor_sends_a_snapshot_without_waiting_for_a_quorum() {
    block_on(async {
        // A read would wait for longer than the command's timeout.
        let mut cluster = Cluster::start(Kind::RaftKv, 1, &["--election-timeout=30000"]).await;
        cluster.add().start();
        votes(&mut cluster, 1).await;
        cluster.members.pop().unwrap().kill();
        let file = cluster.members[0].folder.join("rescue.db");
        run(&cluster, &format!("snapshot save --allow-stale {}", file.display())).unwrap();
        cluster.members[0].says("no quorum confirmed", 0).await;
    });
}

#[test]
fn a_new_cluster_has_all_that_stands_before_the_damage() {
    block_on(async {
        let mut cluster = with_key(1).await;
        for key in ["rotten", "later", "last"] {
            succeeds(&cluster, &format!("put {key} value"));
        }
        cluster.members[0].kill();
        let data_dir = cluster.members[0].files_dir();
        let segment = data_dir.join("0000000000000001.wal");
        let mut bytes = std::fs::read(&segment).unwrap();
        let at = bytes.windows(6).position(|found| found == b"rotten").unwrap();
        bytes[at] ^= 1;
        std::fs::write(segment, &bytes).unwrap();
        let recover =
            format!("recover {} --new-cluster --discard-readable-data", data_dir.display());
        let told = run(&cluster, &recover).unwrap();
        assert!(told.contains("\n  DAMAGED 0000000000000001.wal"), "{told}");
        cluster.members[0].start();
        has_key(&mut cluster.members[0]).await;
        let mut paths = std::fs::read_dir(data_dir).unwrap().map(|entry| entry.unwrap().path());
        let kept = paths.find(|path| path.is_dir()).unwrap().join("0000000000000001.wal");
        assert!(std::fs::read(kept).unwrap() == bytes);
    });
}

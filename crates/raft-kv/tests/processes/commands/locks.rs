//! The commands `lock` and `elect`, when signals come and members stand still.

use std::io::{BufRead, BufReader};
use std::process::{Child, ChildStdout, Stdio};
use std::time::Duration;

use proto::etcdserverpb::RangeRequest;
use raft_kv_client::{Client, Get};
use rustix::process::{Pid, Signal, kill_process};
use tokio::time::{Instant, sleep, timeout};

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind};
use crate::support::command::{BINARY, Run as _, isolated, raft_kv};
use crate::support::kv::Connection;
use crate::support::store::until;
use crate::support::terminal::{Terminal, wait};

/// Longer than anything takes that does not wait for somebody.
const LIMIT: Duration = Duration::from_secs(20);
/// Time in which a command that waits shows that it does.
const WHILE: Duration = Duration::from_millis(300);

/// Runs `raft-kv lock a` for as long as its standard input is open.
fn lock_command(endpoints: &[String]) -> Child {
    let mut command = isolated(BINARY);
    command.endpoints(endpoints).words("lock a -- sh -c").arg("echo $ETCD_LOCK_KEY; cat");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap()
}

/// Waits until the command has the lock. Returns its key.
async fn until_locked(command: &mut Child) -> String {
    let mut output = BufReader::new(command.stdout.take().unwrap());
    let read = tokio::task::spawn_blocking(move || {
        let mut line = String::new();
        output.read_line(&mut line).map(|_| line.trim().to_owned())
    });
    timeout(2 * LIMIT, read).await.expect("it gets the lock").unwrap().unwrap()
}

/// Whoever ends a service sends SIGTERM to the process that it has started.
#[test]
fn a_command_that_has_a_lock_is_told_to_end() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let endpoints = cluster.endpoints();
        let mut owner = lock_command(&endpoints);
        until_locked(&mut owner).await;
        kill_process(Pid::from_child(&owner), Signal::TERM).unwrap();
        let status = wait(&mut owner);
        assert_eq!(status.code(), Some(128 + Signal::TERM.as_raw()));
        // The command released the lock before it exited, and did not leave that to its lease.
        let queue = RangeRequest { key: "a/".into(), range_end: "a0".into(), ..Default::default() };
        assert_eq!(Connection::new(&endpoints[0], LIMIT).range(queue).await.unwrap().count, 0);
    });
}

#[test]
fn who_cannot_say_that_it_leads_does_not() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let endpoint = &cluster.endpoints()[0];

        let full = std::fs::File::options().write(true).open("/dev/full").unwrap();
        let output = raft_kv("elect e me").endpoints(&cluster.endpoints()).stdout(full).run();
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        let range = RangeRequest { key: "e/".into(), range_end: "e0".into(), ..Default::default() };
        assert_eq!(Connection::new(endpoint, LIMIT).range(range).await.unwrap().count, 0);
    });
}

/// The member that was asked first stands still, and gives up the place of a client that has left it long after another
/// member has given that client the lock.
#[test]
fn a_lock_is_kept_when_the_member_that_was_asked_first_awakes() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 3, &[]).await;
        let (leader, endpoints) = (cluster.leader().await, cluster.endpoints());
        let (first, second) = ((leader + 1) % 3, (leader + 2) % 3);
        let keys = Connection::new(&endpoints[second], LIMIT);
        let queue = || {
            let (key, range_end) = ("a/".into(), "a0".into());
            keys.range(RangeRequest { key, range_end, ..Default::default() })
        };
        let mut owner = lock_command(&endpoints[second..=second]);
        until_locked(&mut owner).await;
        let mut next = lock_command(&[endpoints[first].clone(), endpoints[second].clone()]);
        until("both are queued", async || queue().await.unwrap().count >= 2).await;
        cluster.members[first].pause();
        drop(owner.stdin.take());
        let key = until_locked(&mut next).await;
        cluster.members[first].resume();
        let start = Instant::now();
        while start.elapsed() < 10 * WHILE {
            let kvs = queue().await.unwrap().kvs;
            assert!(kvs.iter().any(|kv| kv.key == key), "its owner still works, and it is free");
            sleep(WHILE / 10).await;
        }
        drop(next.stdin.take());
        assert!(next.wait().unwrap().success() && owner.wait().unwrap().success());
    });
}

/// A terminal that is closed sends SIGHUP, which `nohup` has its program ignore.
#[test]
fn a_leader_resigns_when_its_terminal_is_closed_unless_it_ignores_that() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let endpoint = &cluster.endpoints()[0];
        let keys = Connection::new(endpoint, LIMIT);
        for ignores in [false, true] {
            let mut elect = isolated("env");
            elect.arg(if ignores { "--ignore-signal=HUP" } else { "--default-signal=HUP" });
            elect.arg(BINARY).endpoints(&cluster.endpoints());
            let mut elect = elect.words("elect e me").stdout(Stdio::piped()).spawn().unwrap();
            let key =
                RangeRequest { key: until_locked(&mut elect).await.into(), ..Default::default() };
            kill_process(Pid::from_child(&elect), Signal::HUP).unwrap();
            if ignores {
                sleep(WHILE).await;
                assert_eq!(keys.range(key.clone()).await.unwrap().count, 1);
                kill_process(Pid::from_child(&elect), Signal::TERM).unwrap();
            }
            assert!(wait(&mut elect).success());
            assert_eq!(keys.range(key).await.unwrap().count, 0);
        }
    });
}

/// Starts `raft-kv` with these words, and with the default endpoint replaced by `default`.
fn spawn(default: &str, words: &[&str]) -> Child {
    let mut command = isolated(BINARY);
    command.env("RAFTKV_ENDPOINTS", default).args(words).stdout(Stdio::piped()).spawn().unwrap()
}

/// Waits until the queue of the lock `a` has this length.
async fn until_queued(client: &Client, length: i64) {
    let has_length = async || client.get(Get::prefix("a/")).await.unwrap().count == length;
    until(&format!("the queue has {length} keys"), has_length).await;
}

#[test]
fn endpoints_flag_behind_the_command_selects_the_cluster_of_the_lock() {
    block_on(async {
        let near = Cluster::start(Kind::under_test(), 1, &[]).await;
        let far = Cluster::start(Kind::under_test(), 1, &[]).await;
        let client = Client::new(far.endpoints()).unwrap();
        let guard = client.lock("a").await.unwrap();
        let flag = format!("--endpoints={}", far.endpoints()[0]);
        let mut command = spawn(&near.endpoints()[0], &["lock", "a", "echo", "ran", &flag]);
        until_queued(&client, 2).await;
        guard.unlock().await.unwrap();
        assert_eq!(until_locked(&mut command).await, "ran");
        assert!(wait(&mut command).success());
    });
}

#[test]
fn fencing_tokens_rise_when_command_and_library_share_a_queue() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let client = Client::new(cluster.endpoints()).unwrap();
        let first = client.lock("a").await.unwrap();
        let words = ["lock", "a", "--", "sh", "-c", "echo $ETCD_LOCK_REV"];
        let mut second = spawn(&cluster.endpoints()[0], &words);
        until_queued(&client, 2).await;
        let waiter = client.clone();
        let third = tokio::spawn(async move { waiter.lock("a").await.unwrap() });
        until_queued(&client, 3).await;
        let mut tokens = vec![first.fencing_token()];
        first.unlock().await.unwrap();
        tokens.push(until_locked(&mut second).await.parse().unwrap());
        let third = timeout(LIMIT, third).await.unwrap().unwrap();
        tokens.push(third.fencing_token());
        // Three keys are created at revisions 2 to 4, and each release takes one more.
        assert_eq!((tokens, third.create_revision()), (vec![2, 5, 6], 4));
        assert!(wait(&mut second).success());
    });
}

#[test]
fn interrupted_waiter_leaves_the_queue_before_it_exits() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let client = Client::new(cluster.endpoints()).unwrap();
        let _guard = client.lock("a").await.unwrap();
        let mut waiter = spawn(&cluster.endpoints()[0], &["lock", "--ttl=600", "a"]);
        until_queued(&client, 2).await;
        kill_process(Pid::from_child(&waiter), Signal::INT).unwrap();
        assert_eq!(wait(&mut waiter).code(), Some(1));
        assert_eq!(client.get(Get::prefix("a/")).await.unwrap().count, 1);
    });
}

#[test]
fn holder_exits_when_its_key_is_deleted() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let mut holder = spawn(&cluster.endpoints()[0], &["elect", "a", "me"]);
        let key = until_locked(&mut holder).await;
        Client::new(cluster.endpoints()).unwrap().delete(key).await.unwrap();
        assert_eq!(wait(&mut holder).code(), Some(1));
    });
}

/// A job with a child that reports SIGTERM, and an orphan in another session that ignores it. Each
/// prints the id of a process that outlives its parent unless it gets a signal.
const JOB: &str = r#"
    setsid -f sh -c 'trap "" TERM; echo $$; exec sleep 100'
    sh -c 'sleep 100 & trap "echo terminated; exit" TERM; echo $!; wait'
    echo continued"#;

/// A running `lock a` with [`JOB`].
struct Holder {
    process: Child,
    output: BufReader<ChildStdout>,
    sleepers: Vec<String>,
}

impl Holder {
    fn start(endpoint: &str, ttl: u32) -> Holder {
        let mut command = raft_kv(&format!("--endpoints={endpoint} lock --ttl={ttl} a -- sh -c"));
        command.arg(JOB).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut process = command.spawn().unwrap();
        let mut output = BufReader::new(process.stdout.take().unwrap());
        let sleepers = (&mut output).lines().take(2).map(Result::unwrap).collect();
        let holder = Holder { process, output, sleepers };
        assert_eq!(holder.running(), 2);
        holder
    }

    fn running(&self) -> usize {
        // A zombie has no program.
        self.sleepers
            .iter()
            .filter(|id| std::fs::exists(format!("/proc/{id}/exe")).unwrap_or(false))
            .count()
    }

    /// Waits for `lock` to exit, and checks that it has stopped its job. Returns its code and error.
    fn stopped(mut self) -> (Option<i32>, String) {
        let code = wait(&mut self.process).code();
        assert_eq!(self.running(), 0);
        assert_eq!(std::io::read_to_string(self.output).unwrap(), "terminated\n");
        (code, std::io::read_to_string(self.process.stderr.unwrap()).unwrap())
    }
}

#[test]
fn lost_lock_stops_all_processes_of_its_command_and_fails() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let client = Client::new(cluster.endpoints()).unwrap();
        for is_revoked in [true, false] {
            let holder = Holder::start(&cluster.endpoints()[0], 10);
            let kv = client.lock_owner("a").await.unwrap().unwrap();
            match is_revoked {
                true => drop(client.revoke_lease(kv.lease).await.unwrap()),
                false => drop(client.delete(kv.key).await.unwrap()),
            }
            let (code, error) = holder.stopped();
            assert!(code == Some(1) && error.contains("deleted or its lease revoked"), "{error}");
        }
    });
}

#[test]
fn cut_off_holder_has_stopped_its_command_when_the_next_one_begins() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 3, &[]).await;
        let (leader, endpoints) = (cluster.leader().await, cluster.endpoints());
        let silent = (leader + 1) % 3;
        let mut command = raft_kv(&format!("--endpoints={} lock --ttl=5 b", endpoints[silent]));
        let mut without_command = command.stdout(Stdio::piped()).spawn().unwrap();
        until_locked(&mut without_command).await;
        let holder = Holder::start(&endpoints[silent], 5);
        let client = Client::new(endpoints[leader].as_str()).unwrap();
        cluster.members[silent].pause();
        let _next = timeout(LIMIT, client.lock("a")).await.unwrap().unwrap();
        assert_eq!(holder.running(), 0, "two holders run their commands");
        cluster.members[silent].resume();
        let (code, error) = holder.stopped();
        assert!(code == Some(1) && error.contains("not renewed in time"), "{error}");
        assert_eq!(wait(&mut without_command).code(), Some(1));
    });
}

#[test]
fn signal_that_ends_the_command_also_stops_its_children() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let holder = Holder::start(&cluster.endpoints()[0], 10);
        kill_process(Pid::from_child(&holder.process), Signal::TERM).unwrap();
        assert_eq!(holder.stopped().0, Some(128 + Signal::TERM.as_raw()));
    });
}

#[test]
fn command_that_exits_just_after_the_loss_still_fails() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let mut holder = lock_command(&cluster.endpoints());
        let key = until_locked(&mut holder).await;
        let lock = Pid::from_child(&holder);
        kill_process(lock, Signal::STOP).unwrap();
        Client::new(cluster.endpoints()).unwrap().delete(key).await.unwrap();
        drop(holder.stdin.take());
        kill_process(lock, Signal::CONT).unwrap();
        assert_eq!(wait(&mut holder).code(), Some(1));
    });
}

#[test]
fn command_of_a_lock_reads_the_terminal_and_gets_its_interrupt() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let mut command = isolated(BINARY);
        command.endpoints(&cluster.endpoints()).words("lock a -- sed s/typed/read/");
        let mut terminal = Terminal::run(&command);
        terminal.type_keys("typed\n");
        terminal.wait_for("read");
        terminal.type_keys("\x03");
        assert_eq!(terminal.wait().code(), Some(128 + Signal::INT.as_raw()));
    });
}

#[test]
fn silent_follower_costs_no_lock_whatever_the_command_timeout() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 3, &[]).await;
        let (leader, endpoints) = (cluster.leader().await, cluster.endpoints());
        let silent = (leader + 1) % 3;
        let mut command = isolated(BINARY);
        command.endpoints(&[endpoints[silent].clone(), endpoints[leader].clone()]);
        command.words("--command-timeout=60s lock --ttl=5 a -- sh -c").arg("echo locked; cat");
        let mut holder = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        until_locked(&mut holder).await;
        cluster.members[silent].pause();
        // A lease that nobody renews measures a time beyond the TTL.
        let client = Client::new(endpoints[leader].as_str()).unwrap();
        let unrenewed = client.grant_lease(6).await.unwrap().id;
        let is_gone = async || client.lease_time_to_live(unrenewed, false).await.unwrap().ttl < 0;
        until("the TTL has passed", is_gone).await;
        cluster.members[silent].resume();
        drop(holder.stdin.take());
        assert!(wait(&mut holder).success());
    });
}

/// Runs a script in which `$0` is `raft-kv`. Returns it with the process ids in its first line.
async fn start_script(cluster: &Cluster, script: &str) -> (Child, Vec<Pid>) {
    let mut command = isolated("bash");
    command.env("RAFTKV_ENDPOINTS", &cluster.endpoints()[0]).args(["-c", script, BINARY]);
    let mut script = command.stdout(Stdio::piped()).spawn().unwrap();
    let line = until_locked(&mut script).await;
    (script, line.split(' ').map(|id| Pid::from_raw(id.parse().unwrap()).unwrap()).collect())
}

/// Kills a process. Returns whether it was running.
fn was_running(process: Pid) -> bool {
    let program = format!("/proc/{}/exe", process.as_raw_nonzero());
    std::fs::exists(program).unwrap_or(false) && kill_process(process, Signal::KILL).is_ok()
}

#[test]
fn lost_lock_spares_the_orphans_of_inherited_children() {
    // The side service forks only once the command runs, so `lock` adopts both orphans. The third
    // process has no variables, and outlives its parent.
    let script = r#"
        exec 3> >(read others; echo $(sleep 100 >&- & echo $!) $others)
        exec "$0" lock --ttl=5 a -- bash -c '
            own=$(sleep 100 >&- & echo $!)
            trap "" TERM; env -i sleep 100 & trap - TERM
            echo $own $! >&3; wait'"#;
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let (mut holder, processes) = start_script(&cluster, script).await;
        let client = Client::new(cluster.endpoints()).unwrap();
        client.delete(client.lock_owner("a").await.unwrap().unwrap().key).await.unwrap();
        assert_eq!(wait(&mut holder).code(), Some(1));
        assert_eq!(Vec::from_iter(processes.into_iter().map(was_running)), [true, false, false]);
    });
}

#[test]
fn remaining_processes_are_stopped_only_after_a_signal_to_lock_or_its_command() {
    block_on(async {
        let cluster = Cluster::start(Kind::under_test(), 1, &[]).await;
        let script = r#"exec "$0" lock a -- sh -c 'trap "exit 3" TERM; sleep 100 & echo $!; wait'"#;
        let (mut holder, workers) = start_script(&cluster, script).await;
        kill_process(Pid::from_child(&holder), Signal::TERM).unwrap();
        assert_eq!((wait(&mut holder).code(), was_running(workers[0])), (Some(3), false));

        let script = r#"exec "$0" lock a -- sh -c 'sleep 100 & echo $!; kill -KILL $$'"#;
        let (mut holder, workers) = start_script(&cluster, script).await;
        assert_eq!((wait(&mut holder).code(), was_running(workers[0])), (Some(137), false));

        let script = r#"exec "$0" lock a -- sh -c 'sleep 100 & echo $!; kill -PIPE $$'"#;
        let (mut holder, daemons) = start_script(&cluster, script).await;
        let code = Some(128 + Signal::PIPE.as_raw());
        assert_eq!((wait(&mut holder).code(), was_running(daemons[0])), (code, true));
    });
}

//! A round in which a data file of one member fails with EACCES, or hangs. Both faults belong to the
//! inode, as a bad sector does, so they end when the member replaces the file.

use std::fs::Permissions;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, SystemTime};

use splitmix64::SplitMix64;

use super::commands::Process;
use super::drill::Drill;
use super::truth::{Fault, Injection};
use super::{faults, procedures, signals};
use crate::support::store::until;

/// Number of values of 256 KiB. The first ones do not fit into the smallest cache.
const VALUES: usize = 96;
/// Time within which a read gets its value from a peer.
const READ_TIME: Duration = Duration::from_secs(3);
/// Time for two passes of the scrub, whose low priority leaves it little CPU time beside other drills.
const SCRUB_TIME: Duration = Duration::from_secs(180);
/// Time for the repair of a file that was found.
const REPAIR_TIME: Duration = Duration::from_secs(30);

/// Takes a lease on a file, so that each `open` of it hangs. Linux breaks the lease after 45 s.
const LEASE: &str = "
import fcntl, os, signal, sys, time
signal.signal(signal.SIGIO, signal.SIG_IGN)
file = os.open(sys.argv[1], os.O_RDWR)
while True:
    try:
        fcntl.fcntl(file, fcntl.F_SETLEASE, fcntl.F_WRLCK)
        break
    except BlockingIOError:
        time.sleep(0.02)
print(flush=True)
sys.stdin.read()
";

/// Leaves one member with a small cache, so this must be the last round.
pub async fn round(drill: &mut Drill, random: &mut SplitMix64) {
    let (hangs, is_scrubbed) = (random.one_in(2), random.one_in(3));
    if drill.truth.voters.len() == 1 {
        procedures::grow(drill, random).await;
    }
    let machine = *random.pick(&drill.truth.voters);
    let client = drill.site.root(&[machine]);
    for n in 0..VALUES {
        until("a value is written", async || client.put(key(n), value(n)).await.is_ok()).await;
    }
    drill.site.shell(&[machine]).succeeds("defrag --command-timeout=60s").await;
    let stop = Injection { machine, fault: Fault::Stopped };
    faults::inject(drill, stop, random).await;
    drill.site.member_mut(machine).set_flag("memory-limit", "64MiB");
    if is_scrubbed {
        drill.site.member_mut(machine).set_flag("corrupt-check-time", "5s");
    }
    faults::end(drill, stop);
    signals::check(drill, Duration::ZERO).await;

    let file = newest_file_with(&drill.site.member(machine).files_dir(), &key(0).repeat(3));
    let faulty = identity(&file);
    drill.journal.note(format!("{file:?} is unreadable; hangs: {hangs}, scrub: {is_scrubbed}"));
    let logged = drill.site.member(machine).log().len();
    let _lease = make_unreadable(&file, hangs).await;
    if is_scrubbed {
        until_scrubbed(drill, machine, logged).await;
    } else {
        let read = tokio::time::timeout(READ_TIME + drill.settings.slack, client.get(key(0))).await;
        let found = read.expect("a peer supplies the value in time").unwrap();
        assert!(found.kvs[0].value == value(0), "{} has a wrong value", key(0));
    }
    drill.within(REPAIR_TIME, "the file is replaced", async || identity(&file) != faulty).await;
    signals::check(drill, drill.settings.stall_time()).await;
    for n in 0..VALUES {
        let found = client.get(key(n)).await.unwrap();
        assert!(found.kvs[0].value == value(n), "{} has a wrong value", key(n));
    }
}

/// Waits until the member has found a corrupt file, or the scrub has made a whole pass.
async fn until_scrubbed(drill: &Drill, machine: usize, logged: usize) {
    let is_done = async || {
        let log = drill.site.member(machine).log().split_off(logged);
        log.contains("found a corrupt file") || log.matches("disk scrub").count() >= 2
    };
    drill.within(SCRUB_TIME, "the scrub reaches the file", is_done).await;
}

fn key(number: usize) -> String {
    format!("cold/{number:03}")
}

fn value(number: usize) -> Vec<u8> {
    [key(number).repeat(3).into_bytes(), SplitMix64::new(number as u64).bytes(256 << 10)].concat()
}

fn newest_file_with(folder: &Path, text: &str) -> PathBuf {
    let has_text = |path: &PathBuf| {
        path.extension().is_some_and(|it| it == "data")
            && std::fs::read(path).is_ok_and(|it| String::from_utf8_lossy(&it).contains(text))
    };
    let paths = std::fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path());
    paths.filter(has_text).max_by_key(|path| identity(path)).expect("a data file has the value")
}

/// Returns the time and the inode of a file, because its replacement may have the same name.
fn identity(file: &Path) -> Option<(SystemTime, u64)> {
    file.metadata().ok().map(|it| (it.modified().unwrap(), it.ino()))
}

/// Returns the holder of the lease, if the file `hangs`.
async fn make_unreadable(file: &Path, hangs: bool) -> Option<Process> {
    if !hangs {
        std::fs::set_permissions(file, Permissions::from_mode(0o000)).unwrap();
        return None;
    }
    let (mut python, output) = (Command::new("python3"), tempfile::tempfile().unwrap());
    python.args(["-c", LEASE]).arg(file).stdin(Stdio::piped()).stdout(output.try_clone().unwrap());
    let holder = Process(python.spawn().expect("drills need `python3`"));
    until("the file has a lease", async || output.metadata().unwrap().len() > 0).await;
    Some(holder)
}

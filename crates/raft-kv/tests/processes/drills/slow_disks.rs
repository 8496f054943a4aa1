//! A round in which every sync of some members is slow, also while the leader is lost.

use std::process::{Command, Stdio};
use std::time::Duration;

use splitmix64::SplitMix64;

use super::commands::{COMMAND_LIMIT, Process};
use super::drill::Drill;
use super::observation::{Metrics, RESPONSE_LIMIT};
use super::site::name;
use super::truth::{Fault, Injection};
use super::{faults, signals};
use crate::support::store::until;

/// The calls that wait for the disk. The log syncs with a flag of `pwritev2`.
const SYNCS: &str = "fsync,fdatasync,pwritev2";
/// Time within which the signals name a slow disk.
const NAMING_TIME: Duration = Duration::from_secs(10);

pub async fn round(drill: &mut Drill, random: &mut SplitMix64) {
    let delay = Duration::from_millis(200 + random.below(501));
    let (is_idle, loses_leader_first) = (random.one_in(4), random.one_in(2));
    let (mut slow, first) = (drill.truth.voters.clone(), *random.pick(&drill.truth.voters));
    slow.retain(|n| *n == first || random.one_in(2));
    if is_idle {
        drill.journal.note("pause the load");
        drill.load.pause().await;
    }
    let mut tracers = Vec::new();
    for &n in &slow {
        drill.journal.note(format!("each sync of {} takes {delay:?}", name(n)));
        tracers.push(delay_syncs(drill.site.member(n).process_id(), delay).await);
    }
    drill.changed = std::time::Instant::now();
    if loses_leader_first {
        lose_leader(drill, &mut slow, delay, random).await;
    }
    if delay >= drill.settings.election_timeout / 5 {
        let are_named = async || are_named(drill, &slow).await;
        drill.within(NAMING_TIME, "the signals name each slow disk", are_named).await;
    }
    signals::check(drill, drill.settings.stall_time()).await;
    drill.check_writes().await;
    if !loses_leader_first {
        lose_leader(drill, &mut slow, delay, random).await;
    }
    drill.journal.note("the disks are fast again");
    drop(tracers);
    drill.load.resume();
}

/// Delays each sync of a process, until the result is dropped.
async fn delay_syncs(process_id: u32, delay: Duration) -> Process {
    let mut strace = Command::new("strace");
    strace.args(["-f", "-o", "/dev/null", "-p", &process_id.to_string()]);
    strace.arg(format!("--trace={SYNCS}"));
    strace.arg(format!("--inject={SYNCS}:delay_enter={}", delay.as_micros()));
    let tracer = Process(strace.stderr(Stdio::null()).spawn().expect("drills need `strace`"));
    let status = || std::fs::read_to_string(format!("/proc/{process_id}/status")).unwrap();
    until("strace has attached", async || !status().contains("TracerPid:\t0")).await;
    tracer
}

/// Kills the leader if the others are a quorum, which must then serve. It returns with a fast disk.
async fn lose_leader(
    drill: &mut Drill,
    slow: &mut Vec<usize>,
    delay: Duration,
    random: &mut SplitMix64,
) {
    // This allows for two split votes.
    let (limit, mut leader) = (3 * (2 * drill.settings.election_timeout + 4 * delay), None);
    let find = async || {
        leader = drill.leader().await;
        leader.is_some()
    };
    drill.within(limit, "a member leads", find).await;
    let Some(machine) = leader.filter(|n| drill.truth.can_stop(*n)) else { return };
    let kill = Injection { machine, fault: Fault::Killed };
    faults::inject(drill, kill, random).await;
    slow.retain(|n| *n != machine);
    drill.within(limit, "a leader is elected", async || drill.leader().await.is_some()).await;
    drill.check_writes().await;
    faults::end(drill, kill);
    signals::check(drill, Duration::ZERO).await;
}

async fn are_named(drill: &Drill, slow: &[usize]) -> bool {
    let status = drill.shell().run("member status", COMMAND_LIMIT).await.text();
    for &n in slow {
        let metrics = Metrics::fetch(&drill.site.metrics_address(n), RESPONSE_LIMIT).await;
        if !metrics.is_disk_slow() || !status.contains(&format!("{}: its disk is slow", name(n))) {
            return false;
        }
    }
    true
}

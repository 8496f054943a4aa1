//! Measures a cluster whose keys are written again and again, while old revisions are compacted: its room on the disk,
//! the bytes that it writes, and the latency of puts while checkpoints are written and while a member catches up.

use std::time::{Duration, Instant};

use crate::cluster::{Cluster, MEMBERS, Testbed};
use crate::error::{Error, Result};
use crate::findings::{Figure, median, quantile};
use crate::generator::{self, End};
use crate::interrupt;
use crate::load::{Load, LoadKind};
use crate::number_format::{bytes, micros, short};
use crate::prober::{Probe, Prober};
use crate::sample::{CheckpointThreads, Sample};
use crate::scenarios::costs::without_errors;
use crate::settings::OverwriteSettings;
use crate::site::Site;

/// Clients that write as fast as they can, and the least rate that is expected of them.
const CLIENTS: u32 = 256;
const PER_SECOND_MIN: u64 = 500;
/// Time at the start of a steady load that does not count: its process starts, and its clients connect.
const WARM_UP: Duration = Duration::from_secs(4);
/// Time in which a member must catch up beside that load.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(240);
/// Revisions that each compaction leaves, and the time between two.
const REVISIONS_KEPT: i64 = 1000;
const COMPACTION_INTERVAL: Duration = Duration::from_secs(1);
/// Time in which a member must have written its checkpoint.
const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(120);
/// Time between two looks whether a phase is over. A look at a catch-up is work that no other phase has: two new connections.
const LOOK_INTERVAL: Duration = Duration::from_millis(250);
/// Bytes of a key.
const KEY_BYTES: u32 = 8;

/// The phases of a round, with the names of their figures.
const PHASES: [(Phase, &str); 5] = [
    (Phase::Quiet, "put p99"),
    (Phase::Checkpoint, "p99 beside a checkpoint"),
    (Phase::MemberDown, "p99 with a member down"),
    (Phase::CatchUp(Absence::Paused), "p99 beside a catch-up"),
    (Phase::CatchUp(Absence::Killed), "p99 beside a start and a catch-up"),
];

pub fn measure(site: &mut Site<'_>, settings: &OverwriteSettings) -> Result<Vec<Figure>> {
    let OverwriteSettings { keys, value_bytes, overwrites, rate, rounds, .. } = *settings;
    let load = Load { keys, value_bytes, ..Load::new(LoadKind::Put, CLIENTS) };
    let limit = Duration::from_secs(30 + keys.max(overwrites) / PER_SECOND_MIN);
    let mut run = Run { testbed: site.testbed, cluster: &mut site.cluster, directory: Vec::new() };
    run.at_full_speed(&load, End::Keys { up_to: keys, limit })?;
    run.directory.clear();
    let written = run.at_full_speed(&load, End::Requests { total: overwrites, limit })?;
    let directory = std::mem::take(&mut run.directory);
    run.wait_for_checkpoints()?;
    let load = Load { rate: Some(rate), ..load };
    let rounds = (0..rounds).flat_map(|_| [Absence::Paused, Absence::Killed]);
    let rounds = rounds.map(|absence| run.while_a_member_is_away(&load, settings, absence));
    let rounds = rounds.collect::<Result<Vec<_>>>()?;

    let put_bytes = f64::from(value_bytes + KEY_BYTES);
    let largest = |name, series: Vec<f64>, show| {
        Figure::new(name, quantile(&series, 1.0), show).with_series(series)
    };
    let mut figures = vec![
        Figure::new("live data", keys as f64 * put_bytes, bytes),
        largest("largest directory of a member", directory, bytes),
        Figure::new("bytes written per byte and member", written / put_bytes, short),
    ];
    // All rounds count together, because one stall of the machine decides the p99 of a round.
    figures.extend(PHASES.map(|(phase, name)| {
        let each = rounds.chunks(1).map(|round| p99_during(phase, round)).collect();
        Figure::new(name, p99_during(phase, &rounds), micros).with_series(each)
    }));
    let seconds = rounds.iter().flat_map(|round| round.by_second.iter().copied());
    figures.push(largest("p99 of the worst second", seconds.collect(), micros));
    let times: Vec<f64> = rounds.iter().map(|round| round.catch_up.as_secs_f64() * 1e6).collect();
    figures.push(Figure::new("median catch-up", median(times.clone()), micros).with_series(times));
    Ok(figures.into_iter().map(Figure::detail).collect())
}

/// A steady load, during which a member leaves, returns and catches up.
struct Round {
    /// The latencies of the puts that count, in microseconds.
    latencies: Vec<(Phase, f64)>,
    /// The time from the return of the member until it had caught up.
    catch_up: Duration,
    /// The p99 of each second, in microseconds.
    by_second: Vec<f64>,
}

/// A cluster that is written to, and the room that it took.
struct Run<'a> {
    testbed: &'a Testbed,
    cluster: &'a mut Cluster,
    /// Bytes of the largest directory of a member, each second.
    directory: Vec<f64>,
}

/// The work of the members beside a put.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Quiet,
    Checkpoint,
    MemberDown,
    CatchUp(Absence),
}

/// The reason why a member misses what is written.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Absence {
    /// The member is stopped, and keeps its memory as behind a broken link. Then it only catches up.
    Paused,
    /// The member is killed. Before it catches up it reads its own checkpoint, with one of the cores that all members share here.
    Killed,
}

impl Run<'_> {
    /// Runs a load to its end. Returns the bytes that a member wrote for each put.
    fn at_full_speed(&mut self, load: &Load, end: End) -> Result<f64> {
        let (pids, device) = (self.cluster.pids(), self.testbed.device.as_deref());
        let endpoints = self.cluster.endpoints()?;
        let before = Sample::take(&pids, &[], device)?;
        let mut running = generator::start(load, &self.testbed.programs.raft_kv, &endpoints, end)?;
        self.compact_until(|_| running.is_over())?;
        let report = without_errors(running.wait()?)?;
        let usage = Sample::take(&pids, &[], device)?.since(&before);
        let written = usage.device.map_or(0.0, |device| device.bytes_written as f64);
        Ok(written / MEMBERS as f64 / report.requests as f64)
    }

    /// Measures the latency of puts beside a steady load: for two windows as it is, for some time without a member,
    /// and until that has caught up.
    fn while_a_member_is_away(
        &mut self,
        load: &Load,
        settings: &OverwriteSettings,
        absence: Absence,
    ) -> Result<Round> {
        let leader = self.cluster.leader()?;
        let victim = (leader + 1) % MEMBERS;
        let mut endpoints = self.cluster.all_endpoints();
        endpoints.remove(victim);
        let prober = Prober::start(endpoints.clone(), self.cluster.pids())?;
        let raft_kv = &self.testbed.programs.raft_kv;
        let (window, time_away) = (settings.window, settings.time_away());
        let end = End::After(WARM_UP + 2 * window + time_away + CATCH_UP_TIMEOUT);
        let mut running = generator::start(load, raft_kv, &endpoints, end)?;
        self.compact_for(WARM_UP + 2 * window)?;
        let before = WARM_UP.as_secs_f64()..prober.seconds();
        self.keep_away(victim, absence, time_away)?;
        let back = prober.seconds();
        // Also with what is written meanwhile: until it has what the leader had at the last look.
        let mut goal = None;
        self.compact_until(|cluster| {
            let goal = std::mem::replace(&mut goal, cluster.applied(leader));
            goal.is_some() && cluster.applied(victim) >= goal || running.is_over()
        })?;
        let catch_up = back..prober.seconds();
        if running.is_over() {
            without_errors(running.wait()?)?;
            return Err(Error(format!("a member did not catch up within {CATCH_UP_TIMEOUT:?}")));
        }
        // Memory that the member frees may stall a virtual machine, and must not raise the next round's first figure.
        self.compact_for(window)?;
        without_errors(running.stop()?)?;
        let probes = prober.stop()?;
        let phase = |probe: &Probe| match probe.second {
            second if !(before.start..catch_up.end).contains(&second) => None,
            second if second >= catch_up.start => Some(Phase::CatchUp(absence)),
            second if second >= before.end => Some(Phase::MemberDown),
            _ if probe.beside_checkpoint => Some(Phase::Checkpoint),
            _ => Some(Phase::Quiet),
        };
        let latency = |probe: &Probe| Some((phase(probe)?, probe.micros as f64));
        Ok(Round {
            latencies: probes.iter().filter_map(latency).collect(),
            catch_up: Duration::from_secs_f64(catch_up.end - catch_up.start),
            by_second: by_second(&probes),
        })
    }

    /// Has a member miss what is written for some time, and lets it return.
    fn keep_away(&mut self, member: usize, absence: Absence, time: Duration) -> Result {
        match absence {
            Absence::Paused => self.cluster.pause(member)?,
            Absence::Killed => self.cluster.take_down(member),
        }
        self.compact_for(time)?;
        match absence {
            Absence::Paused => self.cluster.resume(member),
            Absence::Killed => self.cluster.restart(member),
        }
    }

    /// Waits until no member writes a checkpoint: those that are left of the full speed have no rests.
    fn wait_for_checkpoints(&self) -> Result {
        let (start, mut threads) = (Instant::now(), CheckpointThreads::of(&self.cluster.pids()));
        while threads.are_busy() {
            if start.elapsed() > CHECKPOINT_TIMEOUT {
                return Err(Error("a member writes a checkpoint without end".to_owned()));
            }
            interrupt::sleep(Duration::from_millis(100))?;
        }
        Ok(())
    }

    fn compact_for(&mut self, time: Duration) -> Result {
        let start = Instant::now();
        self.compact_until(|_| start.elapsed() >= time)
    }

    /// Compacts every second, and looks at the directories.
    fn compact_until(&mut self, mut is_over: impl FnMut(&Cluster) -> bool) -> Result {
        let mut compacted = Instant::now();
        while !is_over(self.cluster) {
            interrupt::sleep(LOOK_INTERVAL)?;
            if compacted.elapsed() >= COMPACTION_INTERVAL {
                compacted = Instant::now();
                self.cluster.compact(REVISIONS_KEPT);
                self.directory.push(self.cluster.directory_bytes() as f64);
            }
        }
        Ok(())
    }
}

/// Returns the p99 of the puts of one phase, or NaN if the rounds did not have that phase.
fn p99_during(phase: Phase, rounds: &[Round]) -> f64 {
    let puts = rounds.iter().flat_map(|round| &round.latencies).filter(|(of, _)| *of == phase);
    quantile(&puts.map(|(_, micros)| *micros).collect::<Vec<_>>(), 0.99)
}

/// Returns the p99 of each second, and 0 for a second without puts.
fn by_second(probes: &[Probe]) -> Vec<f64> {
    let seconds = probes.iter().map(|probe| probe.second as u64 + 1).max().unwrap_or_default();
    let of_second = |second| probes.iter().filter(move |probe| probe.second as u64 == second);
    (0..seconds).map(|second| crate::prober::quantile(of_second(second), 0.99) as f64).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latencies_are_those_of_their_second() {
        let probe = |second, micros| Probe { second, micros, beside_checkpoint: false };
        let probes = [probe(0.1, 5), probe(2.5, 7), probe(2.6, 9)];
        assert_eq!(by_second(&probes), [5.0, 0.0, 9.0]);
        assert!(p99_during(Phase::Quiet, &[]).is_nan());
    }
}

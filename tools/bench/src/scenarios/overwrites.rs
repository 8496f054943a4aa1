//! Measures a cluster whose keys are written again and again, while old revisions are compacted: its room on the disk,
//! the bytes that it writes, and the latency of puts while checkpoints are written and while a member catches up.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use crate::cluster::{Cluster, MEMBERS, Testbed};
use crate::error::{Error, Result};
use crate::findings::{Figure, median, quantile};
use crate::generator::{self, End};
use crate::interrupt;
use crate::load::{Load, LoadKind};
use crate::number_format::{bytes, micros, short};
use crate::sample::{CheckpointThreads, Sample};
use crate::scenarios::costs::without_errors;
use crate::settings::OverwriteSettings;
use crate::site::{Site, block_on};
use crate::writer::{Plan, Put, Writer};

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
/// Time between two samples of the threads that write checkpoints.
const THREADS_INTERVAL: Duration = Duration::from_millis(10);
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
        let (start, writer) = (Instant::now(), Writer::start_thread(Plan::PROBES, &endpoints)?);
        let raft_kv = &self.testbed.programs.raft_kv;
        let (window, time_away) = (settings.window, settings.time_away());
        let end = End::After(WARM_UP + 2 * window + time_away + CATCH_UP_TIMEOUT);
        let mut running = generator::start(load, raft_kv, &endpoints, end)?;
        let samples = self.compact_and_sample_checkpoints(WARM_UP + 2 * window)?;
        let before = start + WARM_UP..Instant::now();
        self.keep_away(victim, absence, time_away)?;
        let back = Instant::now();
        // Also with what is written meanwhile: until it has what the leader had at the last look.
        let mut goal = None;
        self.compact_until(|cluster| {
            let goal = std::mem::replace(&mut goal, cluster.applied(leader));
            goal.is_some() && cluster.applied(victim) >= goal || running.is_over()
        })?;
        let catch_up = back..Instant::now();
        if running.is_over() {
            without_errors(running.wait()?)?;
            return Err(Error(format!("a member did not catch up within {CATCH_UP_TIMEOUT:?}")));
        }
        // Memory that the member frees may stall a virtual machine, and must not raise the next round's first figure.
        self.compact_for(window)?;
        without_errors(running.stop()?)?;
        let puts = block_on(writer.stop())?;
        let is_beside_checkpoint = |due| {
            let earlier = &samples[..samples.partition_point(|(at, _)| *at <= due)];
            earlier.last().is_some_and(|(_, is_busy)| *is_busy)
        };
        let phase = |put: &Put| match put.due {
            due if !(before.start..catch_up.end).contains(&due) => None,
            due if due >= catch_up.start => Some(Phase::CatchUp(absence)),
            due if due >= before.end => Some(Phase::MemberDown),
            due if is_beside_checkpoint(due) => Some(Phase::Checkpoint),
            _ => Some(Phase::Quiet),
        };
        Ok(Round {
            latencies: puts.iter().filter_map(|put| Some((phase(put)?, put.micros()))).collect(),
            catch_up: catch_up.end - catch_up.start,
            by_second: by_second(&puts, start),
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

    /// Returns for each sample its time, and whether a member was writing a checkpoint.
    fn compact_and_sample_checkpoints(&mut self, time: Duration) -> Result<Vec<(Instant, bool)>> {
        let (mut threads, (running, stop)) =
            (CheckpointThreads::of(&self.cluster.pids()), channel::<()>());
        let sampler = std::thread::spawn(move || {
            let mut samples = Vec::new();
            while stop.recv_timeout(THREADS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
                samples.push((Instant::now(), threads.are_busy()));
            }
            samples
        });
        self.compact_for(time)?;
        drop(running);
        sampler.join().map_err(|_| Error("the sampler of checkpoints panicked".to_owned()))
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

/// Returns the p99 of each second from `start` on, and 0 for a second without puts.
fn by_second(puts: &[Put], start: Instant) -> Vec<f64> {
    let mut seconds: Vec<Vec<f64>> = Vec::new();
    for put in puts {
        let second = (put.due - start).as_secs() as usize;
        seconds.resize(seconds.len().max(second + 1), Vec::new());
        seconds[second].push(put.micros());
    }
    seconds.iter().map(|times| if times.is_empty() { 0.0 } else { quantile(times, 0.99) }).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::writer::Outcome;

    #[test]
    fn latencies_are_those_of_their_second() {
        let start = Instant::now();
        let put = |millis, micros| {
            let due = start + Duration::from_millis(millis);
            let ended = due + Duration::from_micros(micros);
            Put { due, sent: due, ended, outcome: Outcome::Acknowledged(1) }
        };
        let found = by_second(&[put(100, 5), put(2500, 7), put(2600, 9)], start);
        assert_eq!(found.into_iter().map(f64::round).collect::<Vec<_>>(), [5.0, 0.0, 9.0]);
        assert!(p99_during(Phase::Quiet, &[]).is_nan());
    }
}

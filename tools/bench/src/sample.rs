//! Reads counters of processes, the disk and the machine before and after a measurement.

use std::collections::BTreeMap;
use std::fs;
use std::time::{Duration, Instant};

use crate::error::{Context, Error, Result};
use crate::findings::ResourceUsage;
use crate::proc::{self, Device, Processors};

/// Nanoseconds in one of the kernel's ticks, which are hundredths of a second on every machine.
const TICK_NANOS: u64 = 10_000_000;
/// Difference that is normal between ticks and nanoseconds: one tick each of user and system time.
const TICK_SLACK_NANOS: u64 = 2 * TICK_NANOS;
/// Process id that is the parent of the kernel's threads.
const KERNEL_PARENT: u32 = 2;

/// All counters at one moment.
pub struct Sample {
    at: Instant,
    servers: BTreeMap<u32, Process>,
    /// CPU time of the clusters that run but are not measured.
    beside_nanos: u64,
    kernel_nanos: u64,
    /// CPU time of this process and of the load generators that it started.
    own_nanos: u64,
    processors: Processors,
    device: Option<Device>,
}

struct Process {
    tasks: BTreeMap<u32, Task>,
    /// CPU time of all threads that ever ran, from the kernel's ticks.
    ticks_nanos: u64,
    resident_bytes: u64,
    written_bytes: u64,
}

#[derive(Clone, Copy)]
struct Task {
    nanos: u64,
    switches: u64,
}

impl Sample {
    /// Reads the counters of the measured processes, of those `others` them, and of the machine.
    pub fn take(servers: &[u32], others: &[u32], device: Option<&str>) -> Result<Sample> {
        let servers = servers
            .iter()
            .map(|pid| Ok((*pid, Process::read(*pid)?)))
            .collect::<Result<BTreeMap<_, _>>>()?;
        let own = read("/proc/self/stat")?;
        let own_ticks = proc::stat_ticks(&own).zip(proc::stat_ticks_of_children(&own));
        let own_ticks = own_ticks.map(|(own, children)| own + children);
        let processors = proc::processors(&read("/proc/stat")?);
        let disks = read("/proc/diskstats")?;
        Ok(Sample {
            at: Instant::now(),
            servers,
            beside_nanos: others.iter().filter_map(|pid| nanos(&format!("/proc/{pid}"))).sum(),
            kernel_nanos: kernel_nanos()?,
            own_nanos: own_ticks.ok_or_else(|| unexpected_format("/proc/self/stat"))? * TICK_NANOS,
            processors: processors.ok_or_else(|| unexpected_format("/proc/stat"))?,
            device: device.and_then(|name| proc::device(&disks, name)),
        })
    }

    /// Computes the resources used since an earlier sample.
    pub fn since(&self, before: &Sample) -> ResourceUsage {
        let seconds = self.at.duration_since(before.at).as_secs_f64();
        let pairs = || self.servers.iter().map(|(pid, now)| (now, before.servers.get(pid)));
        let server_nanos: u64 = pairs().map(|(now, then)| now.nanos_since(then)).sum();
        let busy = (self.processors.busy - before.processors.busy) * TICK_NANOS;
        let ours = server_nanos
            + self.beside_nanos.saturating_sub(before.beside_nanos)
            + self.kernel_nanos.saturating_sub(before.kernel_nanos)
            + (self.own_nanos - before.own_nanos);
        let cores = |nanos: u64| nanos as f64 / 1e9 / seconds;
        ResourceUsage {
            seconds,
            cpu_micros: server_nanos as f64 / 1e3,
            switches: pairs().map(|(now, then)| now.switches_since(then)).sum::<u64>() as f64,
            resident_bytes: self.resident_bytes(),
            written_bytes: pairs().map(|(now, then)| now.written_since(then)).sum::<u64>() as f64,
            foreign_cores: cores(busy.saturating_sub(ours)),
            stolen_cores: cores((self.processors.stolen - before.processors.stolen) * TICK_NANOS),
            other_cluster_cores: cores(self.beside_nanos.saturating_sub(before.beside_nanos)),
            device: self.device.zip(before.device).map(|(now, then)| Device {
                writes: now.writes - then.writes,
                bytes_written: now.bytes_written - then.bytes_written,
                flushes: now.flushes - then.flushes,
            }),
        }
    }

    /// Resident memory of a server, on average.
    pub fn resident_bytes(&self) -> f64 {
        let all: u64 = self.servers.values().map(|process| process.resident_bytes).sum();
        all as f64 / self.servers.len().max(1) as f64
    }
}

impl Process {
    fn read(pid: u32) -> Result<Process> {
        let folder = format!("/proc/{pid}");
        let mut tasks = BTreeMap::new();
        let entries = fs::read_dir(format!("{folder}/task")).context(&folder)?;
        for name in entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()) {
            let task = format!("{folder}/task/{name}");
            // A thread may end while its folder is read.
            let status = fs::read_to_string(format!("{task}/status")).unwrap_or_default();
            if let (Ok(tid), Some(nanos)) = (name.parse(), schedstat(&task)) {
                tasks.insert(tid, Task { nanos, switches: proc::switches(&status) });
            }
        }
        let stat = format!("{folder}/stat");
        let ticks = proc::stat_ticks(&read(&stat)?).ok_or_else(|| unexpected_format(&stat))?;
        let status = read(&format!("{folder}/status"))?;
        let resident_bytes = proc::resident_bytes(&status)
            .ok_or_else(|| Error(format!("process {pid} has ended")))?;
        let io = format!("{folder}/io");
        let written_bytes = proc::field(&read(&io)?, "write_bytes:");
        let written_bytes = written_bytes.ok_or_else(|| unexpected_format(&io))?;
        Ok(Process { tasks, ticks_nanos: ticks * TICK_NANOS, resident_bytes, written_bytes })
    }

    /// CPU time since an earlier sample. Running threads are counted in nanoseconds. A thread that
    /// ended took its count along; then the process's ticks, which include it, are higher and count
    /// instead.
    fn nanos_since(&self, before: Option<&Process>) -> u64 {
        let then = |tid| before.and_then(|before| before.tasks.get(tid)).map_or(0, |t| t.nanos);
        let exact: u64 =
            self.tasks.iter().map(|(tid, now)| now.nanos.saturating_sub(then(tid))).sum();
        let ticks = self.ticks_nanos - before.map_or(0, |before| before.ticks_nanos);
        if ticks > exact + TICK_SLACK_NANOS { ticks } else { exact }
    }

    fn written_since(&self, before: Option<&Process>) -> u64 {
        self.written_bytes - before.map_or(0, |before| before.written_bytes)
    }

    fn switches_since(&self, before: Option<&Process>) -> u64 {
        let then = |tid| before.and_then(|before| before.tasks.get(tid)).map_or(0, |t| t.switches);
        self.tasks.iter().map(|(tid, now)| now.switches.saturating_sub(then(tid))).sum()
    }
}

fn read(path: &str) -> Result<String> {
    fs::read_to_string(path).context(path)
}

fn unexpected_format(path: &str) -> Error {
    Error(format!("{path} has an unexpected format"))
}

/// The threads that write the checkpoints of our members. etcd has none.
pub struct CheckpointThreads {
    folders: Vec<String>,
    /// The sum of their CPU time, and when it was last seen to grow.
    nanos: u64,
    ran: Instant,
}

impl CheckpointThreads {
    /// Longer than any rest of such a thread.
    const IDLE_AFTER: Duration = Duration::from_millis(80);

    pub fn of(pids: &[u32]) -> CheckpointThreads {
        let tasks = pids.iter().flat_map(|pid| fs::read_dir(format!("/proc/{pid}/task")));
        let folders = tasks.flatten().flatten().map(|task| task.path().display().to_string());
        let is_one = |folder: &String| {
            read(&format!("{folder}/comm")).is_ok_and(|name| name == "checkpoint\n")
        };
        CheckpointThreads {
            folders: folders.filter(is_one).collect(),
            nanos: 0,
            ran: Instant::now(),
        }
    }

    /// Returns whether any has run a moment ago, for somebody who asks often.
    pub fn are_busy(&mut self) -> bool {
        let nanos = self.folders.iter().filter_map(|folder| schedstat(folder)).sum();
        if nanos != self.nanos {
            (self.nanos, self.ran) = (nanos, Instant::now());
        }
        nanos > 0 && self.ran.elapsed() < Self::IDLE_AFTER
    }
}

fn schedstat(folder: &str) -> Option<u64> {
    proc::schedstat_nanos(&fs::read_to_string(format!("{folder}/schedstat")).ok()?)
}

/// CPU time of a process with all its threads, precise to a tick.
fn nanos(folder: &str) -> Option<u64> {
    let stat = fs::read_to_string(format!("{folder}/stat")).ok()?;
    proc::stat_ticks(&stat).map(|ticks| ticks * TICK_NANOS)
}

/// CPU time of the kernel's own threads: much of it is writing to the disk for the servers.
fn kernel_nanos() -> Result<u64> {
    let mut sum = 0;
    for entry in fs::read_dir("/proc").context("/proc")?.flatten() {
        let name = entry.file_name();
        let Some(pid) = name.to_str().filter(|name| name.bytes().all(|b| b.is_ascii_digit()))
        else {
            continue;
        };
        let folder = format!("/proc/{pid}");
        let stat = fs::read_to_string(format!("{folder}/stat")).unwrap_or_default();
        if proc::stat_parent(&stat) == Some(KERNEL_PARENT) {
            sum += schedstat(&folder).unwrap_or(0);
        }
    }
    Ok(sum)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn process(tasks: &[(u32, u64, u64)], ticks_nanos: u64) -> Process {
        let tasks = tasks
            .iter()
            .map(|(tid, nanos, switches)| (*tid, Task { nanos: *nanos, switches: *switches }));
        Process { tasks: tasks.collect(), ticks_nanos, resident_bytes: 0, written_bytes: 0 }
    }

    #[test]
    fn threads_count_exactly_while_none_ends() {
        let before = process(&[(1, 100, 5)], 0);
        let now = process(&[(1, 5_000_100, 9), (2, 7, 2)], 10_000_000);
        assert_eq!(now.nanos_since(Some(&before)), 5_000_007);
        assert_eq!(now.switches_since(Some(&before)), 6);
    }

    #[test]
    fn a_thread_that_ended_is_not_forgotten() {
        let before = process(&[(1, 100, 5)], 0);
        let now = process(&[(1, 5_000_100, 9)], 90_000_000);
        assert_eq!(now.nanos_since(Some(&before)), 90_000_000);
    }

    #[test]
    fn this_machine_can_be_sampled() {
        let us = [std::process::id()];
        let before = Sample::take(&us, &[], None).unwrap();
        let usage = loop {
            let usage = Sample::take(&us, &[], None).unwrap().since(&before);
            if usage.cpu_micros > 5_000.0 {
                break usage;
            }
            assert!(before.at.elapsed().as_secs() < 60, "CPU time does not grow: {usage:?}");
        };
        assert!(usage.resident_bytes > 1e5, "{usage:?}");
    }
}

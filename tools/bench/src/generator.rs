//! Runs the load generator as a process of its own.

use std::io::Read;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process};
use serde_json::Value;

use crate::cluster::command;
use crate::error::{Context, Error, Result};
use crate::findings::LoadReport;
use crate::interrupt;
use crate::load::{Load, LoadKind};

/// How much longer than its planned time a run may take.
const RUN_SLACK: Duration = Duration::from_secs(30);
/// Raft-KV compresses values from this length on, so repeating one would favour it.
const LONG_VALUE_BYTES: u32 = 512;
const NAME: &str = "the load generator";

/// The condition that ends a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum End {
    After(Duration),
    Requests {
        total: u64,
        limit: Duration,
    },
    /// Ends once all keys up to this one are written, in order.
    Keys {
        up_to: u64,
        limit: Duration,
    },
}

/// Runs a load against `endpoints`. Nothing is left out as warm-up: that is a separate run.
pub fn run(load: &Load, raft_kv: &Path, endpoints: &[String], end: End) -> Result<LoadReport> {
    start(load, raft_kv, endpoints, end)?.wait()
}

/// Starts a load against `endpoints`.
pub fn start(load: &Load, raft_kv: &Path, endpoints: &[String], end: End) -> Result<Generator> {
    start_with(load, raft_kv, endpoints, end, &[])
}

/// Starts a load like [`start`], with more flags, which override its own.
pub fn start_with(
    load: &Load,
    raft_kv: &Path,
    endpoints: &[String],
    end: End,
    flags: &[String],
) -> Result<Generator> {
    let mut words = vec![raft_kv.display().to_string(), "bench".to_owned()];
    words.extend(load.kind.words().iter().map(|word| (*word).to_owned()));
    words.extend([
        format!("--clients={}", load.clients),
        format!("--value-size={}", load.value_bytes),
        format!("--endpoints={}", endpoints.join(",")),
        "--key-prefix=".to_owned(),
        "--warm-up=0s".to_owned(),
        "--quiet".to_owned(),
        "--write-out=json".to_owned(),
    ]);
    words.extend(load.rate.map(|rate| format!("--rate={rate}")));
    if load.kind == LoadKind::Put && load.value_bytes >= LONG_VALUE_BYTES {
        words.push("--random-values".to_owned());
    }
    let limit = match end {
        End::After(time) => {
            let millis = time.as_millis();
            words.extend([format!("--duration={millis}ms"), format!("--key-space={}", load.keys)]);
            time
        }
        End::Requests { total, limit } => {
            words.extend([format!("--total={total}"), format!("--key-space={}", load.keys)]);
            limit
        }
        End::Keys { up_to, limit } => {
            words.extend([format!("--total={up_to}"), format!("--key-space={up_to}")]);
            words.push("--sequential".to_owned());
            limit
        }
    };
    words.extend_from_slice(flags);
    let child = command(&words).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
    Ok(Generator { child: child.context(&words[0])?, deadline: Instant::now() + limit + RUN_SLACK })
}

/// A load generator that was started. It is killed when it is dropped.
pub struct Generator {
    child: Child,
    deadline: Instant,
}

impl Generator {
    /// Returns whether the load has ended, or should have long ago.
    pub fn is_over(&mut self) -> bool {
        Instant::now() > self.deadline || !matches!(self.child.try_wait(), Ok(None))
    }

    /// Ends the load now.
    pub fn stop(mut self) -> Result<LoadReport> {
        if !self.is_over() {
            kill_process(Pid::from_child(&self.child), Signal::TERM).context(NAME)?;
        }
        self.report(true)
    }

    /// Waits for the end of the load.
    pub fn wait(self) -> Result<LoadReport> {
        self.report(false)
    }

    fn report(mut self, is_stopped: bool) -> Result<LoadReport> {
        let limit = self.deadline.saturating_duration_since(Instant::now());
        // A few hundred bytes: they fit into the pipes, nobody waits for us to read.
        let ended = interrupt::wait(&mut self.child, limit, NAME)?;
        let (mut out, mut error) = (String::new(), String::new());
        if let Some(mut pipe) = self.child.stdout.take() {
            pipe.read_to_string(&mut out).context("the load generator's answer")?;
        }
        if let Some(mut pipe) = self.child.stderr.take() {
            let _ = pipe.read_to_string(&mut error);
        }
        match serde_json::from_str(&out) {
            Ok(found) if is_stopped || ended.signal().is_none() => parse_report(&found),
            _ => {
                let line = error
                    .lines()
                    .find(|line| !line.trim().is_empty() && !line.starts_with("Warning:"));
                Err(Error(format!("{NAME} ended ({ended}): {}", line.unwrap_or("no answer"))))
            }
        }
    }
}

impl Drop for Generator {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn parse_report(found: &Value) -> Result<LoadReport> {
    let number = |value: &Value, name: &str| {
        let number = value[name].as_f64();
        number.ok_or_else(|| Error(format!("the output of the load generator has no {name}")))
    };
    let latency = |name| number(&found["latency_us"], name).map(|micros| micros as u64);
    let errors = found["errors"].as_object().into_iter().flatten();
    Ok(LoadReport {
        requests: number(found, "requests")? as u64,
        seconds: number(found, "seconds")?,
        per_second: number(found, "requests_per_second")?,
        latency: [latency("p50")?, latency("p99")?, latency("p99.9")?],
        errors: errors.map(|(text, count)| (text.clone(), count.as_u64().unwrap_or(0))).collect(),
        cpu_micros_per_request: found["own_cpu_us_per_request"].as_f64(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_is_parsed() {
        let text = r#"{"load":"put","requests":100,"seconds":2.0,"requests_per_second":50.0,
            "latency_us":{"p50":7,"p90":8,"p99":9,"p99.9":10,"max":11},"reads":0,
            "own_cpu_us_per_request":4.5,"errors":{"Unavailable: no leader":3}}"#;
        let report = parse_report(&serde_json::from_str(text).unwrap()).unwrap();
        assert_eq!((report.requests, report.latency), (100, [7, 9, 10]));
        assert_eq!((report.errors(), report.cpu_micros_per_request), (3, Some(4.5)));
    }

    #[test]
    fn a_report_without_latency_is_an_error() {
        let output = parse_report(&serde_json::json!({ "requests": 1 }));
        assert!(output.unwrap_err().to_string().contains("seconds"));
    }
}

//! Measures failover: the time from a leader's death until a write is acknowledged again, and the
//! outcome of the writes that were sent meanwhile.
//!
//! A writer starts a put every millisecond, whether or not earlier ones are answered, in turn at
//! the two members that will survive. Half a second later the leader is killed.

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::{Duration, Instant};

use raft_kv_client::{Client, Code, Options};
use tokio::task::{JoinSet, LocalSet};
use tokio::time::MissedTickBehavior;

use crate::cluster::{Cluster, MEMBERS};
use crate::error::{Context, Error, Result};
use crate::findings::{Figure, quantile};
use crate::interrupt;
use crate::number_format::{count, micros};
use crate::site::Site;

/// Time between the starts of two puts.
const PUT_INTERVAL: Duration = Duration::from_millis(1);
/// How long puts go on before the kill, and after the first acknowledgement.
const BEFORE: Duration = Duration::from_millis(500);
const AFTER: Duration = Duration::from_millis(500);
/// Timeout of a put.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// Timeout for the cluster to acknowledge a put again.
const RECOVERY_LIMIT: Duration = Duration::from_secs(30);
const KEYS: u64 = 1000;
const VALUE_BYTES: usize = 256;

/// One kill of a leader.
#[derive(Debug, PartialEq)]
struct FailoverRound {
    /// Seconds from the signal to the first acknowledgement of a put that was sent after it.
    seconds: f64,
    /// Puts sent to the survivors, from half a second before the kill on.
    sent: u64,
    /// Puts that got an error.
    refused: u64,
    /// Puts that got no response in time.
    unanswered: u64,
}

/// Kills the leader in each round. The first figure has the time of each round as its series.
pub fn measure(site: &mut Site<'_>, rounds: usize) -> Result<Vec<Figure>> {
    let rounds = (0..rounds).map(|_| round(&mut site.cluster)).collect::<Result<Vec<_>>>()?;
    let times: Vec<f64> = rounds.iter().map(|round| round.seconds * 1e6).collect();
    let time = |name, at| Figure::new(name, quantile(&times, at), micros);
    let sum = |name, puts: fn(&FailoverRound) -> u64| {
        Figure::new(name, rounds.iter().map(puts).sum::<u64>() as f64, count)
    };
    Ok(vec![
        time("median", 0.5).with_series(times.clone()),
        time("shortest", 0.0).detail(),
        time("p90", 0.9).detail(),
        time("longest", 1.0).detail(),
        sum("failed or timed-out puts", |round| round.refused + round.unanswered),
        sum("puts without a response in 5 s", |round| round.unanswered).detail(),
        sum("puts sent", |round| round.sent).detail(),
    ])
}

fn round(cluster: &mut Cluster) -> Result<FailoverRound> {
    cluster.serves()?;
    let leader = cluster.leader()?;
    let survivors: Vec<String> =
        (0..MEMBERS).filter(|n| *n != leader).map(|n| cluster.endpoint(n)).collect();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("no runtime")?;
    let found = LocalSet::new().block_on(&runtime, async {
        let writer = Writer::new(&survivors)?;
        writer.connect().await?;
        writer.run(cluster, leader).await
    })?;
    Ok(found)
}

/// One put, with its times and outcome.
struct PutAttempt {
    sent: Instant,
    answered: Instant,
    answer: PutOutcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PutOutcome {
    Acknowledged,
    Refused,
    Unanswered,
}

struct Writer {
    clients: Vec<Client>,
    value: Vec<u8>,
    attempts: Rc<RefCell<Vec<PutAttempt>>>,
    /// When the leader was killed, and when a put sent after that was acknowledged.
    killed: Rc<Cell<Option<Instant>>>,
    recovered: Rc<Cell<Option<Instant>>>,
}

impl Writer {
    fn new(survivors: &[String]) -> Result<Writer> {
        let options = Options::default().request_timeout(ANSWER_LIMIT);
        // One endpoint each: a client of both would hide silence of the one behind the other.
        let clients = survivors.iter().map(|one| Client::with_options([one], options.clone()));
        Ok(Writer {
            clients: clients.collect::<Result<_, _>>().context("a client")?,
            value: vec![b'v'; VALUE_BYTES],
            attempts: Rc::default(),
            killed: Rc::default(),
            recovered: Rc::default(),
        })
    }

    async fn connect(&self) -> Result {
        for client in &self.clients {
            client.put("connected", "").await.context("a put before the kill")?;
        }
        Ok(())
    }

    async fn run(self, cluster: &mut Cluster, leader: usize) -> Result<FailoverRound> {
        let start = Instant::now();
        let mut tasks = JoinSet::new();
        let mut ticks = tokio::time::interval(PUT_INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Burst);
        for n in 0.. {
            ticks.tick().await;
            interrupt::check()?;
            if self.killed.get().is_none() && start.elapsed() >= BEFORE {
                self.killed.set(Some(cluster.kill(leader)));
            }
            if self.recovered.get().is_some_and(|recovered| recovered.elapsed() > AFTER) {
                break;
            }
            if start.elapsed() > RECOVERY_LIMIT {
                let name = cluster.system.name();
                return Err(Error(format!("{name} did not recover from its leader's death")));
            }
            self.start_put(&mut tasks, n);
        }
        cluster.restart(leader)?;
        while tasks.join_next().await.is_some() {}
        let killed = self.killed.get().unwrap_or(start);
        let round = round_of(&self.attempts.borrow(), killed);
        round.ok_or_else(|| Error("no put was acknowledged".to_owned()))
    }

    fn start_put(&self, tasks: &mut JoinSet<()>, n: u64) {
        let client = self.clients[n as usize % self.clients.len()].clone();
        let (key, value) = (format!("{:08}", n % KEYS), self.value.clone());
        let (attempts, killed) = (Rc::clone(&self.attempts), Rc::clone(&self.killed));
        let recovered = Rc::clone(&self.recovered);
        tasks.spawn_local(async move {
            let sent = Instant::now();
            let answer = match client.put(key, value).await {
                Ok(_) => PutOutcome::Acknowledged,
                Err(error) if error.code() == Code::DeadlineExceeded => PutOutcome::Unanswered,
                Err(_) => PutOutcome::Refused,
            };
            let answered = Instant::now();
            let was_sent_after = killed.get().is_some_and(|killed| sent >= killed);
            if answer == PutOutcome::Acknowledged && was_sent_after && recovered.get().is_none() {
                recovered.set(Some(answered));
            }
            attempts.borrow_mut().push(PutAttempt { sent, answered, answer });
        });
    }
}

/// Summarizes the puts of a round. Only writes that were sent after the kill show recovery: the
/// dead leader may have committed earlier ones.
fn round_of(attempts: &[PutAttempt], killed: Instant) -> Option<FailoverRound> {
    let is_next = |attempt: &&PutAttempt| {
        attempt.sent >= killed && attempt.answer == PutOutcome::Acknowledged
    };
    let first = attempts.iter().filter(is_next).map(|attempt| attempt.answered).min()?;
    let count = |answer| attempts.iter().filter(|attempt| attempt.answer == answer).count() as u64;
    Some(FailoverRound {
        seconds: (first - killed).as_secs_f64(),
        sent: attempts.len() as u64,
        refused: count(PutOutcome::Refused),
        unanswered: count(PutOutcome::Unanswered),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_writes_after_the_kill_show_recovery() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let attempt =
            |sent, answered, answer| PutAttempt { sent: at(sent), answered: at(answered), answer };
        let attempts = [
            attempt(90, 101, PutOutcome::Acknowledged),
            attempt(110, 5110, PutOutcome::Unanswered),
            attempt(120, 130, PutOutcome::Refused),
            attempt(140, 400, PutOutcome::Acknowledged),
            attempt(150, 350, PutOutcome::Acknowledged),
        ];
        let round = round_of(&attempts, at(100)).unwrap();
        assert_eq!(round, FailoverRound { seconds: 0.25, sent: 5, refused: 1, unanswered: 1 });
        assert_eq!(round_of(&attempts[..3], at(100)), None);
    }
}

//! The clients that run during a drill: writers of unique keys, watchers of them, and lock holders.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use bytes::Bytes;
use raft_kv_client::{Client, Error, Event, Get, KeyValue, Options, Watch};
use splitmix64::SplitMix64;
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::sleep;

use super::locks::{self, Holders};
use super::settings::MACHINES;
use super::site::Site;
use crate::support::store::until;

/// The prefix that the user `app` may read and write.
pub const PREFIX: &str = "load/";
pub const PASSWORD: &str = "secret";
/// The prefix of the writers' keys. Each is put once, with [`value_of`] it.
pub const KEYS: &str = "load/keys/";
pub const BALLAST_BYTES_PER_SECOND: u64 = 256 << 10;

/// Number of writers, of watchers, and of clients that contend for the lock.
const CLIENTS: usize = 3;
const WRITE_PAUSE: Duration = Duration::from_millis(100);

/// Returns the value of a writer's key. It is long enough to be read from the data files.
pub fn value_of(key: &[u8]) -> Vec<u8> {
    key.iter().copied().cycle().take(512).collect()
}

/// The result of a put, as its writer saw it.
#[derive(Clone, Copy, Debug)]
pub enum PutOutcome {
    Acknowledged { revision: i64 },
    NotApplied,
    Unknown,
}

/// The state that the clients share with the drill; all run on one thread.
#[derive(Default)]
pub struct Record {
    /// The revision after which the watches begin.
    pub start_revision: i64,
    pub puts: RefCell<BTreeMap<Bytes, PutOutcome>>,
    /// The events that each watcher has received.
    pub events: [RefCell<Vec<KeyValue>>; CLIENTS],
    pub holders: Holders,
    /// The machines that writers send to.
    targets: RefCell<Vec<usize>>,
    is_paused: Cell<bool>,
    /// Number of clients that are in a put, or hold or await the lock.
    busy: Cell<usize>,
}

pub struct Load {
    pub record: Rc<Record>,
    tasks: JoinSet<()>,
    ballast: Option<AbortHandle>,
}

impl Load {
    /// Starts new clients. Keys that exist already count as acknowledged.
    pub async fn start(site: &Site, voters: &[usize]) -> Load {
        let existing = site.root(voters).get(Get::prefix(KEYS)).await.unwrap();
        let outcome =
            |kv: KeyValue| (kv.key, PutOutcome::Acknowledged { revision: kv.mod_revision });
        let record = Rc::new(Record {
            start_revision: existing.header.unwrap().revision,
            puts: RefCell::new(existing.kvs.into_iter().map(outcome).collect()),
            targets: RefCell::new(voters.to_vec()),
            ..Record::default()
        });
        let mut tasks = JoinSet::new();
        for n in 0..CLIENTS {
            // The first client is known by its certificate, and the others log in.
            let options =
                if n == 0 { Options::default() } else { Options::default().user("app", PASSWORD) };
            let client = |machines: &[usize]| site.client(machines, "app", options.clone());
            let all: Vec<usize> = (n..n + MACHINES).map(|machine| machine % MACHINES).collect();
            let singles = (0..MACHINES).map(|machine| client(&[machine])).collect();
            tasks.spawn_local(write(record.clone(), n, singles));
            tasks.spawn_local(watch(record.clone(), n, client(&all)));
            tasks.spawn_local(contend(record.clone(), client(&all)));
        }
        Load { record, tasks, ballast: None }
    }

    pub fn direct_to(&self, machines: &[usize]) {
        self.record.targets.replace(machines.to_vec());
    }

    /// Returns once no client writes or renews a lease. The watches stay open.
    pub async fn pause(&self) {
        self.record.is_paused.set(true);
        until("the clients have finished", async || self.record.busy.get() == 0).await;
    }

    pub fn resume(&self) {
        self.record.is_paused.set(false);
    }

    /// Ends all clients.
    pub async fn stop(&mut self) {
        self.check_tasks();
        self.tasks.shutdown().await;
    }

    /// Writes four seconds' worth of ballast at once, and then continues at the ballast's rate.
    pub async fn start_ballast(&mut self, client: Client) {
        let mut random = SplitMix64::new(0);
        let value: Bytes = (0..BALLAST_BYTES_PER_SECOND).map(|_| random.next() as u8).collect();
        for _ in 0..4 {
            until("ballast is written", async || client.put("ballast", &value).await.is_ok()).await;
        }
        self.ballast = Some(self.tasks.spawn_local(async move {
            let mut seconds = tokio::time::interval(Duration::from_secs(1));
            loop {
                seconds.tick().await;
                let _ = client.put("ballast", &value).await;
            }
        }));
    }

    pub fn stop_ballast(&mut self) {
        self.ballast.take().inspect(|task| task.abort());
    }

    /// Passes on the panic of a client that has found a violation.
    pub fn check_tasks(&mut self) {
        while let Some(ended) = self.tasks.try_join_next() {
            if let Some(panic) = ended.err().and_then(|error| error.try_into_panic().ok()) {
                std::panic::resume_unwind(panic);
            }
        }
    }
}

impl Record {
    /// Returns the revision up to which all watchers have received their events.
    pub fn watched_revision(&self) -> i64 {
        let last = |events: &RefCell<Vec<KeyValue>>| {
            events.borrow().last().map_or(self.start_revision, |kv| kv.mod_revision)
        };
        self.events.iter().map(last).min().unwrap()
    }

    /// Runs one step of a client, as soon as the load is not paused.
    async fn step(&self, step: impl Future<Output = ()>) {
        sleep(WRITE_PAUSE).await;
        while self.is_paused.get() {
            sleep(WRITE_PAUSE).await;
        }
        self.busy.set(self.busy.get() + 1);
        step.await;
        self.busy.set(self.busy.get() - 1);
    }
}

/// Puts new keys at all members in turn, so that faulty members receive writes too.
async fn write(record: Rc<Record>, writer: usize, clients: Vec<Client>) {
    let mut latest = record.start_revision;
    for n in 0.. {
        let put = async {
            let key = Bytes::from(format!("{KEYS}{}-{writer}-{n}", record.start_revision));
            let targets = record.targets.borrow().clone();
            let outcome = match clients[targets[(n + writer) % targets.len()]]
                .put(&key, value_of(key.as_ref()))
                .await
            {
                Ok(response) => {
                    let revision = response.header.unwrap().revision;
                    assert!(revision > latest, "{key:?} got revision {revision} after {latest}");
                    latest = revision;
                    PutOutcome::Acknowledged { revision }
                }
                Err(Error::OutcomeUnknown { .. }) => PutOutcome::Unknown,
                Err(_) => PutOutcome::NotApplied,
            };
            record.puts.borrow_mut().insert(key, outcome);
        };
        record.step(put).await;
    }
}

/// Records the events of one watch, which must outlive all faults.
async fn watch(record: Rc<Record>, watcher: usize, client: Client) {
    let request = Watch::prefix(KEYS).start_revision(record.start_revision + 1);
    let mut stream = loop {
        match client.watch(request.clone()).await {
            Ok(stream) => break stream,
            Err(Error::Unavailable { .. } | Error::Unreachable { .. }) => sleep(WRITE_PAUSE).await,
            Err(error) => panic!("a watch was refused: {error}"),
        }
    };
    loop {
        let changes =
            stream.changes().await.unwrap_or_else(|error| panic!("a watch ended: {error}"));
        for event in changes.events {
            let Event::Put { kv, .. } = event else { panic!("no client deletes keys: {event:?}") };
            record.events[watcher].borrow_mut().push(kv);
        }
    }
}

async fn contend(record: Rc<Record>, client: Client) {
    loop {
        record.step(locks::take_turn(&record.holders, &client)).await;
    }
}

//! The sample data and the light load of `--demo`.

mod samples;

use raft_kv_client::{Client, Error, Get, Lock, Options, Put, Tls, Txn, Watch};
use std::time::Duration;
use tokio::time::sleep;

use super::error::{self, Context};
use crate::cert::Subject;
use samples::{NODES, PODS, SERVICES};

/// The pause between two rounds of the load.
const ROUND: Duration = Duration::from_millis(100);
/// The pause after an error, which is expected whenever a member is killed.
const RETRY_PAUSE: Duration = Duration::from_millis(500);
/// The time for which a worker holds the lock.
const HOLD_TIME: Duration = Duration::from_secs(8);
/// Number of revisions that are kept, which the load writes in some hours.
const REVISIONS_KEPT: i64 = 200_000;

/// Writes the samples unless they exist, and starts the load. It runs until the process exits.
pub fn start(members: &super::client::Client) -> error::Result {
    let mut options = Options::default();
    if let Some(directory) = &members.certificates {
        let [ca, certificate, key] = directory.files_of(&Subject::root());
        options = options.tls(Tls::new().ca_file(ca).identity_files(certificate, key));
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("cannot start the async runtime")?;
    let filled = tasks::block_on(&runtime, async {
        let endpoints: Vec<&str> = members.endpoints.split(',').collect();
        let client = Client::with_options(&endpoints[..], options)?;
        fill(&client).await.map(|()| client)
    });
    let client = filled.context("cannot write the sample data")?;
    std::thread::spawn(move || tasks::block_on(&runtime, load(client)));
    Ok(())
}

async fn fill(client: &Client) -> Result<(), Error> {
    if client.get(Get::prefix("/config/").count_only()).await?.count > 0 {
        return Ok(());
    }
    for chunk in samples::objects().chunks(100) {
        let puts = chunk.iter().map(|(key, value)| Put::new(key.as_str(), value.clone()));
        client.txn(puts.fold(Txn::new(), Txn::then)).await?;
    }
    for version in 0..4 {
        for service in SERVICES {
            client.put(format!("/config/{service}"), samples::config(service, version)).await?;
        }
    }
    Ok(())
}

async fn load(client: Client) {
    for (n, service) in SERVICES.into_iter().enumerate() {
        let client = client.clone();
        tasks::spawn(async move {
            tokio::join!(
                repeat(|| register(&client, service, n)),
                repeat(|| work(&client, service, n)),
                repeat(|| watch(&client, service)),
            );
        });
    }
    for n in 0.. {
        let pause = if round(&client, n).await.is_ok() { ROUND } else { RETRY_PAUSE };
        sleep(pause).await;
    }
}

async fn repeat<F: Future<Output = Result<(), Error>>>(step: impl Fn() -> F) {
    loop {
        if step().await.is_err() {
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// Keeps the address of a service under a lease.
async fn register(client: &Client, service: &str, n: usize) -> Result<(), Error> {
    let lease = client.keep_lease(15).await?;
    let put = Put::new(format!("/services/{service}/1"), format!("10.0.1.{}:8080", 10 + n));
    client.put_with(put.lease(lease.id())).await?;
    lease.lost().await;
    Ok(())
}

/// Waits for a lock, or for the lead in an election, and holds it for a while.
async fn work(client: &Client, service: &str, n: usize) -> Result<(), Error> {
    let lock = match n % 2 {
        0 => Lock::new("/locks/migration"),
        _ => Lock::new("/elections/scheduler").value(service),
    };
    let guard = client.lock(lock.ttl(20)).await?;
    sleep(HOLD_TIME).await;
    guard.unlock().await
}

async fn watch(client: &Client, service: &str) -> Result<(), Error> {
    let mut stream = client.watch(Watch::prefix(format!("/registry/pods/{service}/"))).await?;
    loop {
        stream.changes().await?;
    }
}

/// Makes the requests of the `n`th round.
async fn round(client: &Client, n: usize) -> Result<(), Error> {
    let service = SERVICES[n % SERVICES.len()];
    client.get(format!("/config/{service}")).await?;
    client.get(Get::prefix("/services/")).await?;
    let (key, value) = match n % 3 {
        0 => samples::node(n / 3 % NODES, n),
        _ => samples::pod(n * 7 % PODS, n),
    };
    let revision = client.put(key, value).await?.header.unwrap_or_default().revision;
    if n.is_multiple_of(50) {
        // This lease is not renewed, so it expires.
        let lease = client.grant_lease(30).await?.id;
        client.put_with(Put::new(format!("/sessions/{revision:06}"), service).lease(lease)).await?;
    }
    if n.is_multiple_of(10_000) && revision > REVISIONS_KEPT {
        client.compact(revision - REVISIONS_KEPT, false).await?;
    }
    Ok(())
}

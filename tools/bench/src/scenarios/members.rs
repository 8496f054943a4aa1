//! Measures what clients notice while members join, are replaced, and are restarted.

use std::time::{Duration, Instant};

use raft_kv_client::{Client, Get};
use tokio::sync::watch;
use tokio::task::JoinSet;

use crate::cluster::{Cluster, MEMBERS};
use crate::error::{Context, Error, Result};
use crate::findings::Figure;
use crate::generator::End;
use crate::interrupt;
use crate::load::{Load, LoadKind};
use crate::number_format::{bytes, count, micros};
use crate::settings::ScenarioSizes;
use crate::site::{Site, block_on};

/// Bytes of each value of the data that a new member gets.
const VALUE_BYTES: u32 = 16 << 10;
/// Time in which that data must be written.
const FILL_LIMIT: Duration = Duration::from_secs(300);
/// Clients, spread over the members, and the pause of each between two puts.
const CLIENTS: usize = 12;
const PAUSE: Duration = Duration::from_millis(10);
/// Time for which clients go on before and after each step.
const REST: Duration = Duration::from_millis(500);

/// The puts of one client.
#[derive(Default)]
struct Puts {
    acknowledged: i64,
    /// Attempts that ended with an error, and were repeated.
    failed: u64,
    /// The longest time from the first attempt to the acknowledgement.
    longest: Duration,
    /// Acknowledged keys that are not there in the end.
    lost: i64,
}

pub fn join_title(sizes: &ScenarioSizes) -> String {
    let size = bytes(sizes.join_keys as f64 * f64::from(VALUE_BYTES));
    format!("Joining a cluster with {size} of data")
}

/// Has a fourth member join a cluster with much data.
pub fn join(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    let (keys, testbed) = (site.sizes.join_keys, site.testbed);
    let fill = Load { keys, value_bytes: VALUE_BYTES, ..Load::new(LoadKind::Put, 16) };
    block_on(site.drive(fill, End::Keys { up_to: keys, limit: FILL_LIMIT }))?;
    interrupt::sleep(site.sizes.window)?;
    let mut time = Duration::ZERO;
    let mut figures = under_load(&mut site.cluster, 1, |cluster, _| {
        cluster.join(testbed).map(|took| time = took)
    })?;
    figures.insert(
        0,
        Figure::new("time until it is a serving voter", time.as_micros() as f64, micros),
    );
    Ok(figures)
}

/// Replaces all members, one after the other.
pub fn replace(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    under_load(&mut site.cluster, 2 * MEMBERS, |cluster, step| match step % 2 {
        0 => cluster.join(site.testbed).map(drop),
        _ => cluster.remove_oldest(),
    })
}

/// Stops and starts all members, one after the other.
pub fn restart(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    under_load(&mut site.cluster, MEMBERS, Cluster::restart_gently)
}

/// Takes steps while clients put. They are told the members after each step, so one that goes has clients.
fn under_load(
    cluster: &mut Cluster,
    steps: usize,
    mut take: impl FnMut(&mut Cluster, usize) -> Result,
) -> Result<Vec<Figure>> {
    let (endpoints, told) = watch::channel(cluster.all_endpoints());
    let clients = std::thread::spawn(move || {
        block_on(async {
            let clients: JoinSet<_> = (0..CLIENTS).map(|n| put_new_keys(n, told.clone())).collect();
            clients.join_all().await.into_iter().collect::<Result<Vec<Puts>>>()
        })
    });
    interrupt::sleep(REST)?;
    for step in 0..steps {
        take(cluster, step)?;
        endpoints.send_replace(cluster.all_endpoints());
        interrupt::sleep(REST)?;
    }
    drop(endpoints);
    let puts = clients.join().map_err(|_| Error("the clients' thread panicked".to_owned()))??;
    let longest = puts.iter().map(|puts| puts.longest).max().unwrap_or_default();
    Ok(vec![
        Figure::new("longest put, including retries", longest.as_micros() as f64, micros),
        Figure::new("failed puts", puts.iter().map(|puts| puts.failed as f64).sum(), count),
        Figure::new("lost puts", puts.iter().map(|puts| puts.lost as f64).sum(), count),
    ])
}

/// Puts one new key after the other until the sender of `endpoints` is dropped, then counts them.
async fn put_new_keys(number: usize, mut endpoints: watch::Receiver<Vec<String>>) -> Result<Puts> {
    let connect = |endpoints: &[String]| {
        let (last, first) = endpoints.split_at(number % endpoints.len());
        Client::new([first, last].concat()).context("a client")
    };
    let mut client = connect(&endpoints.borrow())?;
    let (mut puts, mut began) = (Puts::default(), None);
    let key = |n: i64| format!("client-{number}/{n:012}");
    while let Ok(has_changed) = endpoints.has_changed() {
        if has_changed {
            client = connect(&endpoints.borrow_and_update())?;
        }
        let since = *began.get_or_insert_with(Instant::now);
        match client.put(key(puts.acknowledged), vec![b'v'; 256]).await {
            Ok(_) => (puts.acknowledged, began) = (puts.acknowledged + 1, None),
            Err(_) => puts.failed += 1,
        }
        puts.longest = puts.longest.max(since.elapsed());
        tokio::time::sleep(PAUSE).await;
    }
    let found = client.get(Get::range(key(0), key(puts.acknowledged)).count_only()).await;
    Ok(Puts { lost: puts.acknowledged - found.context("counting keys")?.count, ..puts })
}

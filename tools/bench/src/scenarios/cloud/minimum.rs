//! Measures the steps that a request must wait for, without a server, and adds them up.

use std::fs::File;
use std::io::{self, IoSlice, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::OFlags;
use rustix::io::{ReadWriteFlags, pwritev2};

use crate::cluster::{DelayedDisk, Delays, Testbed};
use crate::delay_proxy::DelayProxy;
use crate::error::{Context, Result};
use crate::findings::{Figure, median};
use crate::load::LoadKind;
use crate::number_format::micros;

const MESSAGE_BYTES: usize = 256;
/// Minimum number of samples of a step, however long it takes.
const SAMPLES_MIN: usize = 21;

/// A block that is aligned for `O_DIRECT`.
#[repr(align(4096))]
struct Block([u8; 4096]);

/// The median time of each step, in microseconds.
pub struct Steps {
    client_round_trip: f64,
    peer_round_trip: f64,
    /// A write with `O_DIRECT` and `RWF_DSYNC`, as Raft-KV syncs.
    direct_sync: f64,
    /// A write and `fdatasync`, as etcd syncs.
    buffered_sync: f64,
}

impl Steps {
    /// Measures each step for `time`, through a proxy and on a disk like those of the members.
    pub fn measure(testbed: &Testbed, delays: Delays, time: Duration) -> Result<Steps> {
        let folder = testbed.folder("minimum")?;
        let data = folder.path().join("disk");
        let disk = delays.sync.map(|sync| DelayedDisk::mount(testbed, &data, sync)).transpose()?;
        let file = if disk.is_some() { &data } else { folder.path() }.join("block");
        let [direct_sync, buffered_sync] = syncs(&file, time).context(file.display())?;
        Ok(Steps {
            client_round_trip: round_trip(None, time)?,
            peer_round_trip: round_trip(delays.round_trip, time)?,
            direct_sync,
            buffered_sync,
        })
    }

    /// Returns the minimum latency of a request: at any member, one round trip to a quorum. The
    /// members sync a put at the same time.
    pub fn minimum(&self, kind: LoadKind) -> f64 {
        let sync =
            if kind == LoadKind::Put { self.direct_sync.min(self.buffered_sync) } else { 0.0 };
        self.client_round_trip + self.peer_round_trip + sync
    }

    pub fn figures(&self) -> [Figure; 4] {
        [
            Figure::new("bare client round trip", self.client_round_trip, micros),
            Figure::new("bare peer round trip", self.peer_round_trip, micros),
            Figure::new("bare direct sync", self.direct_sync, micros),
            Figure::new("bare write and fdatasync", self.buffered_sync, micros),
        ]
    }
}

/// Overwrites one block durably, first directly and then through the page cache.
fn syncs(path: &Path, time: Duration) -> io::Result<[f64; 2]> {
    let (block, buffered) = (Block([7; 4096]), File::create_new(path)?);
    let direct =
        File::options().write(true).custom_flags(OFlags::DIRECT.bits() as i32).open(path)?;
    let slices = [IoSlice::new(&block.0)];
    Ok([
        median_time(time, || Ok(pwritev2(&direct, &slices, 0, ReadWriteFlags::DSYNC).map(drop)?))?,
        median_time(time, || buffered.write_all_at(&block.0, 0).and(buffered.sync_data()))?,
    ])
}

/// Sends messages to a thread that echoes them, through a proxy if there is a `delay`.
fn round_trip(delay: Option<Duration>, time: Duration) -> Result<f64> {
    let listener = TcpListener::bind("127.0.0.1:0").context("the echo server")?;
    let address = listener.local_addr().context("the echo server")?;
    let proxy =
        delay.map(|delay| DelayProxy::start(&address.to_string(), delay / 2)).transpose()?;
    let echoes = || {
        let mut client = TcpStream::connect(proxy.as_ref().map_or(address, |it| it.address))?;
        let (server, _) = listener.accept()?;
        client.set_nodelay(true)?;
        server.set_nodelay(true)?;
        std::thread::spawn(move || io::copy(&mut &server, &mut &server));
        let mut message = [0; MESSAGE_BYTES];
        median_time(time, || {
            client.write_all(&message)?;
            client.read_exact(&mut message)
        })
    };
    echoes().context("the echo server")
}

/// Repeats a step for `time`, and returns its median in microseconds.
fn median_time(time: Duration, mut step: impl FnMut() -> io::Result<()>) -> io::Result<f64> {
    let (start, mut samples) = (Instant::now(), Vec::new());
    while start.elapsed() < time || samples.len() < SAMPLES_MIN {
        let before = Instant::now();
        step()?;
        samples.push(before.elapsed().as_secs_f64() * 1e6);
    }
    Ok(median(samples))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn minimum_counts_faster_sync_for_puts() {
        let steps = Steps {
            client_round_trip: 30.0,
            peer_round_trip: 1000.0,
            direct_sync: 2100.0,
            buffered_sync: 2200.0,
        };
        assert_eq!(
            [LoadKind::Put, LoadKind::Get].map(|kind| steps.minimum(kind)),
            [3130.0, 1030.0]
        );
    }
}

//! Measures the disk's sync: how fast a block that exists already can be made durable.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::time::{Duration, Instant};

use hdrhistogram::Histogram;

use super::{histogram, micros};
use crate::cluster::Testbed;
use crate::error::{Context, Error, Result};
use crate::findings::Syncs;
use crate::interrupt;
use crate::sample::Sample;

/// Size of one overwritten block, and of the file that contains it.
const BLOCK_BYTES: u64 = 4096;
const FILE_BYTES: u64 = 16 << 20;

pub fn measure(testbed: &Testbed, writers: usize, time: Duration) -> Result<Syncs> {
    interrupt::check()?;
    let folder = testbed.folder("disk")?;
    let files = (0..writers)
        .map(|n| prepared(&folder.path().join(n.to_string())))
        .collect::<Result<Vec<File>>>()?;
    let before = Sample::take(&[], &[], None)?;
    let start = Instant::now();
    let found = std::thread::scope(|scope| {
        let threads: Vec<_> =
            files.iter().map(|file| scope.spawn(move || overwrite(file, start + time))).collect();
        let ended = threads.into_iter().map(|thread| thread.join());
        ended
            .map(|ended| ended.map_err(|_| Error("a writer panicked".to_owned()))?)
            .collect::<Result<Vec<_>>>()
    })?;
    let mut all = histogram();
    found.iter().try_for_each(|one| all.add(one)).context("latencies")?;
    Ok(Syncs {
        writers,
        per_second: all.len() as f64 / start.elapsed().as_secs_f64(),
        p50: all.value_at_quantile(0.5),
        p99: all.value_at_quantile(0.99),
        is_noisy: Sample::take(&[], &[], None)?.since(&before).is_noisy(),
    })
}

fn prepared(path: &Path) -> Result<File> {
    let file = File::create_new(path).context(path.display())?;
    let filled = file.write_all_at(&vec![0; FILE_BYTES as usize], 0);
    filled.and_then(|()| file.sync_all()).context(path.display())?;
    Ok(file)
}

fn overwrite(file: &File, end: Instant) -> Result<Histogram<u64>> {
    let block = [7; BLOCK_BYTES as usize];
    let mut found = histogram();
    for n in 0.. {
        let before = Instant::now();
        if before > end {
            break;
        }
        let written = file.write_all_at(&block, n % (FILE_BYTES / BLOCK_BYTES) * BLOCK_BYTES);
        written.and_then(|()| file.sync_data()).context("the disk")?;
        found.saturating_record(micros(before.elapsed()));
    }
    Ok(found)
}

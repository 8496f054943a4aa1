//! Measures continuous backup and snapshots, and the restores from them.

use std::fs;
use std::path::Path;
use std::time::{Duration, Instant};

use super::{CLIENTS, STEP_LIMIT, cpu_per_put, drive, request, words};
use crate::cluster::{Cluster, Layout, run};
use crate::error::{Context, Error, Result};
use crate::findings::Figure;
use crate::generator::End;
use crate::load::{Load, LoadKind};
use crate::number_format::{bytes, micros};
use crate::site::Site;
use crate::system::System;
use crate::{interrupt, proc};

/// Bytes of each value that is restored.
pub const VALUE_BYTES: u32 = 1 << 10;
/// The flag of the load generator for values that an archive cannot compress.
const RANDOM: [&str; 1] = ["--random-values"];
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Returns the CPU time of puts with an encrypted backup to a directory, relative to that without
/// one, and the time of a restore.
pub fn continuous(site: &Site<'_>) -> Result<Vec<Figure>> {
    let folder = site.testbed.folder("backup")?;
    let path = |name| folder.path().join(name).display().to_string();
    let backup = words(&site.testbed.programs.tool(System::RaftKv, ""), &["backup"]);
    run(&words(&backup, &["keygen", &path("key")]), STEP_LIMIT)?;
    let flags = |archive| {
        vec![
            format!("--backup-url=file://{}", path(archive)),
            format!("--backup-key-file={}", path("key")),
        ]
    };
    let start = |archive| {
        let flags = |_: &Path| flags(archive);
        site.testbed.start_with(System::RaftKv, &Layout { flags: &flags, ..Layout::USUAL })
    };
    let plain = cpu_per_put(site, &site.cluster, &RANDOM)?;
    let cluster = start("puts")?;
    let archived = cpu_per_put(site, &cluster, &RANDOM)?;
    // A backup that fails costs little.
    until_archived(&cluster)?;
    drop(cluster);

    let cluster = start("large")?;
    fill(site, &cluster, &RANDOM)?;
    until_archived(&cluster)?;
    drop(cluster);
    let restore = words(&backup, &["restore", "--data-dir", &path("restored")]);
    let restore = timed(|| run(&[restore, flags("large")].concat(), STEP_LIMIT))?;
    Ok(vec![
        Figure::relative("relative CPU per put", archived / plain),
        Figure::new("`backup restore`", restore, micros),
    ])
}

/// Saves the site's only member with its system's own tools, and restores it in its place.
pub fn snapshot(site: &mut Site<'_>) -> Result<Vec<Figure>> {
    fill(site, &site.cluster, &[])?;
    let (programs, cluster) = (&site.testbed.programs, &mut site.cluster);
    let folder = site.testbed.folder("snapshot")?;
    let file = folder.path().join("snapshot").display().to_string();

    // This resets the peak of the resident memory.
    let peak = format!("/proc/{}/clear_refs", cluster.pids()[0]);
    fs::write(&peak, "5").context(peak)?;
    let resident = cluster.memory(0, proc::resident_bytes)?;
    let save = ["--endpoints", &site.endpoints[0], "snapshot", "save", &file];
    let save = words(&programs.tool(cluster.system, "etcdctl"), &save);
    let save = timed(|| run(&save, STEP_LIMIT))?;
    let extra = cluster.memory(0, proc::resident_bytes_max)?.saturating_sub(resident);

    cluster.take_down(0);
    fs::remove_dir_all(&cluster.folders()[0]).context("the member's data directory")?;
    let restore = words(&programs.tool(cluster.system, "etcdutl"), &["snapshot", "restore", &file]);
    let restore = timed(|| {
        run(&[restore, cluster.restore_flags(0)].concat(), STEP_LIMIT)?;
        cluster.restart(0)?;
        cluster.serves()
    })?;
    Ok(vec![
        Figure::new("`snapshot save`", save, micros),
        Figure::new("extra resident memory meanwhile", extra as f64, bytes),
        Figure::new("restore and start, to the first read", restore, micros),
    ])
}

fn fill(site: &Site<'_>, cluster: &Cluster, flags: &[&str]) -> Result {
    let load = Load { value_bytes: VALUE_BYTES, ..Load::new(LoadKind::Put, CLIENTS) };
    let end = End::Keys { up_to: site.sizes.restored_keys, limit: STEP_LIMIT };
    drive(site, cluster, &load, end, flags).map(drop)
}

/// Waits until the archive has all writes.
fn until_archived(cluster: &Cluster) -> Result {
    let start = Instant::now();
    let revision = request(cluster, "a read", async |client| client.get("any").await)?;
    let revision = revision.header.map_or(0, |header| header.revision);
    loop {
        // Only the leader knows the archive.
        let archived = request(cluster, "the backup's status", async |client| {
            let mut archived = 0;
            for endpoint in cluster.all_endpoints() {
                client.set_endpoints(endpoint)?;
                archived = client.backup_status().await?.archived_revision.max(archived);
            }
            Ok(archived)
        });
        if archived? >= revision {
            return Ok(());
        }
        if start.elapsed() > STEP_LIMIT {
            return Err(Error(format!("revision {revision} is not archived after {STEP_LIMIT:?}")));
        }
        interrupt::sleep(POLL_INTERVAL)?;
    }
}

/// Returns the microseconds that a step takes, without the writeback of earlier steps.
fn timed(step: impl FnOnce() -> Result) -> Result<f64> {
    rustix::fs::sync();
    let start = Instant::now();
    step()?;
    Ok(start.elapsed().as_secs_f64() * 1e6)
}

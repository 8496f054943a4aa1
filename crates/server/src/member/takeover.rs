//! Turns the data directory of a stopped etcd, which was its cluster's only member, into a member's.

use crate::base::cluster::{Cluster, voter};
use crate::base::identity::Id;
use crate::base::limits::PROGRESS_INTERVAL;
use crate::datadir::etcd_files::{EtcdFiles, SET_ASIDE};
use crate::datadir::layout::DataDir;
use crate::datadir::scratch;
use crate::member::cancel::Cancelled;
use crate::member::restore::fill_part;
use crate::settings::Config;
use crate::settings::memory::mebibytes;
use replica::Dataset;
use snapshot::{Contents, HashCheck};
use std::io;
use std::time::Instant;
use store::Store;
use tracing::info;
use whole_files::Part;

/// Replaces etcd's files by those of a member with the same data and ids, and returns its cluster.
pub(super) fn take_over(
    etcd: EtcdFiles,
    (config, dir): (&Config, &DataDir),
    cancelled: Cancelled<'_>,
) -> io::Result<Cluster> {
    let (cache, mut reading) =
        (scratch::cache(&dir.files), log_progress("reading etcd's database"));
    let contents = snapshot::load(&etcd.database, HashCheck::Skipped, &cache, &mut reading)
        .map_err(|error| io::Error::other(format!("member/snap/db: {error}")))?;
    let ids = (etcd.log_after(contents.etcd.applied))
        .and_then(|log| snapshot::check_takeover(&contents, &log))
        .map_err(io::Error::other)?;
    let Contents { store, auth, level, .. } = contents;
    check_room(config, dir, &store)?;

    let (revision, keys, total) = (store.revision().0, store.as_view().keys(), store.size());
    let own = voter(Id(ids.member), &config.name, &config.bootstrap.advertised);
    let cluster = Cluster::new(Id(ids.cluster), Id(ids.member), vec![own]);
    let (mut writing, mut done) = (log_progress("writing the member's files"), 0);
    let pace = &mut |bytes| {
        done += bytes as u64;
        writing(done, total);
        if cancelled() { Err(io::ErrorKind::Interrupted.into()) } else { Ok(true) }
    };
    let part = Part::files_in(&dir.files, 0o700)?;
    let dataset = Dataset { store, auth, source_level: Some(level), ..Dataset::default() };
    let (cluster, _locked) = fill_part(&part, &cluster, dataset, pace)?;
    etcd.exchange_for(part)?;
    info!(
        revision,
        keys,
        etcd_files = %dir.files.join(SET_ASIDE).display(),
        "took over etcd's data, except that of the v2 API; its files lack all later writes"
    );
    Ok(cluster)
}

/// Refuses a store with which the member would accept no puts.
fn check_room(config: &Config, dir: &DataDir, store: &Store) -> io::Result<()> {
    let volume = rustix::fs::statvfs(&dir.files)?;
    let [volume_bytes, free] =
        [volume.f_blocks, volume.f_bavail].map(|blocks| blocks.saturating_mul(volume.f_frsize));
    let sizes = config.sizes.with(config.sizes.memory, volume_bytes);
    let quota = sizes.space.quota_bytes.unwrap_or(u64::MAX);
    let log_bytes = 2 * wal::Options::default().segment_bytes;
    let needed = store.size() + sizes.space.reserve_bytes + log_bytes;
    Err(io::Error::other(if store.memory() > sizes.memory.store {
        sizes.memory.too_large(store.memory())
    } else if store.size() > quota {
        let (size, quota) = (mebibytes(store.size()), mebibytes(quota));
        format!(
            "its {size} exceed the quota of {quota}; raise --quota-backend-bytes, or compact etcd"
        )
    } else if free < needed {
        let (needed, free) = (mebibytes(needed), mebibytes(free));
        format!("it needs {needed} beside etcd's files, but {free} are free; enlarge the volume")
    } else {
        return Ok(());
    }))
}

/// Returns a function that logs the bytes done and their total, at once and then now and then.
fn log_progress(work: &'static str) -> impl FnMut(u64, u64) {
    let mut due = Instant::now();
    move |bytes, total| {
        if Instant::now() >= due {
            due = Instant::now() + PROGRESS_INTERVAL;
            info!(bytes, total, "{work}");
        }
    }
}

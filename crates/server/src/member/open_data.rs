//! Opens the data directory at a start, and repairs it if necessary.

use crate::base::limits::PROGRESS_INTERVAL;
use crate::base::metrics::METRICS;
use crate::base::os::huge_pages::HugePages;
use crate::base::os::open_files::FileBudget;
use crate::base::os::random::random_u64;
use crate::datadir::lock::DataDirLock;
use crate::datadir::{exclusion, text_files};
use crate::member::repair::{Repaired, repair};
use crate::member::running::Loss;
use crate::member::start_error::StartError;
use crate::net::connections::listeners::Listeners;
use crate::node::space;
use crate::settings::Config;
use replica::{Started, Storage, StorageError};
use std::io;
use std::time::Instant;
use tracing::{info, warn};
use wal::FileDisk;

/// Opens the data directory, and repairs it if it is corrupt; `None` if it was cancelled meanwhile.
pub(super) fn open_data(
    config: &Config,
    mut lock: DataDirLock,
    ports: (&Listeners, &FileBudget),
    cancelled: &impl Fn() -> bool,
) -> Result<Option<(Started<FileDisk>, Loss)>, StartError> {
    let path = || config.data_dir.clone();
    let at = |error| StartError::DataDir { path: path(), error };
    let storage_error = |error| StartError::Storage { path: path(), error };
    let disk = lock.take()?;
    let (files, identity) = (disk.disk().clone(), config.cluster.identity());
    let draw = random_u64()?;
    let _huge_pages = prepare_memory(config, &files).map_err(at)?;
    let options =
        wal::Options { reserve_bytes: config.space.reserve_bytes, ..wal::Options::default() };
    let start = || {
        Storage::start_with_progress(
            disk.clone(),
            identity,
            options.clone(),
            draw,
            &mut log_progress(),
        )
    };
    let mut started = start();
    if started.as_ref().is_err_and(StorageError::is_full) && wal::release_reserve(disk.disk()) {
        started = start();
    }
    if started.as_ref().is_err_and(StorageError::can_be_repaired) {
        // Perhaps it was only a bad moment.
        started = start();
    }
    let mut damage = None;
    let started = match started {
        Err(error) if error.can_be_repaired() => {
            METRICS.disk.repairs.inc();
            match repair((config, disk.disk()), ports, (start, error), cancelled)? {
                Repaired::Started(started) => Ok(*started),
                Repaired::StartOver(error) => {
                    damage = Some(error.to_string());
                    Storage::start_over(disk, identity, options, draw)
                }
                Repaired::Cancelled => return Ok(None),
            }
        }
        started => started,
    };
    let started = started.map_err(storage_error)?;
    // Now the directory is known to be this member's.
    write_members(config, &files).map_err(at)?;
    exclusion::clear(&config.data_dir).map_err(at)?;
    for warning in &started.warnings {
        warn!("{warning}");
    }
    note_start(config, &started.restored.log, started.is_new);
    space::note_limits(config);
    let loss = Loss { held: started.restored.log.lost.index, damage };
    Ok(Some((started, loss)))
}

/// Returns a function that logs how much of a checkpoint is read: at its beginning, at its end, and now and then between.
fn log_progress() -> impl FnMut(usize, usize) {
    let mut due = Instant::now();
    move |read, files| {
        if read == files || Instant::now() >= due {
            due = Instant::now() + PROGRESS_INTERVAL;
            info!(files_read = read, files, "loading the checkpoint");
        }
    }
}

/// Refuses a checkpoint that does not fit into memory, and fits its loading to the memory limit.
fn prepare_memory(config: &Config, files: &FileDisk) -> io::Result<Option<HugePages>> {
    let store_bytes = replica::memory_of_newest(files, config.cluster.identity().cluster)?;
    if store_bytes > config.memory.store_max {
        return Err(io::Error::other(config.memory.too_large(store_bytes)));
    }
    files.limit_job_threads(config.memory.load_threads());
    Ok(HugePages::for_loading(store_bytes, config.memory.limit))
}

/// Writes the member list, with the space of the reserve if the disk is full.
fn write_members(config: &Config, files: &FileDisk) -> io::Result<()> {
    let write = || text_files::write_members(&config.data_dir, &config.cluster);
    match write() {
        Err(error) if wal::is_full(&error) && wal::release_reserve(files) => write(),
        written => written,
    }
}

/// Logs the identity of the member, and the log that it starts with.
fn note_start(config: &Config, restored: &raft::Restored, is_new: bool) {
    info!(
        name = config.name,
        member = %config.cluster.own,
        cluster = %config.cluster.id,
        members = config.cluster.known.all.len(),
        data = %config.data_dir.display(),
        entries = restored.positions.len(),
        applied = restored.applied.0,
        term = restored.hard_state.term.0,
        incarnation = restored.incarnation.start,
        "{}",
        if is_new { "starting with an empty log" } else { "starting from the existing log" }
    );
}

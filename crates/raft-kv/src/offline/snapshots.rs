//! The commands `snapshot` and `hashkv`, with the flags of etcdctl and etcdutl.

use super::kv_hash::kv_hash;
use super::restore::Target;
use crate::archive_source::ArchiveFlags;
use crate::output::finish;
use crate::runtime::block_on;
use clap::builder::BoolishValueParser;
use cli::{FileReport, Freshness, Global, Progress};
use replica::Dataset;
use snapshot::{Contents, HashCheck};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

/// The subcommands of `snapshot`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Save a snapshot of a current member among the endpoints, which may be Raft-KV or etcd
    Save {
        /// Path of the file; an existing one is replaced once the snapshot is complete
        file: PathBuf,
        /// Save the newest state among the endpoints, even if it may lack acknowledged writes
        #[arg(long)]
        allow_stale: bool,
        #[arg(skip)]
        is_etcdctl: bool,
    },
    /// Verify a snapshot, and print its hash, revision, number of keys, size and storage version
    Status {
        /// Path of the snapshot
        file: PathBuf,
    },
    /// Write the data directory of one member of a new cluster from a snapshot
    Restore(Box<Restore>),
}

impl Command {
    /// Gives the command the defaults of etcd's tools.
    pub fn use_defaults_of_etcd(&mut self) {
        match self {
            Command::Save { is_etcdctl, .. } => *is_etcdctl = true,
            Command::Restore(restore) => restore.target.use_defaults_of_etcd(),
            Command::Status { .. } => {}
        }
    }
}

/// The arguments of `snapshot restore`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "With --backup-url, the revision is also raised beyond the highest revision in that archive."
)]
pub struct Restore {
    /// Path of a snapshot of Raft-KV or etcd, or of member/snap/db of a stopped etcd
    file: PathBuf,
    #[command(flatten)]
    target: Target,
    #[command(flatten)]
    archive: ArchiveFlags,
    /// Do not verify the file's SHA-256; needed for member/snap/db, which has none
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true",
        hide_possible_values = true, value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    skip_hash_check: Option<bool>,
    /// Ignored: the log is kept in the data directory
    #[arg(long, value_name = "PATH")]
    wal_dir: Option<String>,
    /// Ignored: no file is mapped into memory
    #[arg(long, value_parser = cli::parse_size, value_name = "SIZE")]
    initial_memory_map_size: Option<u64>,
}

/// The arguments of `hashkv`.
#[derive(Debug, clap::Args)]
pub struct HashKv {
    /// Path of a snapshot, or of member/snap/db of a stopped etcd
    file: PathBuf,
    /// Revision up to which the history is hashed [default: the latest]
    #[arg(long, value_parser = clap::value_parser!(i64).range(0..))]
    rev: Option<i64>,
}

/// Runs a subcommand of `snapshot`.
pub fn run(command: Command, global: &Global) -> ExitCode {
    match command {
        Command::Save { file, allow_stale, is_etcdctl } => {
            let freshness = match (allow_stale, is_etcdctl) {
                (true, _) => Freshness::MayBeStale,
                (_, true) => Freshness::OfOnlyEndpoint,
                _ => Freshness::Current,
            };
            let revision_of = |file| Some(snapshot::Reader::open(file).ok()?.revision);
            cli::save_snapshot(&file, freshness, revision_of, global)
        }
        Command::Status { file } => cli::report_on_file(global, || {
            let snapshot::Status { hash, revision, keys, bytes, version } =
                read(&file, |file, progress| snapshot::status(file, progress))?;
            Ok(FileReport::Status { hash, revision, keys, bytes, version })
        }),
        Command::Restore(options) => finish(restore(*options)),
    }
}

/// Prints the hash that `endpoint hashkv` would print for a member restored from the file.
pub fn hash_kv(HashKv { file, rev }: &HashKv, global: &Global) -> ExitCode {
    cli::report_on_file(global, || {
        let view = load(file, HashCheck::IfPresent, &std::env::temp_dir())?.store.view();
        let (current, compacted) = (view.revision().0, view.compacted());
        let revision = rev.filter(|rev| *rev != 0).unwrap_or(current);
        let hash = kv_hash(&view, revision).map_err(|_| {
            format!("the file has revisions {} to {current}; change --rev", compacted.max(1))
        })?;
        Ok(FileReport::HashKv { hash, revision, compacted })
    })
}

fn restore(mut options: Restore) -> Result<(), String> {
    options.target.keep_revision_of_trial();
    let target = options.target.check()?;
    if options.wal_dir.as_ref().is_some_and(|path| !path.is_empty()) {
        cli::print_error("Warning: ignoring --wal-dir; the log is kept in the data directory.");
    }
    let is_skipped = options.skip_hash_check == Some(true);
    let check = if is_skipped { HashCheck::Skipped } else { HashCheck::Required };
    let (mut dataset, time) = read_dataset(&options.file, check, target.data_dir())?;
    // A new cluster that begins with a snapshot has an empty archive.
    let highest =
        if target.is_trial() { Ok(0) } else { block_on(options.archive.highest_revision(false)) };
    // An archive that has just responded does not make the restore wait.
    if let (Ok(1..), Ok(source)) = (&highest, options.archive.open()) {
        dataset.needs_auth = block_on(async { Ok(source.has_added_auth(&dataset).await) })?;
    }
    target.write(dataset, &time, highest)
}

/// Returns the state in a snapshot, and the words that date it. Long values stay below `scratch`.
pub fn read_dataset(
    file: &Path,
    check: HashCheck,
    scratch: &Path,
) -> Result<(Dataset, String), String> {
    let Contents {
        store,
        auth,
        generation,
        ancestry,
        level,
        revoked,
        standbys,
        needs_backup_key,
        may_lack_settings,
        missing_leases,
        ..
    } = load(file, check, scratch)?;
    if may_lack_settings {
        cli::print_error(
            "Warning: release 0.4.0 and earlier ones saved no prefix quotas, rates, revocations or \
             standbys in a snapshot. If the cluster had any, set them again.",
        );
    }
    if let Some(first) = missing_leases.first() {
        cli::print_error(format_args!(
            "Warning: keys are attached to {} leases that the snapshot lacks, such as {:016x}. As \
             in etcd, these keys do not expire; `lease revoke` deletes them.",
            missing_leases.len(),
            first.0
        ));
    }
    // The format has no time.
    let modified = file.metadata().and_then(|file| file.modified()).ok();
    let time = modified.and_then(|time| time.duration_since(std::time::UNIX_EPOCH).ok());
    let time = time.map_or("an unknown time".to_owned(), |time| cli::local_time(time.as_secs()));
    let dataset = Dataset {
        store,
        auth,
        generation,
        ancestry,
        source_level: Some(level),
        revoked,
        standbys,
        needs_backup_key,
        ..Dataset::default()
    };
    Ok((dataset, format!("the file, last modified at {time},")))
}

fn load(path: &Path, check: HashCheck, scratch: &Path) -> Result<Contents, String> {
    read(path, |file, progress| {
        snapshot::load(file, check, &server::scratch_cache(scratch), progress)
    })
}

/// Opens a snapshot and reads it with a progress bar. An error names the path.
fn read<T>(
    path: &Path,
    read: impl FnOnce(&File, &mut dyn FnMut(u64, u64)) -> Result<T, snapshot::Error>,
) -> Result<T, String> {
    let mut progress = Progress::new("reading");
    snapshot::open(path)
        .and_then(|file| read(&file, &mut |done, total| progress.set(done, total)))
        .map_err(|error| format!("cannot read {}: {error}", path.display()))
}

//! The command `backup`, and the reading of an archive for `undelete`.

mod export;
mod keygen;
mod list;
mod verify;

use crate::archive_source::{ArchiveFlags, Source, StateFlags};
use crate::offline::restore::Target;
use crate::output::finish;
use crate::runtime::block_on;
use archive::Point;
use cli::{ArchiveQuery, ArchivedKeys, Global, Moment};
use raft_kv_client::KeyValue;
use std::path::PathBuf;
use std::process::ExitCode;
use store::{Purpose, Range, Revision};

/// The subcommands of `backup`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show the state of continuous backup; fails unless the newest state can be restored
    Status,
    /// Upload a full copy of the store to the archive, and wait until it is complete
    Now,
    /// List the times and revisions that each archive history can restore, and its gaps
    List(ArchiveFlags),
    /// Replay an archive, restore its newest state into scratch space, and compare the hashes
    Verify(verify::Options),
    /// Write the data directory of one member of a new cluster from an archive
    Restore(Restore),
    /// Write a state of an archive as a snapshot in etcd's format
    Export(export::Options),
    /// Write a new key for --backup-key-file
    Keygen {
        /// Path of the file, which must not exist
        file: PathBuf,
    },
}

/// The arguments of `backup restore`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Without --to-time and --to-revision, the newest state is restored. Give every member of a cluster
the same point; a time such as `10m ago` names another one in each run.

The revision is raised to a value from the clock, and marked as compacted. --bump-revision=0 keeps
the revision and the history.")]
pub struct Restore {
    #[command(flatten)]
    state: StateFlags,
    #[command(flatten)]
    target: Target,
}

/// Runs a subcommand of `backup`.
pub fn run(command: Command, global: &Global) -> ExitCode {
    let done = match command {
        Command::Status => return cli::backup_status(global),
        Command::Now => return cli::backup_now(global),
        Command::Export(options) => block_on(export::run(&options)),
        Command::Keygen { file } => keygen::run(&file),
        Command::List(archive) => block_on(list::run(&archive, global)),
        Command::Verify(options) => block_on(verify::run(&options, global)),
        Command::Restore(options) => restore(&options),
    };
    finish(done)
}

/// Reads the keys that `undelete` or `export` needs from an archive.
///
/// # Errors
/// The cause, and what to do.
pub async fn read_archive(query: ArchiveQuery) -> Result<ArchivedKeys, String> {
    let ArchiveQuery { url, key_file, history, at, range: (key, range_end) } = query;
    let point = match at {
        Moment::Time(second) => Point::Time(second),
        Moment::Revision(revision) => Point::Revision(Revision(revision)),
    };
    let source = Source::open(&url, key_file.as_deref())?.with_scratch(&std::env::temp_dir());
    let loaded = source.load(Some(&history), point, false).await?;
    let view = loaded.dataset.store.view();
    let found =
        view.first_keys(&Range { key, range_end, ..Range::default() }, usize::MAX, usize::MAX);
    let kvs = found.into_iter().map(|kv| {
        Ok(KeyValue {
            key: kv.key,
            create_revision: kv.create_revision.0,
            mod_revision: kv.mod_revision.0,
            version: kv.version,
            value: kv.value.read(Purpose::Scan).map_err(|error| error.to_string())?,
            lease: kv.lease.0,
        })
    });
    Ok(ArchivedKeys { revision: view.revision().0, second: loaded.second, kvs: Box::new(kvs) })
}

fn restore(options: &Restore) -> Result<(), String> {
    let target = options.target.check()?;
    let (loaded, highest) = block_on(async {
        let source = options.state.archive.open()?.with_scratch(target.data_dir());
        let mut loaded = options.state.load(&source).await?;
        loaded.dataset.needs_auth = source.has_added_auth(&loaded.dataset).await;
        options.target.refuse_split(&loaded.members)?;
        Ok((loaded, source.highest_revision().await))
    })?;
    target.write(loaded.dataset, &cli::local_time(loaded.second), highest)
}

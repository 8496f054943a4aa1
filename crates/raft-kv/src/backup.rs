//! The command `backup`, and the reading of an archive for `undelete`.

mod list;
mod source;
mod verify;

use crate::restore::Target;
use archive::Point;
use cli::{ArchiveQuery, ArchivedKeys, Global, Moment};
use raft_kv_client::KeyValue;
use source::{ArchiveUrl, Source};
use std::process::ExitCode;
use store::{Range, Revision};

/// More revisions than a cluster is likely to have had after the restored state.
const DEFAULT_BUMP: u64 = 1_000_000_000;

/// The subcommands of `backup`.
#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// Show the leader's state of continuous backup; fails if that is off or failing
    Status,
    /// List the histories of an archive, with their restorable ranges and their gaps
    List(ArchiveUrl),
    /// Replay an archive, restore its newest state into scratch space, and compare the hashes
    Verify(verify::Options),
    /// Write the data directory of one member of a new cluster from an archive
    Restore(Restore),
}

/// The arguments of `backup restore`.
#[derive(Debug, clap::Args)]
#[command(after_help = "\
Without --to-time and --to-revision, the newest state is restored. Give every member of a cluster
the same point; a time such as `10m ago` names another one in each run.

The revision is raised by 1000000000 and marked as compacted. --bump-revision=0 keeps the revision
and the history.")]
pub struct Restore {
    #[command(flatten)]
    archive: ArchiveUrl,
    /// History to restore, as `backup list` names it [default: the only one]
    #[arg(long, value_name = "NAME")]
    history: Option<String>,
    /// Restore the state at a time, such as `14:03`, `2026-12-27 14:03:05`, `10m ago` or RFC 3339
    #[arg(long, value_name = "TIME", value_parser = cli::parse_time)]
    to_time: Option<u64>,
    /// Restore the state at a revision
    #[arg(long, value_name = "REVISION", conflicts_with = "to_time",
        value_parser = clap::value_parser!(i64).range(1..))]
    to_revision: Option<i64>,
    #[command(flatten)]
    target: Target,
}

/// Runs a subcommand of `backup`.
pub fn run(command: Command, global: &Global) -> ExitCode {
    let done = match command {
        Command::Status => return cli::backup_status(global),
        Command::List(archive) => block_on(list::run(&archive, global)),
        Command::Verify(options) => block_on(verify::run(&options, global)),
        Command::Restore(options) => block_on(restore(&options)),
    };
    match done {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            cli::print_error(format_args!("Error: {error}"));
            ExitCode::FAILURE
        }
    }
}

/// Reads the keys that `undelete` needs from an archive.
///
/// # Errors
/// The cause, and what to do.
pub async fn read_archive(query: ArchiveQuery) -> Result<ArchivedKeys, String> {
    let ArchiveQuery { url, history, at, range: (key, range_end), .. } = query;
    let point = match at {
        Moment::Time(second) => Point::Time(second),
        Moment::Revision(revision) => Point::Revision(Revision(revision)),
    };
    let view = Source::open(&url)?.load(history.as_deref(), point).await?.store.view();
    let found = view.first_keys(&Range { key, range_end, ..Range::default() }, usize::MAX);
    let kvs = found.into_iter().map(|kv| KeyValue {
        key: kv.key,
        create_revision: kv.create_revision.0,
        mod_revision: kv.mod_revision.0,
        version: kv.version,
        value: kv.value,
        lease: kv.lease.0,
    });
    Ok(ArchivedKeys { revision: view.revision().0, second: 0, kvs: kvs.collect() })
}

async fn restore(options: &Restore) -> Result<(), String> {
    let target = options.target.check(DEFAULT_BUMP)?;
    let point = match (options.to_time, options.to_revision) {
        (Some(second), _) => Point::Time(second),
        (None, Some(revision)) => Point::Revision(Revision(revision)),
        (None, None) => Point::Latest,
    };
    let source = options.archive.open()?;
    let dataset = source.load(options.history.as_deref(), point).await?;
    let (bumped, highest) =
        (target.bumped(dataset.store.revision()), source.highest_revision().await?);
    target.write(dataset)?;
    // Only a warning, because the members that are restored first may already be running.
    if bumped.is_some_and(|bumped| bumped <= highest) {
        cli::print_error(format_args!(
            "Warning: a history in the archive has reached revision {highest}, so clients of that \
             cluster may miss changes. Unless it is the one that you are restoring now, restore \
             all members again with --bump-revision={}.",
            DEFAULT_BUMP.saturating_add_signed(highest)
        ));
    }
    Ok(())
}

fn block_on(command: impl Future<Output = Result<(), String>>) -> Result<(), String> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| format!("cannot start the async runtime: {error}"))?;
    let done = runtime.block_on(command);
    // A read of a hung network file system must not delay the exit.
    runtime.shutdown_background();
    done
}

fn print(text: String) -> Result<(), String> {
    cli::print(text).map_err(|error| format!("cannot write to standard output: {error}"))
}

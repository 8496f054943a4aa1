//! The command `undelete`, which writes the keys of a prefix back as they were at a moment.
//!
//! It reads everything that it will write before it writes anything. So the user confirms exactly
//! what is written, and a compaction during the writes has no effect on them.

mod plan;
mod space;
mod summary;

use std::ffi::OsString;
use std::process::ExitCode;

use bytes::Bytes;
use raft_kv_client::{Client, Get, prefix_range};

use crate::arguments::Global;
use crate::bulk::{self, Space, Writer};
use crate::failure::Failure;
use crate::keys::bytes;
use crate::moment::Moment;
use crate::past_keys::{ArchiveFlags, ArchiveQuery, ArchivedKeys};
use crate::response::Format;
use crate::session::Session;
use crate::signals::Signals;
use crate::stdio::print_error;
use plan::Plan;

/// The arguments of `raft-kv undelete`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  raft-kv undelete config/ --at '10m ago' --dry-run
  raft-kv undelete config/ --at 14:03               recreate the keys that are missing
  raft-kv undelete config/ --at 4711 --overwrite    also replace the values that differ
  raft-kv undelete shop/ --at 14:03 --prune         return the prefix to that time

The keys come from the cluster's history or, if that is compacted, from the backup archive. Only
--prune deletes keys, and a key that another client writes meanwhile keeps that value. The keys are
written in many transactions; after an interruption, run the command again with the same revision.
Nothing is written if the keys do not fit into the quota.")]
pub struct Undelete {
    /// Prefix of the keys; '' for all keys
    prefix: OsString,
    /// Time, such as `14:03`, `2026-12-27 14:03:05`, `10m ago` or RFC 3339; a number is a revision
    #[arg(long, value_name = "TIME|REVISION")]
    at: Moment,
    /// Also replace current values that differ
    #[arg(long)]
    overwrite: bool,
    /// Also delete the keys that were created later; implies --overwrite, but leased keys stay as they are
    #[arg(long)]
    prune: bool,
    /// Restore keys whose lease no longer exists, without a lease; they then never expire
    #[arg(long)]
    detach_expired_leases: bool,
    /// Also restore keys that end in the ID of their lease; a released lock is then held again
    #[arg(long)]
    with_locks: bool,
    /// Show what would change, and change nothing
    #[arg(long)]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    archive: ArchiveFlags,
}

/// Runs the command. The caller supplies `read_archive`, because that needs the server's crates.
pub fn undelete(
    options: &Undelete,
    global: &Global,
    read_archive: impl AsyncFnOnce(ArchiveQuery) -> Result<ArchivedKeys, String>,
) -> ExitCode {
    let done = crate::in_session(global, async |session| {
        if session.format != Format::Simple {
            return Err(Failure::feature("undelete prints only `-w simple`"));
        }
        if options.prune {
            bulk::refuse_pruning_all(options.prefix.as_encoded_bytes())?;
        }
        if !(options.dry_run || options.yes) {
            bulk::require_terminal()?;
        }
        let client = session.client()?;
        // Later requests are retried for a long time; a wrong endpoint or user fails here at once.
        let read = client.get(Get::prefix(bytes(options.prefix.clone())).count_only()).await?;
        let cluster_id = read.header.unwrap_or_default().cluster_id;
        let compare = async |past: &mut _| Plan::new(&client, options, past).await;
        let wanted = (options.range(), options.at);
        let plan = options.archive.read((session, &client), wanted, read_archive, compare).await;
        let plan = plan.map_err(|failure| failure.suggest_time(options.at))?;
        summary::print_state(&client, &plan).await;
        session.print(plan.describe(options))?;
        if plan.writes.is_empty() {
            summary::print_hint(&client, options, &plan).await;
            return session.print("Nothing was changed.\n");
        }
        if plan.past_keys == 0 && (options.dry_run || options.yes) {
            return Err(Failure::error(
                "the prefix had no keys then, so --prune would empty it; check --at, or omit --yes \
                 and --dry-run to confirm. Nothing was changed",
            ));
        }
        let space = Space::read(session, &client, cluster_id, &plan.writes).await;
        space::check(&space, &plan)?;
        bulk::check_prefix_quotas(&client, &plan.writes).await?;
        let loses_history = space::warn_of_lost_history(session, &client, &space, &plan).await;
        if options.dry_run {
            return session.print("Nothing was changed.\n");
        }
        if !options.yes {
            let and = if loses_history { ", and lose the oldest history" } else { "" };
            bulk::confirm(&plan.writes, and)?;
        }
        options.write(session, &client, (&space, cluster_id), &plan).await
    });
    done.map_or_else(Failure::report, |()| ExitCode::SUCCESS)
}

impl Undelete {
    fn range(&self) -> (Bytes, Bytes) {
        prefix_range(bytes(self.prefix.clone()))
    }

    fn overwrites(&self) -> bool {
        self.overwrite || self.prune
    }

    async fn write(
        &self,
        session: &Session,
        client: &Client,
        (space, cluster_id): (&Space, u64),
        plan: &Plan,
    ) -> Result<(), Failure> {
        let mut signals = Signals::catch()?;
        let mut writer = Writer::new(client, space, self.detach_expired_leases);
        let result = tokio::select! {
            result = writer.write(&plan.writes) => match result {
                Err(error) if error.is_no_space() => {
                    session.print(writer.describe("Restored"))?;
                    let cause = format!("{error}; the remaining keys were not restored");
                    let space = Space::read(session, client, cluster_id, &plan.writes).await;
                    return Err(space::failure(&space, &cause, plan));
                }
                result => result.map_err(Failure::from),
            },
            _ = signals.next() => Err(Failure::interrupted("interrupted")),
        };
        session.print(writer.describe("Restored"))?;
        if result.is_err() {
            // A time such as `10m ago` would name another revision by then.
            print_error(format_args!(
                "The keys of the last transaction may have been restored too. To restore the \
                 remaining keys, run the command again with --at {}.",
                plan.revision
            ));
        }
        result.and_then(|()| writer.check_none_refused())
    }
}

//! The command `import`, which writes the keys of an exported file, or syncs a prefix with it.
//!
//! It checks the whole file before it writes a key, so an invalid file changes nothing.

mod atomic;
mod diff;
mod key_file;
mod limits;
mod plan;
mod suspects;
mod text;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use bytes::Bytes;
use raft_kv_client::Get;

use crate::arguments::Global;
use crate::bulk::{self, Space, Write, Writer};
use crate::failure::Failure;
use crate::keys::bytes;
use crate::response::Format;
use crate::session::Session;
use crate::signals::Signals;
use crate::stdio::print_error;
use atomic::Atomic;
use key_file::{Entry, KeyFile};
use limits::Limits;
use plan::Plan;
pub(crate) use text::FILE_BYTES_MAX;

/// The arguments of `raft-kv import`.
#[derive(Debug, clap::Args)]
#[command(after_help = "Examples:
  raft-kv import config.json --dry-run      print a diff of every change
  raft-kv import config.json                create the keys that are missing
  raft-kv import config.json --overwrite    also replace the values that differ
  raft-kv import config.json --prefix config/ --prune --atomic
  raft-kv import config.json --prefix config/ --prune --dry-run --exit-code
  etcdctl get --prefix config/ -w json | raft-kv --endpoints=new:2379 import - --yes

Nothing is written if the file is invalid or larger than 1 GiB, or if the keys do not fit into the
quota. Only --prune deletes keys. Without --atomic, the keys are written in many transactions, and a
key that another client writes meanwhile keeps that value; after an interruption, run the command
again. With --atomic, nothing is written and the exit status is 10 if another client creates or
modifies a key of the prefix after the preview.")]
pub struct Import {
    /// File from `export`, the console or `get -w json`; - for standard input
    file: PathBuf,
    /// Also replace current values that differ; such a key keeps its current lease
    #[arg(long)]
    overwrite: bool,
    /// Prefix with which all keys of the file must begin
    #[arg(long)]
    prefix: Option<OsString>,
    /// Also delete the keys of the prefix that the file lacks, except leased ones; implies --overwrite
    #[arg(long, requires = "prefix")]
    prune: bool,
    /// Let --prune delete keys outside the file's folder, or below a prefix that does not end with /
    #[arg(long, requires = "prune")]
    force: bool,
    /// Apply all changes in one revision, or none of them
    #[arg(long, requires = "prefix")]
    atomic: bool,
    /// Also create the keys that had a lease, without a lease; they then never expire
    #[arg(long)]
    detach_leases: bool,
    /// Accept binary values whose base64 looks like text that was typed, such as 6379
    #[arg(long)]
    binary: bool,
    /// Print a line diff of every change, and change nothing; fails if --yes would be refused
    #[arg(long)]
    dry_run: bool,
    /// With --dry-run, exit with status 10 if the cluster differs from the file
    #[arg(long, requires = "dry_run")]
    exit_code: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
}

/// Runs the command.
pub fn import(options: &Import, global: &Global) -> ExitCode {
    let done = crate::in_session(global, async |session| {
        if session.format != Format::Simple {
            return Err(Failure::feature("import prints only `-w simple`"));
        }
        if options.prune {
            bulk::refuse_pruning_all(&options.prefix())?;
        }
        if !options.is_unattended() {
            bulk::require_terminal()?;
        }
        options.run(session, &options.read()?).await
    });
    done.map_or_else(Failure::report, |()| ExitCode::SUCCESS)
}

impl Import {
    fn prefix(&self) -> Bytes {
        self.prefix.clone().map(bytes).unwrap_or_default()
    }

    fn overwrites(&self) -> bool {
        self.overwrite || self.prune
    }

    /// Returns whether the command writes without a confirmation, or is the dry run of such a write.
    fn is_unattended(&self) -> bool {
        self.yes || self.dry_run
    }

    fn read(&self) -> Result<KeyFile, Failure> {
        let (name, bytes) = match self.file.as_os_str() == "-" {
            true => ("standard input".into(), text::read(std::io::stdin(), 0)),
            false => (self.file.to_string_lossy(), text::read_file(&self.file)),
        };
        bytes.and_then(|bytes| self.parse(&text_files::decode(&bytes)?)).map_err(|why| {
            Failure::error(format!("cannot import {name}: {why}. Nothing was changed"))
        })
    }

    /// Returns the keys of a file that suits the flags.
    fn parse(&self, text: &str) -> Result<KeyFile, String> {
        const PARTIAL: &str =
            "the file has only the first keys of its range, as after `get --limit`";
        let file = KeyFile::parse(text)?;
        let mistyped = file.mistyped().filter(|_| !self.binary).map(Entry::mistake);
        if let Some(fault) = mistyped.or_else(|| file.outside(&self.prefix(), text)) {
            return Err(fault);
        }
        if file.is_partial && self.prune {
            return Err(format!("{PARTIAL}, so --prune would delete the rest; export all keys"));
        }
        if file.is_partial {
            print_error(format_args!("Warning: {PARTIAL}."));
        }
        Ok(file)
    }

    async fn run(&self, session: &Session, file: &KeyFile) -> Result<(), Failure> {
        let first = match file.entries.first() {
            _ if self.prune || self.atomic => Get::prefix(self.prefix()).count_only(),
            Some(entry) => Get::key(entry.key.clone()),
            None => return session.print("The file has no keys. Nothing was changed.\n"),
        };
        let client = session.client()?;
        // Later requests are retried for a long time; a wrong endpoint or user fails here at once.
        let header = client.get(first).await?.header.unwrap_or_default();
        let plan = Plan::new(session, &client, self, file).await?;
        session.print(plan.describe())?;
        if plan.writes.is_empty() {
            return self.end_unchanged(session, &plan);
        }
        self.check_deletions(file, &plan)?;
        let limits = Limits::read(&client).await;
        let atomic = match self.atomic {
            true => Some(Atomic::new(&limits, self, &plan, header.revision)?),
            false => limits.check_each(&plan.writes).map(|()| None)?,
        };
        let space = Space::read(session, &client, header.cluster_id, &plan.writes).await;
        self.check_space(&space, &plan)?;
        bulk::check_prefix_quotas(&client, &plan.writes).await?;
        if self.dry_run {
            return self.end_unchanged(session, &plan);
        }
        if !self.yes {
            bulk::confirm(&plan.writes, "")?;
        }
        match atomic {
            Some(atomic) => atomic.apply(session, (&client, &space), self, file).await,
            None => write(session, Writer::new(&client, &space, false), &plan.writes).await,
        }
    }

    fn end_unchanged(&self, session: &Session, plan: &Plan<'_>) -> Result<(), Failure> {
        session.print("Nothing was changed.\n")?;
        if self.exit_code && plan.has_drift() { Err(Failure::unmet("")) } else { Ok(()) }
    }

    /// Refuses deletions that look like a mistake, unless the user is going to confirm them.
    fn check_deletions(&self, file: &KeyFile, plan: &Plan<'_>) -> Result<(), Failure> {
        if self.is_unattended() && file.entries.is_empty() {
            return Err(Failure::error(
                "the file has no keys, so --prune would empty the prefix; check the file, or omit \
                 --yes and --dry-run to confirm. Nothing was changed",
            ));
        }
        let Some(doubt) = plan.doubt.as_ref().filter(|_| !self.force) else { return Ok(()) };
        if self.is_unattended() {
            return Err(Failure::error(format!(
                "{doubt}; check --prefix, and add --force if it is right. Nothing was changed"
            )));
        }
        print_error(format_args!("Warning: {doubt}."));
        Ok(())
    }

    fn check_space(&self, space: &Space, plan: &Plan<'_>) -> Result<(), Failure> {
        let needed = match self.atomic {
            true => bulk::needed_bytes_at_once(plan.writes.iter().chain(&plan.rewrites)),
            false => bulk::needed_bytes(&plan.writes, false),
        };
        let (cause, remedy) = match (space.shortage(needed), space.shortage_at_once(needed)) {
            (Some(cause), _) if space.will_compact() => (cause, "delete other keys"),
            (Some(cause), _) => (cause, "compact the history"),
            (None, Some(cause)) if self.atomic => (cause, "omit --atomic"),
            (None, _) => return Ok(()),
        };
        Err(Failure::error(format!(
            "{cause}; {remedy}, or restart the members with --quota-backend-bytes={}. Nothing was \
             changed",
            space.sufficient_quota(needed)
        )))
    }
}

async fn write(session: &Session, mut writer: Writer<'_>, writes: &[Write]) -> Result<(), Failure> {
    let mut signals = Signals::catch()?;
    let result = tokio::select! {
        result = writer.write(writes) => result.map_err(Failure::from),
        _ = signals.next() => Err(Failure::interrupted("interrupted")),
    };
    session.print(writer.describe("Imported"))?;
    if result.is_err() {
        print_error(format_args!(
            "The import of {} is incomplete. Unless the server refused it, the last transaction \
             may have been applied too. To import the remaining keys, run the command again.",
            bulk::count(writes.len())
        ));
    }
    result.and_then(|()| writer.check_none_refused())
}

//! The command line of Raft-KV: etcdctl's commands with etcdctl's arguments,
//! output and exit codes, and a load generator, over the public API only.
//!
//! A binary flattens [`Command`] into its own subcommands, [`Global`] into its
//! flags, and hands both to [`run`]:
//!
//! ```no_run
//! use clap::{CommandFactory, Parser};
//!
//! #[derive(Parser)]
//! #[command(args_override_self = true)]
//! struct Program {
//!     #[command(flatten)]
//!     global: cli::Global,
//!     #[command(subcommand)]
//!     command: cli::Command,
//! }
//!
//! fn main() -> std::process::ExitCode {
//!     let program = Program::parse_from(cli::normalize(std::env::args_os()));
//!     cli::run(program.command, &program.global, Program::command())
//! }
//! ```
//!
//! Standard output carries results and nothing else; errors go to standard
//! error as `Error: <text>`.

mod alarm;
mod arguments;
mod backup_now;
mod backup_status;
mod bench;
mod browse;
mod bulk;
mod check;
mod clients;
mod conditions;
mod console;
mod current_member;
mod denial;
mod discovery;
mod downgrade;
mod endpoint;
mod environment;
mod export;
mod failure;
mod fields;
mod file_report;
mod follow;
mod import;
mod job;
mod json;
mod keys;
mod lease;
mod line_input;
mod lock;
mod member;
mod member_gates;
mod member_status;
mod mirror;
mod moment;
mod observers;
mod output;
mod password;
mod past;
mod past_keys;
mod progress;
mod protobuf;
mod reload;
mod response;
mod retry;
mod security;
mod session;
mod sharing;
mod signals;
mod simple;
mod snapshot;
mod spelling;
mod status;
mod stdio;
mod table;
mod transaction;
mod trigger;
mod undelete;
mod upgrade;
mod users;
mod watch;
mod words;

use std::process::ExitCode;

pub use arguments::browse::BrowseCommand;
pub use arguments::sharing::QuotaCommand;
pub use arguments::units::parse_size;
pub use arguments::{Command, Global};
pub use backup_now::backup_now;
pub use backup_status::{backup_status, wants_json};
pub use browse::browse;
pub use console::{Console, console};
pub use environment::{BACKUP_KEY_FILE, BACKUP_URL, REVOKED_FILE, or_variable};
pub use export::{Export, export};
use failure::Failure;
pub use file_report::{FileReport, report_on_file};
pub use follow::{FollowCommand, follow};
pub use import::{Import, import};
pub use member_status::lag_in_words;
pub use moment::{Moment, local_time, parse_time};
use observers::Shared;
pub use past_keys::{ArchiveQuery, ArchivedKeys};
pub use progress::Progress;
use session::Session;
pub use sharing::quota;
pub use signals::exit_signals;
pub use snapshot::{Freshness, save_snapshot};
pub use spelling::{full_command_name, normalize};
pub use status::status;
pub use stdio::{exit_with_usage, print, print_error};
pub use table::size as format_size;
pub use undelete::{Undelete, undelete};
pub use upgrade::{UpgradeCommand, upgrade};

/// Runs one command to its end and returns the exit code that etcdctl would have.
///
/// `program` is the whole command line, for `completion`. Starts a tokio runtime of its own on the calling thread.
pub fn run(command: Command, global: &Global, program: clap::Command) -> ExitCode {
    match dispatch(command, global, program) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(),
    }
}

fn dispatch(command: Command, global: &Global, mut program: clap::Command) -> Result<(), Failure> {
    if let Command::Completion { shell } = command {
        let name = program.get_name().to_owned();
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut program, name, &mut script);
        return print(script)
            .map_err(|error| Failure::error(format!("cannot write to standard output: {error}")));
    }
    if let Command::Version = command {
        let text = concat!("raft-kv version: ", env!("CARGO_PKG_VERSION"), "\nAPI version: 3.7\n");
        return print(text)
            .map_err(|error| Failure::error(format!("cannot write to standard output: {error}")));
    }
    in_session_sharing(shared_by(&command), global, async |session| match command {
        Command::Put(put) => keys::put(session, put).await,
        Command::Get(get) => keys::get(session, get).await,
        Command::Del(del) => keys::del(session, del).await,
        Command::Txn(txn) => transaction::txn(session, txn).await,
        Command::Compaction(compaction) => keys::compaction(session, compaction).await,
        Command::Watch(watch) => watch::watch(session, watch).await,
        Command::Lease(command) => lease::run(session, command).await,
        Command::Lock(command) => lock::lock(session, command).await,
        Command::Elect(command) => lock::elect(session, command).await,
        Command::Endpoint(command) => endpoint::run(session, command).await,
        Command::Alarm(command) => alarm::run(session, command).await,
        Command::Defrag(endpoints) => endpoint::defrag(session, &endpoints).await,
        Command::Member(command) => member::run(session, command).await,
        Command::MoveLeader { member } => member::move_leader(session, &member).await,
        Command::Downgrade(command) => downgrade::run(session, command).await,
        Command::Auth(command) => users::auth(session, command).await,
        Command::User(command) => users::user(session, command).await,
        Command::Role(command) => users::role(session, command).await,
        Command::MakeMirror(options) => mirror::run(session, options).await,
        Command::Check(command) => check::run(session, command).await,
        Command::Bench(bench) => bench::run(session, bench).await,
        Command::Completion { .. } | Command::Version => unreachable!("answered above"),
    })
}

/// Returns the property that is compared between the endpoints before a command runs.
fn shared_by(command: &Command) -> Option<Shared> {
    match command {
        // An endpoint that is down must not delay the requests of applications.
        Command::Put(_)
        | Command::Get(_)
        | Command::Del(_)
        | Command::Txn(_)
        | Command::Watch(_)
        | Command::Lease(_)
        | Command::Lock(_)
        | Command::Elect(_) => None,
        // These compare after printing, because their output shows which endpoint is wrong.
        Command::Endpoint(_) => None,
        Command::Member(arguments::MemberCommand::List { .. }) => Some(Shared::Keys),
        Command::Member(
            arguments::MemberCommand::Wait { .. } | arguments::MemberCommand::CanStop { .. },
        ) => Some(Shared::MembersAndCa),
        Command::Member(_) | Command::MoveLeader { .. } | Command::Downgrade(_) => {
            Some(Shared::Members)
        }
        _ => Some(Shared::Keys),
    }
}

/// Runs a command whose endpoints must serve the same keys.
fn in_session(
    global: &Global,
    command: impl AsyncFnOnce(&Session) -> Result<(), Failure>,
) -> Result<(), Failure> {
    in_session_sharing(Some(Shared::Keys), global, command)
}

/// Runs a command that talks to a cluster, in a runtime of its own.
fn in_session_sharing(
    shared: Option<Shared>,
    global: &Global,
    command: impl AsyncFnOnce(&Session) -> Result<(), Failure>,
) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()
        .map_err(|error| Failure::error(format!("cannot start the async runtime: {error}")))?;
    tasks::block_on(&runtime, async {
        let session = Session::new(global)?;
        if let Some(shared) = shared {
            observers::require_one_cluster(&session, &session.endpoints, shared).await?;
        }
        let Err(failure) = command(&session).await else { return Ok(()) };
        let failure = denial::explain(failure, &session, &global.security).await;
        Err(if session.uses_tls() { failure } else { failure.suggest_tls() })
    })
}

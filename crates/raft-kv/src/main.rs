//! The binary: runs a member, a playground, an inspection of a log, or a client command.
//! Through a link named `etcd`, `etcdctl` or `etcdutl`, it behaves as that program.

mod archive_source;
mod backup;
mod cert;
mod container;
mod env_file;
mod etcd_tools;
mod help;
mod interrupt;
mod man;
mod offline;
mod output;
mod playground;
#[cfg(test)]
mod reference;
mod runtime;
mod setup;
mod trial;

use clap::{CommandFactory, FromArgMatches, Parser, Subcommand};
use etcd_tools::Tool;
use offline::{doctor, inspect, recover, snapshots};
use server::ServerName;
use std::ffi::{OsStr, OsString};
use std::path::PathBuf;
use std::process::ExitCode;

/// The commit that this binary was built from, if `build.rs` or the build's environment knew it.
const COMMIT: Option<&str> = option_env!("RAFT_KV_COMMIT");
/// The profile that this binary was built with, unless it is fully optimised.
const SLOW_PROFILE: Option<&str> = option_env!("RAFT_KV_SLOW_PROFILE");

/// Raft-KV: a strongly consistent, crash-safe, replicated key-value store with etcd's v3 API.
#[derive(Parser)]
#[command(name = "raft-kv", version = version(), after_help = EXAMPLES, args_override_self = true)]
struct Program {
    #[command(flatten)]
    global: cli::Global,
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Run a cluster member; accepts etcd's flags (see `raft-kv server --help`)
    #[command(disable_help_flag = true)]
    Server {
        /// etcd's flags
        #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
        flags: Vec<OsString>,
    },
    /// Start a local cluster with an interactive prompt
    Playground(playground::Options),
    /// Set up a production cluster with TLS, users and backup
    #[command(subcommand)]
    Setup(setup::Command),
    /// Create a CA, and TLS certificates for members and clients
    Cert(cert::Options),
    /// Check the whole cluster from any endpoint; exits with 1 if something needs an operator
    Status,
    /// Serve the web console on loopback, so that a browser needs no certificate
    Console(cli::Console),
    /// Print the contents of a member's data directory, and mark corrupt parts
    Inspect(inspect::Options),
    /// Check a member's data directory for corruption, and report what a restart would do
    Doctor(doctor::Options),
    /// Create a new cluster from a surviving member after a permanent loss of quorum
    Recover(recover::Options),
    /// Save, check and restore snapshots in etcd's format
    #[command(subcommand)]
    Snapshot(snapshots::Command),
    /// Print the hash of the keys and their history in a snapshot
    Hashkv(snapshots::HashKv),
    /// Check, list, verify and restore the archive of continuous backup
    #[command(subcommand)]
    Backup(backup::Command),
    /// Write the keys of a prefix back as they were at a time or a revision
    Undelete(cli::Undelete),
    /// Save the keys of a prefix, all from one revision, as JSON
    Export(cli::Export),
    /// Write the keys of an exported file, after a preview
    Import(cli::Import),
    /// Limit the keys and bytes below a prefix, and show their usage
    #[command(subcommand)]
    Quota(cli::QuotaCommand),
    /// Manage a standby, which copies its source: etcd or another Raft-KV cluster
    #[command(subcommand)]
    Follow(cli::FollowCommand),
    /// Show the progress of an upgrade, or finish one that is held
    #[command(subcommand)]
    Upgrade(cli::UpgradeCommand),
    /// Write the man pages of all commands into a directory
    Man(man::Options),
    #[command(flatten)]
    Browse(cli::BrowseCommand),
    #[command(flatten)]
    Client(cli::Command),
}

const EXAMPLES: &str = "\
Examples:
  raft-kv playground                              start three members and a prompt
  raft-kv put greeting hello                      write a key at 127.0.0.1:2379
  raft-kv --endpoints=host:2379 get --prefix gr
  raft-kv inspect /var/lib/raft-kv/m1";

/// Returns the text that `--version` prints after the program's name.
fn version() -> String {
    let commit = COMMIT.map(|commit| format!("\ncommit: {commit}")).unwrap_or_default();
    // Opaque, so that this function is the same in the build that makes a profile and the one that uses it.
    let build = match std::hint::black_box(env!("RAFT_KV_BUILD")) {
        "" => String::new(),
        build => format!("\nbuild: {build}"),
    };
    format!("{}{commit}{build}", env!("CARGO_PKG_VERSION"))
}

/// Warns before a measurement with a build that would distort it.
fn warn_of_slow_build(command: &cli::Command) {
    if let (cli::Command::Bench(_), Some(profile)) = (command, SLOW_PROFILE) {
        cli::print_error(format_args!(
            "Warning: this {profile} build is not fully optimised, so the results are too low; \
             measure with a build from `cargo build --release`"
        ));
    }
}

/// Makes a panic on any thread end the program, so that no command continues without one of its
/// tasks. A member replaces this hook with one that logs.
fn abort_on_panic() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !archive::is_panic_contained() {
            print(panic);
            std::process::abort();
        }
    }));
}

fn main() -> ExitCode {
    allocator::configure();
    default_signals::install();
    server::register_memory_return(allocator::return_at_once);
    abort_on_panic();
    let mut words = std::env::args_os();
    let path = PathBuf::from(words.next().unwrap_or_default());
    match path.file_name().and_then(OsStr::to_str) {
        Some("etcd") => return run_as_etcd(words.collect()),
        Some("etcdctl") => return Tool::Etcdctl.run(),
        Some("etcdutl") => return Tool::Etcdutl.run(),
        Some(container::NAME) => return container::run(words.collect()),
        Some(container::bitnami::HEALTH_CHECK) => return container::bitnami::check_health(),
        _ => {}
    }
    // A member's flags are etcd's, read by its own rules: `-name`, environment and all.
    let first = words.next().unwrap_or_default();
    let ends_with_playground = playground::end_with_playground();
    if first == "server" {
        return if ends_with_playground {
            run_member(ServerName::RaftKv, words)
        } else {
            ExitCode::FAILURE
        };
    }
    help::arrange(Program::command())
        .try_get_matches_from(cli::normalize(std::env::args_os()))
        .and_then(|matches| Program::from_arg_matches(&matches))
        .unwrap_or_else(|error| {
            cli::exit_with_usage(&help::add_tip(error, &first.to_string_lossy()))
        })
        .run(Program::command())
}

impl Program {
    /// Runs the command. `grammar` is the command line that `completion` describes.
    fn run(self, grammar: clap::Command) -> ExitCode {
        let Program { global, command } = self;
        match command {
            Command::Server { flags } => run_member(ServerName::RaftKv, flags),
            Command::Playground(options) => playground::run(&options),
            Command::Setup(command) => setup::run(command, &global),
            Command::Cert(options) => cert::run(options, &global),
            Command::Console(options) => cli::console(&options, &global),
            Command::Status => cli::status(&global),
            Command::Inspect(options) => inspect::run(&options, global.write_out()),
            Command::Doctor(options) => doctor::run(&options),
            Command::Recover(options) => recover::run(&options),
            Command::Snapshot(command) => snapshots::run(command, &global),
            Command::Hashkv(options) => snapshots::hash_kv(&options, &global),
            Command::Backup(command) => backup::run(command, &global),
            Command::Undelete(options) => cli::undelete(&options, &global, backup::read_archive),
            Command::Export(options) => cli::export(&options, &global, backup::read_archive),
            Command::Import(options) => cli::import(&options, &global),
            Command::Quota(command) => cli::quota(command, &global),
            Command::Follow(command) => cli::follow(command, &global),
            Command::Upgrade(command) => cli::upgrade(command, &global),
            Command::Browse(command) => cli::browse(command, &global),
            Command::Man(options) => man::run(&options, grammar),
            Command::Client(command) => {
                warn_of_slow_build(&command);
                cli::run(command, &global, grammar)
            }
        }
    }
}

fn run_as_etcd(words: Vec<OsString>) -> ExitCode {
    if let Some(proxy @ ("gateway" | "grpc-proxy")) = words.first().and_then(|word| word.to_str()) {
        cli::print_error(format_args!(
            "Error: this is Raft-KV, which has no `etcd {proxy}`: give clients the members' endpoints"
        ));
        return ExitCode::FAILURE;
    }
    run_member(ServerName::Etcd, words)
}

fn run_member(name: ServerName, flags: impl IntoIterator<Item = OsString>) -> ExitCode {
    server::run(name, flags, COMMIT, container::data_directory::choose)
}

/// Whether the program has a command of this name or abbreviation.
fn is_command(name: &str) -> bool {
    let name = cli::full_command_name(name).unwrap_or_else(|| name.to_owned());
    name == "help" || Program::command().find_subcommand(name).is_some()
}

//! Defines the arguments of all commands.

pub(crate) mod browse;
mod check;
mod discovery;
mod member;
mod mirror;
mod rare;
mod security;
pub(crate) mod sharing;
mod users;

pub use check::{CheckCommand, CheckOptions};
pub(crate) use discovery::DiscoveryFlags;
pub use member::MemberCommand;
pub use mirror::MakeMirror;
pub(crate) use rare::RareFlags;
pub(crate) use security::{Secret, SecurityFlags};
pub use users::{AuthCommand, KeyRange, NewUser, RoleCommand, UserCommand};

use std::ffi::OsString;
use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Args, Parser, Subcommand, ValueEnum};

use crate::moment::Moment;

/// Flags of every command.
#[derive(Args, Clone, Debug)]
pub struct Global {
    /// Comma-separated endpoints, as `host:port` or a URL with the scheme http, https, unix or
    /// unixs [default: $RAFTKV_ENDPOINTS, $ETCDCTL_ENDPOINTS or 127.0.0.1:2379]
    #[arg(long, global = true, value_delimiter = ',', help_heading = "Global options")]
    pub(crate) endpoints: Vec<String>,

    /// Timeout for connecting [default: $ETCDCTL_DIAL_TIMEOUT or 2s]
    #[arg(long, global = true, value_parser = parse_duration, value_name = "DURATION", help_heading = "Global options")]
    pub(crate) dial_timeout: Option<Duration>,

    /// Timeout for a request, including retries [default: $ETCDCTL_COMMAND_TIMEOUT or 5s]
    #[arg(long, global = true, value_parser = parse_duration, value_name = "DURATION", help_heading = "Global options")]
    pub(crate) command_timeout: Option<Duration>,

    /// Output format: simple, json, fields, protobuf, or table for commands that print rows
    /// [default: $ETCDCTL_WRITE_OUT or simple]
    #[arg(
        long,
        short = 'w',
        global = true,
        value_name = "FORMAT",
        help_heading = "Global options"
    )]
    pub(crate) write_out: Option<String>,

    /// Print keys and values (simple) and IDs (fields, json) in hexadecimal [default: $ETCDCTL_HEX
    /// or false]
    #[arg(long, global = true, help_heading = "Global options", num_args = 0..=1, require_equals = true,
        default_missing_value = "true", hide_possible_values = true,
        value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    pub(crate) hex: Option<bool>,

    #[command(flatten)]
    pub(crate) security: SecurityFlags,

    #[command(flatten)]
    pub(crate) discovery: DiscoveryFlags,

    #[command(flatten)]
    pub(crate) rare: RareFlags,
}

impl Global {
    /// The value of `--write-out`, if it was given.
    pub fn write_out(&self) -> Option<&str> {
        self.write_out.as_deref()
    }

    /// Returns whether a flag names a certificate, a key or a user.
    pub fn has_credentials(&self) -> bool {
        let SecurityFlags { cacert, cert, key, user, password, .. } = &self.security;
        cacert.is_some() || cert.is_some() || key.is_some() || user.is_some() || password.is_some()
    }
}

/// Parses a duration in Go's notation, which must not be negative.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let nanos = go_values::parse_duration(text).and_then(|nanos| u64::try_from(nanos).ok());
    let wrong = || format!("{text:?} is not a duration such as 5s, 500ms or 1m30s");
    nanos.map(Duration::from_nanos).ok_or_else(wrong)
}

/// Gives a flag Go's syntax: `--prefix` is `--prefix=true`, and `--rev -1` is `--rev=-1`.
fn with_go_syntax(arg: Arg) -> Arg {
    if matches!(arg.get_action(), ArgAction::Set) && !arg.is_positional() {
        return arg.allow_negative_numbers(true);
    }
    if !matches!(arg.get_action(), ArgAction::SetTrue) {
        return arg;
    }
    arg.action(ArgAction::Set)
        .num_args(0..=1)
        .require_equals(true)
        .default_value("false")
        .default_missing_value("true")
        .hide_default_value(true)
        .hide_possible_values(true)
        .value_parser(BoolishValueParser::new())
        .value_name("BOOL")
}

/// All commands of a client.
#[derive(Clone, Debug, Subcommand)]
pub enum Command {
    /// Write a key
    Put(Put),
    /// Read a key or a range of keys
    Get(Get),
    /// Delete a key or a range of keys
    Del(Del),
    /// Run a transaction read from standard input
    Txn(Txn),
    /// Compact the history: discard old versions before a revision
    Compaction(Compaction),
    /// Watch a key or a range of keys, and print each change
    Watch(Watch),
    /// Grant, renew, show and revoke leases
    #[command(subcommand)]
    Lease(Lease),
    /// Acquire a lock, and hold it until interrupted or while a command runs
    Lock(Lock),
    /// Campaign in an election and lead until interrupted, or observe its leader
    Elect(Elect),
    /// Show the health, status or data hash of each endpoint
    #[command(subcommand)]
    Endpoint(Endpoint),
    /// List or clear the alarms of the cluster
    #[command(subcommand)]
    Alarm(AlarmCommand),
    /// Free the disk space that each endpoint does not need; members also do this by themselves
    #[command(after_help = "Example:
  raft-kv defrag --cluster")]
    Defrag(Endpoints),
    /// List, add and remove members, and show their replication lag
    #[command(subcommand)]
    Member(MemberCommand),
    /// Transfer leadership to another voter
    MoveLeader {
        /// Member ID in hexadecimal, or member name
        member: String,
    },
    /// Downgrade an etcd cluster by one minor version; Raft-KV refuses every version
    #[command(subcommand)]
    Downgrade(DowngradeCommand),
    /// Enable or disable authentication, or show its status
    #[command(subcommand)]
    Auth(AuthCommand),
    /// Add, show and delete users, and change their passwords, roles and rate limits
    #[command(subcommand)]
    User(UserCommand),
    /// Add, show and delete roles, and change their permissions
    #[command(subcommand)]
    Role(RoleCommand),
    /// Copy keys to another cluster, and keep writing their changes there
    MakeMirror(MakeMirror),
    /// Check whether the cluster sustains one of etcdctl's standard loads
    #[command(subcommand)]
    Check(CheckCommand),
    /// Measure throughput and latency; Ctrl-C stops early and prints the report
    Bench(Bench),
    /// Print the version of this program and of the API
    Version,
    /// Print a completion script: `source <(raft-kv completion bash)`
    Completion {
        /// Shell to generate the script for
        shell: clap_complete::Shell,
    },
}

/// The subcommands of `alarm`.
#[derive(Clone, Copy, Debug, Subcommand)]
pub enum AlarmCommand {
    /// List the active alarms
    List,
    /// Clear all alarms, and list them; a member raises its alarm again if the cause persists
    Disarm,
}

/// The subcommands of `downgrade`.
#[derive(Clone, Debug, Subcommand)]
pub enum DowngradeCommand {
    /// Check whether the cluster can be downgraded to a version
    Validate {
        /// Target version, such as 3.6
        version: String,
    },
    /// Begin a downgrade to a version
    Enable {
        /// Target version, such as 3.6
        version: String,
    },
    /// Cancel the downgrade in progress, if there is one
    Cancel,
}

/// One line of a transaction.
#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true, args_override_self = true)]
#[command(infer_subcommands = true)]
pub(crate) enum TxnLine {
    Put(Put),
    Get(Get),
    Del(Del),
}

/// One line of an interactive watch.
#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true, args_override_self = true)]
pub(crate) enum WatchLine {
    Watch(Watch),
    Progress,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(
    override_usage = "raft-kv put [OPTIONS] <KEY> [VALUE]",
    after_help = "Examples:
  raft-kv put color green
  raft-kv put color < file             read the value from standard input
  raft-kv put -- -key -value           a key and a value that begin with a dash
  raft-kv put --prev-kv color blue     also print the previous value"
)]
pub struct Put {
    /// Key and value; if the value is omitted, it is read from standard input
    #[arg(value_name = "KEY")]
    pub(crate) args: Vec<OsString>,
    /// ID of the lease to attach the key to, in hexadecimal
    #[arg(long, default_value = "0")]
    pub(crate) lease: String,
    /// Print the previous key-value pair
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Keep the key's current value
    #[arg(long)]
    pub(crate) ignore_value: bool,
    /// Keep the key's current lease
    #[arg(long)]
    pub(crate) ignore_lease: bool,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(
    override_usage = "raft-kv get [OPTIONS] <KEY> [END]",
    after_help = "Examples:
  raft-kv get color
  raft-kv get --prefix config/ --limit 10
  raft-kv get a f                      keys from a up to, but excluding, f
  raft-kv get color --rev 42           the value at revision 42
  raft-kv get color --at '10m ago'
  raft-kv get --prefix '' --count-only -w fields
  raft-kv get color --print-value-only"
)]
pub struct Get {
    /// Key, or the start and the exclusive end of a range
    #[arg(value_name = "KEY")]
    pub(crate) args: Vec<OsString>,
    /// Read consistency: l (linearizable) or s (serializable: served locally, may be stale)
    #[arg(long, default_value = "l")]
    pub(crate) consistency: String,
    /// Sort order: ASCEND or DESCEND
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) order: String,
    /// Sort by CREATE, KEY, MODIFY, VALUE or VERSION
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) sort_by: String,
    /// Maximum number of keys to return; 0 for no limit
    #[arg(long, default_value_t = 0)]
    pub(crate) limit: i64,
    /// Read the keys that begin with KEY
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Read all keys greater than or equal to KEY
    #[arg(long)]
    pub(crate) from_key: bool,
    /// Read at this revision; 0 for the current one
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Read at this time, such as `14:03`, `2026-12-27 14:03:05`, `10m ago` or RFC 3339; a number is
    /// a revision
    #[arg(long, value_name = "TIME", conflicts_with = "rev")]
    pub(crate) at: Option<Moment>,
    /// Return keys without values
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Return only the number of keys (requires `-w fields`)
    #[arg(long)]
    pub(crate) count_only: bool,
    /// Print values without keys (requires `-w simple`)
    #[arg(long)]
    pub(crate) print_value_only: bool,
    /// Return only keys created at or after this revision
    #[arg(long, default_value_t = 0)]
    pub(crate) min_create_rev: i64,
    /// Return only keys created at or before this revision
    #[arg(long, default_value_t = 0)]
    pub(crate) max_create_rev: i64,
    /// Return only keys last modified at or after this revision
    #[arg(long, default_value_t = 0)]
    pub(crate) min_mod_rev: i64,
    /// Return only keys last modified at or before this revision
    #[arg(long, default_value_t = 0)]
    pub(crate) max_mod_rev: i64,
    /// Accepted without effect; the output is the same
    #[arg(long)]
    stream: bool,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(
    override_usage = "raft-kv del [OPTIONS] <KEY> [END]",
    after_help = "Examples:
  raft-kv del color
  raft-kv del --prefix config/ --prev-kv
  raft-kv del a f --range              keys from a up to, but excluding, f"
)]
pub struct Del {
    /// Key, or the start and the exclusive end of a range
    #[arg(value_name = "KEY")]
    pub(crate) args: Vec<OsString>,
    /// Delete the keys that begin with KEY
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Print the deleted key-value pairs
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Delete all keys greater than or equal to KEY
    #[arg(long)]
    pub(crate) from_key: bool,
    /// Delete the range from KEY to END without the 2 s delay for cancelling
    #[arg(long)]
    pub(crate) range: bool,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(
    after_help = "The input has three lists, each ended by an empty line: compares, operations to run if all
compares succeed, and operations to run otherwise.

Example:
  raft-kv txn <<EOF
  mod(\"color\") > \"0\"
  value(\"color\") = \"green\"

  put color blue
  get --prefix config/

  put color \"not green\"

  EOF

A compare tests version (ver), create (c), mod (m), value (val) or lease (in hexadecimal)
with =, !=, > or <."
)]
pub struct Txn {
    /// Prompt for compares and operations
    #[arg(long, short = 'i')]
    pub(crate) interactive: bool,
    #[arg(hide = true)]
    pub(crate) args: Vec<OsString>,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(after_help = "Example:
  raft-kv compaction 1000")]
#[command(override_usage = "raft-kv compaction [OPTIONS] <REVISION>")]
pub struct Compaction {
    /// Oldest revision to keep
    #[arg(value_name = "REVISION")]
    pub(crate) args: Vec<String>,
    /// Wait until the compacted versions have been removed
    #[arg(long)]
    pub(crate) physical: bool,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(
    override_usage = "raft-kv watch [OPTIONS] <KEY> [END] [-- <COMMAND>...]",
    after_help = "Examples:
  raft-kv watch color
  raft-kv watch --prefix config/ --rev 42      start with the changes of revision 42
  raft-kv watch color -- sh -c 'echo $ETCD_WATCH_VALUE'

The command runs once for each change, with the environment variables ETCD_WATCH_REVISION,
ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY and ETCD_WATCH_VALUE; the last three are quoted."
)]
pub struct Watch {
    /// Key, or the start and the exclusive end of a range
    #[arg(value_name = "KEY")]
    pub(crate) args: Vec<OsString>,
    /// Watch the keys that begin with KEY
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Revision to start from; 0 for new changes only
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Also print the previous key-value pair of each change
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Request periodic progress notifications
    #[arg(long)]
    pub(crate) progress_notify: bool,
    /// Read `watch` and `progress` commands from standard input
    #[arg(long, short = 'i')]
    pub(crate) interactive: bool,
    /// Command to run for each change
    #[arg(last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

#[derive(Clone, Debug, Subcommand)]
pub enum Lease {
    /// Grant a lease; it expires, and its keys are deleted, unless it is renewed within its TTL
    #[command(after_help = "Example:
  raft-kv lease grant 60               prints the ID for `raft-kv put --lease`")]
    #[command(override_usage = "raft-kv lease grant [OPTIONS] <TTL>")]
    Grant {
        /// Time to live, in seconds
        #[arg(value_name = "TTL")]
        args: Vec<String>,
    },
    /// Revoke a lease, and delete its keys
    #[command(override_usage = "raft-kv lease revoke [OPTIONS] <LEASE>")]
    Revoke {
        /// Lease ID, in hexadecimal
        #[arg(value_name = "LEASE")]
        args: Vec<String>,
    },
    /// Show the granted and remaining TTL of a lease
    Timetolive(TimeToLive),
    /// List all leases
    List,
    /// Keep renewing a lease until it expires or is revoked
    KeepAlive(KeepAlive),
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(override_usage = "raft-kv lease timetolive [OPTIONS] <LEASE>")]
pub struct TimeToLive {
    /// Lease ID, in hexadecimal
    #[arg(value_name = "LEASE")]
    pub(crate) args: Vec<String>,
    /// Also list the attached keys
    #[arg(long)]
    pub(crate) keys: bool,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(override_usage = "raft-kv lease keep-alive [OPTIONS] <LEASE>")]
pub struct KeepAlive {
    /// Lease ID, in hexadecimal
    #[arg(value_name = "LEASE")]
    pub(crate) args: Vec<String>,
    /// Renew once and exit
    #[arg(long)]
    pub(crate) once: bool,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(
    override_usage = "raft-kv lock [OPTIONS] <NAME> [COMMAND]...",
    after_help = "Examples:
  raft-kv lock backup                          hold the lock until Ctrl-C
  raft-kv lock backup -- sh -c 'echo $ETCD_LOCK_REV'

The command gets the environment variables ETCD_LOCK_KEY and ETCD_LOCK_REV. The revision increases
with each holder, so use it as a fencing token: the protected resource should reject older ones.

Write -- before a command that has flags. Without it, --endpoints, --ttl and the timeout and
keepalive flags apply to the lock wherever they stand, unless the line already has them.
Write the TLS and user flags before the command."
)]
pub struct Lock {
    /// Lock name, optionally followed by a command to run while the lock is held
    #[arg(value_name = "NAME", trailing_var_arg = true)]
    pub(crate) args: Vec<OsString>,
    /// TTL of the lock's lease, in seconds; the lock is released if it is not renewed for this long
    #[arg(long, default_value_t = 10)]
    pub(crate) ttl: i64,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(
    override_usage = "raft-kv elect [OPTIONS] <NAME> [VALUE]",
    after_help = "Examples:
  raft-kv elect scheduler host-1               campaign, then lead until Ctrl-C
  raft-kv elect -l scheduler                   observe the leader"
)]
pub struct Elect {
    /// Election name, and the value to publish as leader
    #[arg(value_name = "NAME")]
    pub(crate) args: Vec<OsString>,
    /// Print the leader whenever it changes, without campaigning
    #[arg(long, short = 'l')]
    pub(crate) listen: bool,
}

#[derive(Clone, Debug, Subcommand)]
pub enum Endpoint {
    /// Check that each endpoint can serve a linearizable read
    Health(Endpoints),
    /// Show the version, data size, leader and log position of each endpoint
    Status(Endpoints),
    /// Show a hash of each endpoint's keys and history, to compare members
    Hashkv(HashKv),
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(after_help = "Examples:
  raft-kv endpoint health
  raft-kv endpoint status --cluster -w table")]
pub struct Endpoints {
    /// Use all members of the cluster, not only the given endpoints
    #[arg(long)]
    pub(crate) cluster: bool,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(after_help = "Example:
  raft-kv endpoint hashkv --cluster")]
pub struct HashKv {
    #[command(flatten)]
    pub(crate) endpoints: Endpoints,
    /// Last revision to hash; 0 for the current one
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
}

/// The kind of requests in a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Load {
    /// Puts of random keys
    Put,
    /// Gets of random keys; write them first with `bench put` and the same key flags
    Get,
    /// Puts and gets, in the ratio set by `--reads`
    Mixed,
    /// Range reads of `--limit` keys, starting at a random key
    Range,
    /// Counts of all keys in the key space
    Count,
    /// Transactions that compare a random key's revision and put, as Kubernetes does
    Txn,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(after_help = "Examples:
  raft-kv bench put --clients 64 --connections 8 --total 100000
  raft-kv bench get --serializable --duration 30s
  raft-kv bench mixed --reads 80 --rate 2000 -w json
  raft-kv bench range --limit 500      pages of the keys that `bench put` wrote

Keys are written under --key-prefix and are not removed afterwards. To remove them, run
`raft-kv del --prefix bench/`.

With --rate, latency is measured from each request's scheduled start, so a stall counts
against every request that it delayed.")]
pub struct Bench {
    /// Type of requests to send
    #[arg(value_enum)]
    pub(crate) load: Load,
    /// Number of concurrent clients, each with at most one request in flight
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) clients: u32,
    /// Number of connections shared by the clients [default: one per 16 clients, at least one per
    /// endpoint]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: Option<u32>,
    /// Prefix of all keys
    #[arg(long, default_value = "bench/")]
    pub(crate) key_prefix: String,
    /// Length of a key after its prefix, in bytes
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) key_size: u32,
    /// Number of distinct keys
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) key_space: u64,
    /// Use keys in order instead of at random
    #[arg(long)]
    pub(crate) sequential: bool,
    /// Length of a value, in bytes
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(0..=1_500_000))]
    pub(crate) value_size: u32,
    /// Draw a new value for each request, so that the data cannot be compressed
    #[arg(long)]
    pub(crate) random_values: bool,
    /// Stop after this number of requests, or fail when all requests have failed for 10 s
    #[arg(long, conflicts_with = "duration", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) total: Option<u64>,
    /// Stop after this time [default: 10s]
    #[arg(long, value_parser = parse_duration)]
    pub(crate) duration: Option<Duration>,
    /// Start requests at this fixed rate per second [default: as fast as responses arrive]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) rate: Option<u32>,
    /// Whether latency counts from when a request is sent, as in etcdctl, and not from when it was
    /// due. Requests that are overdue at the end are then not sent.
    #[arg(skip)]
    pub(crate) measures_from_send: bool,
    /// Percentage of gets in a mixed load
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(crate) reads: u8,
    /// Keys per request in a range load
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(i64).range(1..))]
    pub(crate) limit: i64,
    /// Use serializable reads, which a member serves from its local state
    #[arg(long)]
    pub(crate) serializable: bool,
    /// Time to run before measuring starts
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    pub(crate) warm_up: Duration,
    /// Send all requests to the member that is leader at the start
    #[arg(long)]
    pub(crate) target_leader: bool,
    /// Do not print progress
    #[arg(long)]
    pub(crate) quiet: bool,
}

//! Defines the arguments of all commands.

mod member;

pub use member::MemberCommand;

use std::ffi::OsString;
use std::time::Duration;

use clap::builder::BoolishValueParser;
use clap::{Arg, ArgAction, Args, Parser, Subcommand, ValueEnum};

/// Flags of every command.
#[derive(Args, Clone, Debug)]
pub struct Global {
    /// Endpoints, separated by commas [default: $RAFTKV_ENDPOINTS, $ETCDCTL_ENDPOINTS or 127.0.0.1:2379]
    #[arg(long, global = true, value_delimiter = ',', help_heading = "Global options")]
    pub(crate) endpoints: Vec<String>,

    /// How long to wait for a connection [default: $ETCDCTL_DIAL_TIMEOUT or 2s]
    #[arg(long, global = true, value_parser = parse_duration, value_name = "DURATION", help_heading = "Global options")]
    pub(crate) dial_timeout: Option<Duration>,

    /// How long to wait for an answer [default: $ETCDCTL_COMMAND_TIMEOUT or 5s]
    #[arg(long, global = true, value_parser = parse_duration, value_name = "DURATION", help_heading = "Global options")]
    pub(crate) command_timeout: Option<Duration>,

    /// Output format: simple, json, fields, or table where there are rows [default: $ETCDCTL_WRITE_OUT or simple]
    #[arg(
        long,
        short = 'w',
        global = true,
        value_name = "FORMAT",
        help_heading = "Global options"
    )]
    pub(crate) write_out: Option<String>,

    /// Print byte strings (simple) and ids (fields, json) in hexadecimal [default: $ETCDCTL_HEX or false]
    #[arg(long, global = true, help_heading = "Global options", num_args = 0..=1, require_equals = true,
        default_missing_value = "true", hide_possible_values = true,
        value_parser = BoolishValueParser::new(), value_name = "BOOL")]
    pub(crate) hex: Option<bool>,
}

impl Global {
    /// The value of `--write-out`, if it was given.
    pub fn write_out(&self) -> Option<&str> {
        self.write_out.as_deref()
    }
}

/// Parses a duration in Go's notation, which must not be negative.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let nanos = go_values::parse_duration(text).and_then(|nanos| u64::try_from(nanos).ok());
    let wrong = || format!("{text:?} is not a duration such as 5s, 500ms or 1m30s");
    nanos.map(Duration::from_nanos).ok_or_else(wrong)
}

/// Lets a switch have a value, as Go's flags may: `--prefix` is `--prefix=true`.
fn with_optional_value(arg: Arg) -> Arg {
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
    /// Run a transaction that is read from standard input
    Txn(Txn),
    /// Discard the history before a revision
    Compaction(Compaction),
    /// Print the changes of a key or a range of keys as they come
    Watch(Watch),
    /// Grant, renew, show and revoke leases: keys that are put with one go with it
    #[command(subcommand)]
    Lease(Lease),
    /// Take a lock, and keep it until interrupted or while a command runs
    Lock(Lock),
    /// Stand for election and lead until interrupted, or show who leads
    Elect(Elect),
    /// Show health, status or a hash of the data of each endpoint
    #[command(subcommand)]
    Endpoint(Endpoint),
    /// Have each endpoint give back the space that compactions freed; only etcd has anything to do
    Defrag(Endpoints),
    /// List, add and remove members, and see how far they are behind
    #[command(subcommand)]
    Member(MemberCommand),
    /// Transfer leadership to another voter
    MoveLeader {
        /// Id in hexadecimal, or name
        member: String,
    },
    /// Measure throughput and latency; ctrl-C ends early, with the report
    Bench(Bench),
    /// Print the version of this program and of the API
    Version,
    /// Print a completion script: `source <(raft-kv completion bash)`
    Completion {
        /// The shell
        shell: clap_complete::Shell,
    },
}

/// One line of a transaction.
#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
pub(crate) enum TxnLine {
    Put(Put),
    Get(Get),
    Del(Del),
}

/// One line of an interactive watch.
#[derive(Debug, Parser)]
#[command(no_binary_name = true, disable_help_flag = true)]
pub(crate) enum WatchLine {
    Watch(Watch),
    Progress,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_optional_value))]
#[command(
    override_usage = "raft-kv put [OPTIONS] <KEY> [VALUE]",
    after_help = "Examples:
  raft-kv put color green
  raft-kv put color < file             the value from standard input
  raft-kv put -- -key -value           for what begins with a dash
  raft-kv put --prev-kv color blue     and show what was there"
)]
pub struct Put {
    /// The key, and its value; without a value it is read from standard input
    #[arg(value_name = "KEY")]
    pub(crate) args: Vec<OsString>,
    /// Lease to attach the key to, in hexadecimal
    #[arg(long, default_value = "0")]
    pub(crate) lease: String,
    /// Show the key-value pair that was replaced
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Keep the value that the key has
    #[arg(long)]
    pub(crate) ignore_value: bool,
    /// Keep the lease that the key has
    #[arg(long)]
    pub(crate) ignore_lease: bool,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_optional_value))]
#[command(
    override_usage = "raft-kv get [OPTIONS] <KEY> [END]",
    after_help = "Examples:
  raft-kv get color
  raft-kv get --prefix config/ --limit 10
  raft-kv get a f                      keys from a on and before f
  raft-kv get color --rev 42           as it was
  raft-kv get --prefix '' --count-only -w fields
  raft-kv get color --print-value-only"
)]
pub struct Get {
    /// The key, or the first one and an end that is not included
    #[arg(value_name = "KEY")]
    pub(crate) args: Vec<OsString>,
    /// Linearizable (l), or serializable (s): what the asked member has
    #[arg(long, default_value = "l")]
    pub(crate) consistency: String,
    /// Sort order: ASCEND or DESCEND
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) order: String,
    /// Sort by CREATE, KEY, MODIFY, VALUE or VERSION
    #[arg(long, default_value = "", hide_default_value = true)]
    pub(crate) sort_by: String,
    /// Most keys to return; 0 for all
    #[arg(long, default_value_t = 0)]
    pub(crate) limit: i64,
    /// Read the keys that begin with KEY
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Read the keys from KEY on
    #[arg(long)]
    pub(crate) from_key: bool,
    /// Read the keys as of this revision
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Return keys without values
    #[arg(long)]
    pub(crate) keys_only: bool,
    /// Return only the number of keys (needs -w fields)
    #[arg(long)]
    pub(crate) count_only: bool,
    /// Print values without keys (needs -w simple)
    #[arg(long)]
    pub(crate) print_value_only: bool,
    /// Return only keys created at or after this revision
    #[arg(long, default_value_t = 0)]
    pub(crate) min_create_rev: i64,
    /// Return only keys created at or before this revision
    #[arg(long, default_value_t = 0)]
    pub(crate) max_create_rev: i64,
    /// Return only keys last changed at or after this revision
    #[arg(long, default_value_t = 0)]
    pub(crate) min_mod_rev: i64,
    /// Return only keys last changed at or before this revision
    #[arg(long, default_value_t = 0)]
    pub(crate) max_mod_rev: i64,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_optional_value))]
#[command(
    override_usage = "raft-kv del [OPTIONS] <KEY> [END]",
    after_help = "Examples:
  raft-kv del color
  raft-kv del --prefix config/ --prev-kv
  raft-kv del a f --range              keys from a on and before f"
)]
pub struct Del {
    /// The key, or the first one and an end that is not included
    #[arg(value_name = "KEY")]
    pub(crate) args: Vec<OsString>,
    /// Delete the keys that begin with KEY
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Show the key-value pairs that were deleted
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Delete the keys from KEY on
    #[arg(long)]
    pub(crate) from_key: bool,
    /// Delete KEY to END at once, without two seconds to cancel
    #[arg(long)]
    pub(crate) range: bool,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_optional_value))]
#[command(
    after_help = "Three lists, each ended by an empty line: conditions, what to do if all hold, what to do if not.

Example:
  raft-kv txn <<EOF
  mod(\"color\") > \"0\"
  value(\"color\") = \"green\"

  put color blue
  get --prefix config/

  put color \"created anew\"

  EOF

Conditions compare version (ver), create (c), mod (m), value (val) or lease (in hexadecimal) by =, !=, > or <."
)]
pub struct Txn {
    /// Prompt for conditions and operations
    #[arg(long, short = 'i')]
    pub(crate) interactive: bool,
    #[arg(hide = true)]
    pub(crate) args: Vec<OsString>,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_optional_value))]
#[command(after_help = "Example:
  raft-kv compaction 1000")]
pub struct Compaction {
    /// The first revision that is kept
    #[arg(value_name = "REVISION")]
    pub(crate) args: Vec<String>,
    /// Wait until the space is free
    #[arg(long)]
    pub(crate) physical: bool,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_optional_value))]
#[command(
    override_usage = "raft-kv watch [OPTIONS] <KEY> [END] [-- <COMMAND>...]",
    after_help = "Examples:
  raft-kv watch color
  raft-kv watch --prefix config/ --rev 42      and what happened since revision 42
  raft-kv watch color -- sh -c 'echo $ETCD_WATCH_VALUE'

The command runs once for each change, with ETCD_WATCH_REVISION, ETCD_WATCH_EVENT_TYPE, ETCD_WATCH_KEY and
ETCD_WATCH_VALUE; the last three are quoted."
)]
pub struct Watch {
    /// The key, or the first one and an end that is not included
    #[arg(value_name = "KEY")]
    pub(crate) args: Vec<OsString>,
    /// Watch the keys that begin with KEY
    #[arg(long)]
    pub(crate) prefix: bool,
    /// The first revision to print; 0 for what comes next
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
    /// Print the key-value pairs that were replaced or deleted, too
    #[arg(long)]
    pub(crate) prev_kv: bool,
    /// Print now and then up to which revision everything was printed
    #[arg(long)]
    pub(crate) progress_notify: bool,
    /// Read watch commands, and `progress`, from standard input
    #[arg(long, short = 'i')]
    pub(crate) interactive: bool,
    /// A command to run for each change
    #[arg(last = true, value_name = "COMMAND")]
    pub(crate) command: Vec<OsString>,
}

#[derive(Clone, Debug, Subcommand)]
pub enum Lease {
    /// Grant a lease, which expires when nobody renews it for its time-to-live
    #[command(after_help = "Example:
  raft-kv lease grant 60               prints the id for `raft-kv put --lease`")]
    Grant {
        /// Time-to-live in seconds
        #[arg(value_name = "TTL")]
        args: Vec<String>,
    },
    /// Revoke a lease, and delete its keys
    Revoke {
        /// The lease, in hexadecimal
        #[arg(value_name = "LEASE")]
        args: Vec<String>,
    },
    /// Show how long a lease lives
    Timetolive(TimeToLive),
    /// Show all leases
    List,
    /// Renew a lease again and again, until it is gone
    KeepAlive(KeepAlive),
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_optional_value))]
pub struct TimeToLive {
    /// The lease, in hexadecimal
    #[arg(value_name = "LEASE")]
    pub(crate) args: Vec<String>,
    /// Show the keys that go with it, too
    #[arg(long)]
    pub(crate) keys: bool,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_optional_value))]
pub struct KeepAlive {
    /// The lease, in hexadecimal
    #[arg(value_name = "LEASE")]
    pub(crate) args: Vec<String>,
    /// Renew it only once
    #[arg(long)]
    pub(crate) once: bool,
}

#[derive(Args, Clone, Debug)]
#[command(
    override_usage = "raft-kv lock [OPTIONS] <NAME> [COMMAND]...",
    after_help = "Examples:
  raft-kv lock backup                          until ctrl-C
  raft-kv lock backup -- sh -c 'echo $ETCD_LOCK_REV'

The command gets ETCD_LOCK_KEY and ETCD_LOCK_REV. The revision grows from owner to owner: whoever is written to can refuse
what comes with an older one."
)]
pub struct Lock {
    /// The name of the lock, and a command
    #[arg(value_name = "NAME", trailing_var_arg = true)]
    pub(crate) args: Vec<OsString>,
    /// Seconds after which others may have the lock if this program is not heard any more
    #[arg(long, default_value_t = 10)]
    pub(crate) ttl: i64,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_optional_value))]
#[command(
    override_usage = "raft-kv elect [OPTIONS] <NAME> [VALUE]",
    after_help = "Examples:
  raft-kv elect scheduler host-1               leads until ctrl-C
  raft-kv elect -l scheduler                   shows who leads"
)]
pub struct Elect {
    /// The name of the election, and the value to lead with
    #[arg(value_name = "NAME")]
    pub(crate) args: Vec<OsString>,
    /// Show who leads, whenever that changes
    #[arg(long, short = 'l')]
    pub(crate) listen: bool,
}

#[derive(Clone, Debug, Subcommand)]
pub enum Endpoint {
    /// Show whether each endpoint can serve a linearizable read
    Health(Endpoints),
    /// Show version, size, leader and log position of each endpoint
    Status(Endpoints),
    /// Show a hash of all keys and their history of each endpoint: equal data has equal hashes
    Hashkv(HashKv),
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_optional_value))]
#[command(after_help = "Examples:
  raft-kv endpoint health
  raft-kv endpoint status --cluster -w table")]
pub struct Endpoints {
    /// Ask all members of the cluster, not only the given endpoints
    #[arg(long)]
    pub(crate) cluster: bool,
}

#[derive(Args, Clone, Debug)]
#[command(after_help = "Example:
  raft-kv endpoint hashkv --cluster")]
pub struct HashKv {
    #[command(flatten)]
    pub(crate) endpoints: Endpoints,
    /// The last revision to hash; 0 for the current one
    #[arg(long, default_value_t = 0)]
    pub(crate) rev: i64,
}

/// The kind of requests in a load.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum Load {
    /// Puts of random keys
    Put,
    /// Gets of random keys; `bench put` with the same key flags writes them
    Get,
    /// Puts and gets, in the ratio that --reads sets
    Mixed,
    /// Ranges of --limit keys, from a random key on
    Range,
    /// Counts of all keys of the key space
    Count,
    /// Transactions that compare a random key's revision and put, as Kubernetes does
    Txn,
}

#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  raft-kv bench put --clients 64 --connections 8 --total 100000
  raft-kv bench get --serializable --duration 30s
  raft-kv bench mixed --reads 80 --rate 2000 -w json
  raft-kv bench range --limit 500      pages of the keys that `bench put` wrote

Keys are written below --key-prefix and stay: `raft-kv del --prefix bench/` removes them.

At a fixed rate, latency counts from when a request should have started, so that a
stall is seen by all the requests that it held up.")]
pub struct Bench {
    /// The kind of requests to send
    #[arg(value_enum)]
    pub(crate) load: Load,
    /// Most requests in flight
    #[arg(long, default_value_t = 64, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub(crate) clients: u32,
    /// Connections that the clients share [default: a sixteenth of the clients, at least one per endpoint]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=10_000))]
    pub(crate) connections: Option<u32>,
    /// Prefix of all keys
    #[arg(long, default_value = "bench/")]
    pub(crate) key_prefix: String,
    /// Length of a key after its prefix, in bytes
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=65_536))]
    pub(crate) key_size: u32,
    /// Number of different keys
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) key_space: u64,
    /// Use keys in order instead of at random
    #[arg(long)]
    pub(crate) sequential: bool,
    /// Length of a value, in bytes
    #[arg(long, default_value_t = 256, value_parser = clap::value_parser!(u32).range(0..=1_500_000))]
    pub(crate) value_size: u32,
    /// Stop after this number of requests
    #[arg(long, conflicts_with = "duration", value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) total: Option<u64>,
    /// Stop after this time [default: 10s]
    #[arg(long, value_parser = parse_duration)]
    pub(crate) duration: Option<Duration>,
    /// Requests per second to start, whether or not earlier ones are answered [default: as fast as
    /// answers come]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub(crate) rate: Option<u32>,
    /// Percentage of gets in a mixed load
    #[arg(long, default_value_t = 80, value_parser = clap::value_parser!(u8).range(0..=100))]
    pub(crate) reads: u8,
    /// Keys per range in a load of ranges
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(i64).range(1..))]
    pub(crate) limit: i64,
    /// Make serializable reads, which the asked member answers by itself
    #[arg(long)]
    pub(crate) serializable: bool,
    /// Time before requests are counted
    #[arg(long, default_value = "1s", value_parser = parse_duration)]
    pub(crate) warm_up: Duration,
    /// Send everything to the member that leads at the start, instead of to all endpoints
    #[arg(long)]
    pub(crate) target_leader: bool,
    /// Print no progress
    #[arg(long)]
    pub(crate) quiet: bool,
}

//! The arguments of `bench`.

use std::time::Duration;

use clap::{Args, ValueEnum};

use super::units::parse_size_in;
use super::{parse_duration, with_go_syntax};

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
    /// Length of a key after its prefix, in bytes or as a size such as 1KiB
    #[arg(long, default_value_t = 8, value_parser = |text: &str| parse_size_in(text, 1..=65_536))]
    pub(crate) key_size: u32,
    /// Number of distinct keys
    #[arg(long, default_value_t = 10_000, value_parser = clap::value_parser!(u64).range(1..))]
    pub(crate) key_space: u64,
    /// Use keys in order instead of at random
    #[arg(long)]
    pub(crate) sequential: bool,
    /// Length of a value, in bytes or as a size such as 4KiB
    #[arg(long, default_value_t = 256, value_parser = |text: &str| parse_size_in(text, 0..=1_500_000))]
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

//! The arguments of `check`.

use clap::{Args, Subcommand};

use super::with_go_syntax;

/// The subcommands of `check`.
#[derive(Clone, Debug, Subcommand)]
pub enum CheckCommand {
    /// Write at a fixed rate for 60 s, and check the throughput and the latency
    #[command(after_help = "Loads:
  s, small       150 puts/s from   50 clients
  m, medium    1,000 puts/s from  200 clients
  l, large     8,000 puts/s from  500 clients
  xl, xLarge  15,000 puts/s from 1000 clients

Each put writes a new key of 256 bytes after the prefix, with a value of 1 KiB, so `xl` writes over
1 GB. The check passes if no put fails, the throughput is above 90% of the rate, no put takes more
than 0.5 s, and the standard deviation of the latency is at most 0.1 s.

The keys are deleted afterwards, also after Ctrl-C. They count towards the quota until the history
is compacted. An interrupted check prints no verdict, and neither compacts nor defragments.")]
    #[command(mut_arg("prefix", |arg| arg.default_value("/etcdctl-check-perf/")))]
    Perf(CheckOptions),
    /// Write a number of keys, and print the memory that the first endpoint takes for them
    #[command(after_help = "Loads, each with keys and values of 512 bytes:
  s, small       10,000 keys
  m, medium     100,000 keys
  l, large    1,000,000 keys
  xl, xLarge  3,000,000 keys

The keys are deleted afterwards, also after Ctrl-C. They count towards the quota until the history
is compacted. For a cluster of etcd, use etcdctl.")]
    #[command(mut_arg("prefix", |arg| arg.default_value("/etcdctl-check-datascale/")))]
    Datascale(CheckOptions),
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
pub struct CheckOptions {
    /// Size of the load: s, m, l or xl
    #[arg(long, default_value = "s")]
    pub(crate) load: String,
    /// Prefix of the written keys; it must have no keys yet
    #[arg(long, required = false)]
    pub(crate) prefix: String,
    /// Afterwards, compact the history of all keys, not only of those under the prefix
    #[arg(long)]
    pub(crate) auto_compact: bool,
    /// Afterwards, defragment each endpoint
    #[arg(long)]
    pub(crate) auto_defrag: bool,
}

//! The arguments of the commands `quota` and `user limit`. etcdctl has neither.

use std::ffi::OsString;

use clap::{Args, Subcommand};

use super::units::parse_size;

/// The subcommands of `quota`.
#[derive(Clone, Debug, Subcommand)]
pub enum QuotaCommand {
    /// Add the quota of a prefix, or replace both of its limits
    Set(QuotaSet),
    /// List the quotas with their usage
    #[command(after_help = "USED is the usage of the limit that is closer to being reached.")]
    List,
    /// Remove the quota of a prefix; its keys stay
    Remove {
        /// The exact prefix of the quota
        prefix: OsString,
    },
}

#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  raft-kv quota set team-a/ --bytes 100MiB --keys 10000
  raft-kv quota set team-a/ --bytes 1GB        also removes the limit on keys
  raft-kv quota set '' --keys 1000000          all keys

A quota counts the keys that exist and the bytes of their names and values, not their history.")]
pub struct QuotaSet {
    /// Prefix of the keys; an empty one covers all keys
    pub(crate) prefix: OsString,
    /// Maximum size of the keys and values, such as 100MiB or 2GB [default: no limit]
    #[arg(long, value_parser = parse_size, value_name = "SIZE")]
    pub(crate) bytes: Option<u64>,
    /// Maximum number of keys [default: no limit]
    #[arg(long, value_name = "NUMBER")]
    pub(crate) keys: Option<u64>,
}

#[derive(Args, Clone, Debug)]
#[command(after_help = "Examples:
  raft-kv user limit alice --requests 500 --write-bytes 1MiB
  raft-kv user limit alice --requests 0        remove this limit, and keep the other
  raft-kv user limit alice                     show the limits of one user
  raft-kv user limit                           list the users that have limits

Each member enforces the limits by itself.")]
pub struct UserLimit {
    /// User name [default: list all users that have limits]
    pub(crate) name: Option<String>,
    /// Requests per second and member; 0 for no limit [default: unchanged]
    #[arg(long, requires = "name", value_name = "NUMBER")]
    pub(crate) requests: Option<u64>,
    /// Bytes of writes per second and member, such as 1MiB; 0 for no limit [default: unchanged]
    #[arg(long, requires = "name", value_parser = parse_size, value_name = "SIZE")]
    pub(crate) write_bytes: Option<u64>,
}

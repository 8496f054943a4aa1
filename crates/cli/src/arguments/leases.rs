//! The arguments of the commands on leases, locks and elections.

use std::ffi::OsString;
use std::time::Duration;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, Subcommand};

use super::units::parse_seconds;
use super::{parse_duration, with_go_syntax};

#[derive(Clone, Debug, Subcommand)]
pub enum Lease {
    /// Grant a lease; it expires, and its keys are deleted, unless it is renewed within its TTL
    #[command(after_help = "Example:
  raft-kv lease grant 60               prints the ID for `raft-kv put --lease`")]
    #[command(override_usage = "raft-kv lease grant [OPTIONS] <TTL>")]
    Grant {
        /// Time to live, in seconds or as a duration such as 5m
        #[arg(value_name = "TTL")]
        args: Vec<String>,
    },
    /// Revoke a lease, and delete its keys
    Revoke(Revoke),
    /// Show the granted and remaining TTL of a lease
    Timetolive(TimeToLive),
    /// List all leases
    List(List),
    /// Keep renewing a lease until it expires or is revoked
    KeepAlive(KeepAlive),
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(
    override_usage = "raft-kv lease revoke [OPTIONS] <LEASE>",
    after_help = "Examples:
  raft-kv lease revoke 694d77aa9e38260f
  raft-kv lease revoke --of-user billing       revoke the leases that this user has leaked

A lease counts as leaked if it has no keys, was never renewed, is older than half of its TTL,
and the connection that granted it is closed."
)]
pub struct Revoke {
    /// Lease ID, in hexadecimal
    #[arg(value_name = "LEASE", conflicts_with = "of_user")]
    pub(crate) args: Vec<String>,
    /// Revoke the leaked leases of this user instead of one lease
    #[arg(long, value_name = "USER", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) of_user: Option<String>,
    /// With --of-user, revoke all leases of the user, and thereby delete their keys and locks
    #[arg(long, requires = "of_user", conflicts_with = "args")]
    pub(crate) all: bool,
    /// With --of-user, count a lease as leaked after this time (at least 2s), not after half of its TTL
    #[arg(long, value_name = "DURATION", value_parser = parse_seconds, requires = "of_user",
        conflicts_with_all = ["args", "all"])]
    pub(crate) older_than: Option<i64>,
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
pub struct List {
    /// Print a table with the TTL, keys, user and connection of each lease
    #[arg(long)]
    pub(crate) long: bool,
    /// Print that table for the leases of this user
    #[arg(long, value_name = "USER", value_parser = NonEmptyStringValueParser::new())]
    pub(crate) of_user: Option<String>,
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
  raft-kv lock --wait 0 backup -- ./backup.sh  exit with status 10 if the lock is held

The command gets the environment variables ETCD_LOCK_KEY and ETCD_LOCK_REV. The revision increases
with each holder, so use it as a fencing token: the protected resource should reject older ones.
The lock's key holds the process ID, the host and the command's name; `clients --lock` shows them.

If the lock is lost, the command and all processes that it has started get SIGTERM, and SIGKILL after
a fifth of the TTL, at most 10 s. The exit status is then 1. If the lease cannot be renewed, both
signals come before it expires.

SIGTERM and SIGHUP are passed on to the command. After one of these or SIGINT, or if a signal other
than SIGPIPE kills the command, its remaining processes are stopped before the lock is released.
Otherwise processes that outlive the command keep running without the lock. If a script starts
background processes and then runs `exec raft-kv lock`, those are spared, and so is an orphaned
process of the command that has removed ETCD_LOCK_KEY from its environment.

Write -- before a command that has flags. Without it, --endpoints, --ttl and the timeout and
keepalive flags apply to the lock wherever they stand, unless the line already has them.
Write --wait and the TLS and user flags before the command."
)]
pub struct Lock {
    /// Lock name, optionally followed by a command to run while the lock is held
    #[arg(value_name = "NAME", trailing_var_arg = true)]
    pub(crate) args: Vec<OsString>,
    /// TTL of the lock's lease, in seconds or as a duration; the lock is released if it is not
    /// renewed for this long
    #[arg(long, default_value_t = 10, value_parser = parse_seconds)]
    pub(crate) ttl: i64,
    /// Leave the queue and exit with status 10 if another client still holds the lock after this
    /// time; with 0, take the lock only if it is free [default: no limit]
    #[arg(long, value_name = "DURATION", value_parser = parse_duration)]
    pub(crate) wait: Option<Duration>,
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

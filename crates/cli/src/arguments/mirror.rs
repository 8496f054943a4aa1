//! The arguments of `make-mirror`.

use std::ffi::OsString;
use std::path::PathBuf;

use clap::Args;

use super::{Secret, SecurityFlags, with_go_syntax};
use crate::environment::parse_bool;

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(
    override_usage = "raft-kv make-mirror [OPTIONS] <DESTINATION>",
    after_help = "Examples:
  raft-kv make-mirror --prefix config/ b1:2379,b2:2379,b3:2379
  raft-kv make-mirror --prefix config/ --dest-prefix site-a/config/ b1:2379
  raft-kv make-mirror --prefix config/ --rev 4711 b1:2379      resume without the initial copy

The global flags and the ETCDCTL_* variables for TLS and users apply only to the source.
A mirror has other revisions and no leases, so it is neither a backup nor a way to migrate."
)]
pub struct MakeMirror {
    /// Comma-separated endpoints of the destination cluster
    // A misplaced password ends up here, and clap would print a surplus argument.
    #[arg(value_name = "DESTINATION")]
    pub(crate) args: Vec<Secret>,
    /// Mirror the keys that begin with this prefix [default: all keys]
    #[arg(long)]
    pub(crate) prefix: Option<OsString>,
    /// Replace --prefix by this prefix at the destination
    #[arg(long, value_name = "PREFIX")]
    pub(crate) dest_prefix: Option<OsString>,
    /// Remove --prefix from the keys at the destination
    #[arg(long)]
    pub(crate) no_dest_prefix: bool,
    /// Skip the initial copy, and mirror the changes from this revision on; 0 or 1 copies all keys
    #[arg(long, default_value_t = 0, value_parser = clap::value_parser!(i64).range(0..))]
    pub(crate) rev: i64,
    /// Maximum number of operations in a transaction at the destination
    #[arg(long, default_value_t = 128, value_parser = clap::value_parser!(u32).range(1..))]
    pub(crate) max_txn_ops: u32,
    /// Verify the destination with the CA certificates in this file
    #[arg(long, value_name = "FILE")]
    dest_cacert: Option<OsString>,
    /// Present this client certificate to the destination
    #[arg(long, value_name = "FILE")]
    dest_cert: Option<OsString>,
    /// Private key of --dest-cert
    #[arg(long, value_name = "FILE")]
    dest_key: Option<OsString>,
    /// If false, use TLS for destination endpoints without a scheme [default: true]
    #[arg(long, num_args = 0..=1, require_equals = true, value_name = "BOOL",
        default_missing_value = "true", value_parser = parse_bool)]
    dest_insecure_transport: Option<bool>,
    /// Log in at the destination as this user; prompts for the password if none is given
    #[arg(long, value_name = "NAME[:PASSWORD]")]
    dest_user: Option<Secret>,
    /// Password at the destination; --dest-user is then only a name
    #[arg(long, value_name = "PASSWORD", allow_hyphen_values = true)]
    dest_password: Option<Secret>,
}

impl MakeMirror {
    /// Returns the TLS and user flags of the destination. As in etcdctl, an empty path is none.
    pub(crate) fn destination_security(&self) -> SecurityFlags {
        let path = |flag: &Option<OsString>| {
            flag.as_ref().filter(|path| !path.is_empty()).map(PathBuf::from)
        };
        SecurityFlags {
            cacert: path(&self.dest_cacert),
            cert: path(&self.dest_cert),
            key: path(&self.dest_key),
            insecure_transport: self.dest_insecure_transport,
            insecure_skip_tls_verify: None,
            user: self.dest_user.clone(),
            password: self.dest_password.clone(),
            auth_jwt_token: None,
        }
    }
}

//! The global flags for TLS and users.

use std::fmt;
use std::path::PathBuf;

use clap::Args;

use crate::environment::parse_bool;

const HEADING: &str = "TLS and user options";

#[derive(Args, Clone, Debug)]
pub(crate) struct SecurityFlags {
    /// Verify servers with the CA certificates in this file [default: $ETCDCTL_CACERT or the
    /// system's CA bundle]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    pub(crate) cacert: Option<PathBuf>,

    /// Present this client certificate [default: $ETCDCTL_CERT]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    pub(crate) cert: Option<PathBuf>,

    /// Private key of the client certificate [default: $ETCDCTL_KEY]
    #[arg(long, global = true, value_name = "FILE", help_heading = HEADING)]
    pub(crate) key: Option<PathBuf>,

    /// If false, use TLS for endpoints without a scheme, as the other TLS flags do [default:
    /// $ETCDCTL_INSECURE_TRANSPORT or true]
    #[arg(long, global = true, num_args = 0..=1, require_equals = true, value_name = "BOOL",
        default_missing_value = "true", value_parser = parse_bool, help_heading = HEADING)]
    pub(crate) insecure_transport: Option<bool>,

    /// Use TLS and accept any server certificate; only for tests [default:
    /// $ETCDCTL_INSECURE_SKIP_TLS_VERIFY or false]
    #[arg(long, global = true, num_args = 0..=1, require_equals = true, value_name = "BOOL",
        default_missing_value = "true", value_parser = parse_bool, help_heading = HEADING)]
    pub(crate) insecure_skip_tls_verify: Option<bool>,

    /// Log in as this user; prompts for the password if none is given [default: $ETCDCTL_USER]
    #[arg(long, global = true, value_name = "NAME[:PASSWORD]", help_heading = HEADING)]
    pub(crate) user: Option<Secret>,

    /// Password of the user; --user is then only a name [default: $ETCDCTL_PASSWORD]
    #[arg(long, global = true, allow_hyphen_values = true, help_heading = HEADING)]
    pub(crate) password: Option<Secret>,

    /// Send this token instead of logging in [default: $ETCDCTL_AUTH_JWT_TOKEN]
    #[arg(long, global = true, value_name = "TOKEN", help_heading = HEADING)]
    pub(crate) auth_jwt_token: Option<Secret>,
}

/// An argument that may contain a password or a token, and that `Debug` therefore does not print.
#[derive(Clone)]
pub(crate) struct Secret(pub(crate) String);

impl From<String> for Secret {
    fn from(text: String) -> Secret {
        Secret(text)
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

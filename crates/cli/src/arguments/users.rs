//! The grammar of the commands auth, user and role.

use std::ffi::OsString;

use clap::{ArgAction, Args, Subcommand};

use super::sharing::UserLimit;
use super::{Secret, with_go_syntax};
use crate::environment::parse_bool;

#[derive(Clone, Copy, Debug, Subcommand)]
pub enum AuthCommand {
    /// Enable authentication; the user root must exist, and is granted the role root
    Enable,
    /// Disable authentication
    Disable,
    /// Show whether authentication is enabled, and the revision of users and roles
    Status,
}

#[derive(Clone, Debug, Subcommand)]
pub enum UserCommand {
    /// Add a user
    Add(NewUser),
    /// Delete a user
    Delete {
        /// User name
        name: String,
    },
    /// Show a user's roles
    #[command(mut_args(with_go_syntax))]
    Get {
        /// User name
        name: String,
        /// Show the permissions of each role
        #[arg(long)]
        detail: bool,
    },
    /// List all users
    List,
    /// Change a user's password
    Passwd {
        /// User name
        name: String,
        #[command(flatten)]
        input: PasswordInput,
    },
    /// Grant a role to a user
    GrantRole {
        /// User name
        name: String,
        /// Role name
        role: String,
    },
    /// Revoke a role from a user
    RevokeRole {
        /// User name
        name: String,
        /// Role name
        role: String,
    },
    /// Show or change the requests and written bytes that a user may send per second
    Limit(UserLimit),
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
#[command(after_help = "Examples:
  raft-kv user add alice                       prompt for the password
  raft-kv user add alice --interactive=false < password-file
  raft-kv user add backup --no-password        identified by a certificate with CN=backup")]
pub struct NewUser {
    /// User name, optionally followed by a colon and the password
    #[arg(value_name = "NAME[:PASSWORD]")]
    pub(crate) name: Secret,
    /// Password of the new user; the name may then contain colons
    #[arg(long, value_name = "PASSWORD", allow_hyphen_values = true)]
    pub(crate) new_user_password: Option<Secret>,
    /// Add a user who is identified only by the common name of a client certificate
    #[arg(long)]
    pub(crate) no_password: bool,
    #[command(flatten)]
    pub(crate) input: PasswordInput,
}

#[derive(Args, Clone, Copy, Debug)]
pub struct PasswordInput {
    /// If false, read the password as one line from standard input instead of prompting twice
    /// [default: true]
    #[arg(long, action = ArgAction::Set, num_args = 0..=1, require_equals = true,
        default_value = "true", hide_default_value = true, default_missing_value = "true",
        value_parser = parse_bool, value_name = "BOOL")]
    pub(crate) interactive: bool,
}

#[derive(Clone, Debug, Subcommand)]
pub enum RoleCommand {
    /// Add a role
    Add {
        /// Role name
        role: String,
    },
    /// Delete a role
    Delete {
        /// Role name
        role: String,
    },
    /// Show a role's permissions
    Get {
        /// Role name
        role: String,
    },
    /// List all roles
    List,
    /// Allow a role to read or write a key or a range of keys
    #[command(after_help = "Examples:
  raft-kv role grant-permission app readwrite --prefix config/
  raft-kv role grant-permission auditor read --prefix ''       all keys")]
    GrantPermission {
        /// Role name
        role: String,
        /// Type of access: read, write or readwrite
        #[arg(value_name = "TYPE")]
        access: String,
        #[command(flatten)]
        range: KeyRange,
    },
    /// Revoke a role's permission; the range must be the one that was granted
    RevokePermission {
        /// Role name
        role: String,
        #[command(flatten)]
        range: KeyRange,
    },
}

#[derive(Args, Clone, Debug)]
#[command(mut_args(with_go_syntax))]
pub struct KeyRange {
    /// Key, or the start of a range
    #[arg(value_name = "KEY")]
    pub(crate) start: OsString,
    /// Exclusive end of the range
    pub(crate) end: Option<OsString>,
    /// Select the keys that begin with KEY
    #[arg(long)]
    pub(crate) prefix: bool,
    /// Select all keys greater than or equal to KEY
    #[arg(long)]
    pub(crate) from_key: bool,
}

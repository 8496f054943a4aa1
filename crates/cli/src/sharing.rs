//! The commands that limit the share of a team: `quota` and `user limit`.
//!
//! With `-w json` each prints one object a line, with prefixes in base64 and 0 for no limit.

mod quotas;
mod rates;

use raft_kv_client::{Code, Error};

pub use quotas::quota;
pub(crate) use rates::user_limit;

use crate::browse;
use crate::failure::Failure;

/// Formats a limit, of which 0 stands for none.
fn limit(value: u64, format: fn(u64) -> String) -> String {
    if value == 0 { "-".to_owned() } else { format(value) }
}

fn number(value: u64) -> String {
    value.to_string()
}

/// Adds the action to the error of a call about quotas or rates.
fn explained(error: Error) -> Failure {
    let hint = match (error.code(), error.message()) {
        (Code::PermissionDenied, _) => {
            "Changing a limit, or reading the limits of another user, needs the role root."
        }
        (Code::FailedPrecondition, "etcdserver: not capable") => {
            "Every member must run a release with quotas and rates; upgrade the others, and retry."
        }
        (Code::FailedPrecondition, "etcdserver: user name not found") => {
            "`raft-kv user list` shows the users, and `raft-kv user add` adds one."
        }
        _ => return browse::explained(error),
    };
    Failure::from(error).with_hint(hint)
}

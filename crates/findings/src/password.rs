//! The texts for a member that has `--root-password` while authentication is off.

/// The two remedies at a primary. The user root may be left from an earlier `auth disable`.
pub const PASSWORD_REMEDY: &str = "Give that password to `raft-kv user add root`, or to `raft-kv \
    user passwd root` if root exists. Then run `raft-kv auth enable`. To stay open, restart the \
    member without the setting";

/// Returns the warning of a command that makes the cluster of such a `member` a primary.
pub fn password_warning(member: &str) -> String {
    format!(
        "Warning: authentication is off, so a member with --root-password, such as {member}, serves \
         no client once this cluster accepts writes. {PASSWORD_REMEDY}."
    )
}

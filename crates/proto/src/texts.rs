//! The texts of errors that cross the network, and that a client or another cluster decides by.
//!
//! They never change, because the sender and the receiver may run different releases. Most are etcd's.

/// A write meets a CORRUPT alarm, which is also etcd's fence.
pub const CORRUPT: &str = "etcdserver: corrupt cluster";
/// The beginning of each refusal by a fenced Raft-KV.
pub const FENCED: &str = "raft-kv: this cluster is fenced";
/// A request has waited for a leader, and was given to none.
pub const NO_LEADER: &str = "etcdserver: no leader";
/// A member does not serve clients yet.
pub const CATCHING_UP: &str = "etcdserver: member is catching up; ask another one";
/// A member serves no client, because authentication is off in spite of its settings.
pub const UNPROTECTED: &str = "raft-kv: this member serves no client, because --root-password is set \
    and authentication is off. Give that password to `raft-kv user add root`, or to `raft-kv user \
    passwd root` if root exists. Then run `raft-kv auth enable`. To stay open, restart the member without the setting";
/// A restored cluster serves no keys yet.
pub const RESTORING: &str = "raft-kv: this restored cluster serves no keys until a majority of its \
    planned members has joined; see `raft-kv status`";
/// A request is refused beyond a limit of load.
pub const TOO_MANY_REQUESTS: &str = "etcdserver: too many requests";
/// A write meets a NOSPACE alarm.
pub const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
/// The beginning of the refusal of a put whose prefix has too much new history.
pub const PREFIX_CROWDS: &str = "raft-kv: the history below the prefix";
/// A read or a watch needs discarded history.
pub const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
/// A request names an unknown lease.
pub const LEASE_NOT_FOUND: &str = "etcdserver: requested lease not found";
/// A transaction exceeds `--max-txn-ops`.
pub const TOO_MANY_OPS: &str = "etcdserver: too many operations in txn request";
/// A write exceeds `--max-request-bytes`.
pub const REQUEST_TOO_LARGE: &str = "etcdserver: request is too large";
/// A part of gRPC's refusals of long messages.
pub const LARGER_THAN_MAX: &str = "larger than max";
/// The beginning of the refusal of a response. Its request has been applied.
pub const RESPONSE_TOO_LARGE: &str = "etcdserver: response is too large";
/// A part of the error for a value that no member has.
pub const UNREADABLE_VALUE: &str = "cannot read a value";
/// A learner is too far behind to vote.
pub const LEARNER_BEHIND: &str =
    "etcdserver: can only promote a learner member which is in sync with leader";
/// A change of members would leave no healthy quorum.
pub const UNHEALTHY_CLUSTER: &str = "etcdserver: unhealthy cluster";
/// A change of members would leave too few started ones.
pub const NOT_ENOUGH_STARTED: &str =
    "etcdserver: re-configuration failed due to not enough started members";
/// The end of [`COMPACTED`], which etcd also sends without its prefix.
pub const COMPACTED_END: &str = "has been compacted";
/// The part that [`LEASE_NOT_FOUND`] shares with the error of etcd's lessor.
pub const LEASE_NOT_FOUND_PART: &str = "lease not found";
/// The end of the error for a revision that does not exist yet.
pub const FUTURE_REVISION_END: &str = "is a future revision";
/// A request has waited too long in etcd, which may send this with the code `Unknown`.
pub const DEADLINE_EXCEEDED: &str = "context deadline exceeded";
/// The beginning of etcd's errors for a request that no quorum has served.
pub const TIMED_OUT: &str = "etcdserver: request timed out";
/// A learner of etcd serves no such call, whether its cluster has a quorum or not.
pub const LEARNER: &str = "etcdserver: rpc not supported for learner";

/// The errors of authentication. Each reason follows one of the two prefixes.
pub mod auth {
    /// The usual prefix.
    pub const SERVER_PREFIX: &str = "etcdserver: ";
    /// The prefix if etcd passes an error of its auth store on unconverted.
    pub const STORE_PREFIX: &str = "auth: ";
    /// A login is needless.
    pub const NOT_ENABLED: &str = "authentication is not enabled";
    /// A login has a wrong name or password.
    pub const FAILED: &str = "authentication failed, invalid user ID or password";
    /// A token is malformed, forged or has ended.
    pub const INVALID_TOKEN: &str = "invalid auth token";
    /// A token is older than a change of users or roles.
    pub const OLD_REVISION: &str = "revision of auth store is old";
    /// A request has no identity.
    pub const USER_EMPTY: &str = "user name is empty";
    /// A request names an unknown user.
    pub const USER_NOT_FOUND: &str = "user name not found";
    /// The same, after [`STORE_PREFIX`].
    pub const STORE_USER_NOT_FOUND: &str = "user not found";
    /// The user lacks a permission.
    pub const DENIED: &str = "permission denied";
}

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
/// A request is refused beyond a limit of load.
pub const TOO_MANY_REQUESTS: &str = "etcdserver: too many requests";
/// A write meets a NOSPACE alarm.
pub const NO_SPACE: &str = "etcdserver: mvcc: database space exceeded";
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

//! The names of requests, and the replies to them.

use crate::state::auth::AuthRefusal;
use crate::state::cluster::members::MemberRefusal;
use raft::NodeId;
use store::{LazyOutcome, Outcome, Revision};

/// Names a client's request; the driver's own handle, given back in the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RequestId(pub u64);

impl RequestId {
    /// Stands for a write of the member itself, whose reply is discarded. Drivers must not use it.
    pub(crate) const OWN: RequestId = RequestId(u64::MAX);
}

/// A request about a lease that writes nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseQuery {
    /// The lease is to live for its whole time from now on.
    Renew,
    /// How long does it live?
    TimeToLive,
}

/// The reply to a request.
#[derive(Clone, Debug, PartialEq)]
pub enum Reply {
    /// The request was applied here.
    Applied {
        /// The result.
        outcome: Result<Outcome, store::Refusal>,
        /// The store's revision after it.
        revision: Revision,
    },
    /// The request was applied here in slices. Its keys are still to be read, which may take long.
    AppliedLazily {
        /// The result.
        outcome: Box<LazyOutcome>,
        /// The store's revision after it.
        revision: Revision,
    },
    /// A command outside the store was applied, and the published state shows its effect.
    Recorded,
    /// The members changed, and consensus counts them. Or nothing changed, for this reason.
    MembersChanged(Result<(), MemberRefusal>),
    /// An alarm was raised or cleared, and the published state shows that.
    AlarmChanged {
        /// Whether the member had an alarm of this kind before.
        was_active: bool,
    },
    /// Refused because of an alarm, or for lack of space. Nothing was applied.
    Alarmed(AlarmKind),
    /// Refused because the cluster follows another, or is fenced.
    NotPrimary,
    /// Refused because the cluster [is restoring](crate::ReadState::is_restoring).
    Restoring,
    /// A step of following was made for another state, and has changed no data.
    Void,
    /// Refused for lack of a permission, or because users or roles cannot change like that.
    Denied(AuthRefusal),
    /// This member has freed the disk space that it does not need.
    Defragmented,
    /// The state that is published now may be read.
    Readable,
    /// The lease has its whole time-to-live from now on.
    LeaseRenewed {
        /// That time in seconds; 0 if the lease does not exist.
        ttl: i64,
    },
    /// The status of a lease.
    LeaseTimeToLive {
        /// The milliseconds that it has left; `None` if it does not exist.
        remaining: Option<i64>,
    },
    /// This member leads now.
    Transferred(NodeId),
    /// Leadership cannot move like that.
    TransferRefused(raft::RequestError),
    /// The write was proposed, the leader was lost, and nobody was elected for long: it may have happened,
    /// or may still.
    OutcomeUnknown,
    /// This member receives a checkpoint, and could not respond for long. Nothing was done.
    CatchingUp,
    /// The request was no message of its kind. It did nothing.
    Malformed,
    /// No leader took the request for as long as it may wait. It did nothing.
    NoLeader,
    /// The request took longer than a request may take. If it was a write, it may still happen.
    TimedOut,
    /// Rejected because too many alarms are active. Nothing was applied.
    Busy,
}

impl Reply {
    /// Reads the keys of [`Reply::AppliedLazily`], which makes it [`Reply::Applied`].
    pub fn evaluated(self) -> Reply {
        match self {
            Reply::AppliedLazily { outcome, revision } => {
                Reply::Applied { outcome: outcome.evaluate().map_err(Into::into), revision }
            }
            other => other,
        }
    }
}

/// The type of an alarm, as etcd's API has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum AlarmKind {
    /// Writes that add data are refused.
    NoSpace,
    /// A member's data is wrong.
    Corrupt,
}

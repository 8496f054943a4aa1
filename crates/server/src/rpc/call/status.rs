//! Errors of calls: the codes and texts that etcd's clients compare.

use proto::texts::{self, FENCED, LARGER_THAN_MAX, RESPONSE_TOO_LARGE};
use replica::{
    AUTH_ITEMS_MAX, AlarmKind, AuthRefusal, MEMBERS_MAX, MemberRefusal, NAME_BYTES_MAX, Reply,
};
use store::Refusal;
use tonic::{Code, Status};

/// Converts the store's refusal of a command.
pub fn refused(refusal: &Refusal) -> Status {
    let code = match refusal {
        Refusal::KeyNotProvided
        | Refusal::KeyNotFound
        | Refusal::ValueProvided
        | Refusal::LeaseProvided
        | Refusal::TooManyOps
        | Refusal::DuplicateKey
        | Refusal::InvalidSortOption
        | Refusal::QuotaTooLarge
        | Refusal::TooManyKeys { .. }
        | Refusal::TooManyBytes { .. }
        | Refusal::LeaseFull { .. } => Code::InvalidArgument,
        Refusal::Compacted | Refusal::FutureRevision | Refusal::LeaseTtlTooLarge => {
            Code::OutOfRange
        }
        Refusal::LeaseNotFound | Refusal::QuotaNotFound => Code::NotFound,
        Refusal::Unreadable(value) if value.error == store::ReadError::Lost => Code::DataLoss,
        Refusal::Unreadable(_) => Code::Unavailable,
        Refusal::LeaseExists => Code::FailedPrecondition,
        Refusal::TooManyLeases { .. } | Refusal::QuotaExceeded { .. } => Code::ResourceExhausted,
    };
    Status::new(code, refusal.to_string())
}

/// The error for a value that cannot be read.
pub fn unreadable(value: store::Unreadable) -> Status {
    refused(&value.into())
}

/// Whether a request reads or writes: some errors differ.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// The request changes nothing.
    Read,
    /// The request may have happened although the response is an error.
    Write,
}

/// Converts the node's reply to a request that was not carried out.
pub fn failed(reply: &Reply, kind: Access) -> Status {
    match reply {
        // The outcome is unknown. etcd says so after its timeout, this member as soon as it is known.
        Reply::OutcomeUnknown if kind == Access::Write => Status::unavailable(
            "etcdserver: request timed out, possibly due to previous leader failure",
        ),
        Reply::OutcomeUnknown => Status::unavailable("etcdserver: leader changed"),
        Reply::NoLeader => no_leader(),
        Reply::TimedOut => Status::unavailable("etcdserver: request timed out"),
        Reply::CatchingUp => catching_up(),
        Reply::Busy => busy(),
        Reply::NotPrimary => not_primary(),
        Reply::Restoring => restoring(),
        Reply::Denied(refusal) => denied(*refusal),
        Reply::Alarmed(AlarmKind::NoSpace) => Status::resource_exhausted(texts::NO_SPACE),
        Reply::Alarmed(AlarmKind::Corrupt) => Status::data_loss(texts::CORRUPT),
        Reply::Malformed => Status::invalid_argument("etcdserver: malformed request"),
        Reply::TransferRefused(raft::RequestError::NotLeader { .. }) => {
            Status::failed_precondition("etcdserver: not leader")
        }
        Reply::TransferRefused(_) => {
            Status::failed_precondition("etcdserver: bad leader transferee")
        }
        Reply::MembersChanged(Err(refusal)) => members_refused(*refusal),
        Reply::Applied { .. }
        | Reply::AppliedLazily { .. }
        | Reply::Recorded
        | Reply::Void
        | Reply::AlarmChanged { .. }
        | Reply::Defragmented
        | Reply::MembersChanged(Ok(()))
        | Reply::Readable
        | Reply::LeaseRenewed { .. }
        | Reply::LeaseTimeToLive { .. }
        | Reply::Transferred(_) => {
            Status::internal("internal error: the result does not match the request type")
        }
    }
}

/// Converts a refusal by the users and roles.
pub fn denied(refusal: AuthRefusal) -> Status {
    use Code::{FailedPrecondition, InvalidArgument, PermissionDenied};
    let (code, text) = match refusal {
        AuthRefusal::UserEmpty => (InvalidArgument, texts::auth::USER_EMPTY),
        AuthRefusal::Denied => (PermissionDenied, texts::auth::DENIED),
        AuthRefusal::Outdated => (InvalidArgument, texts::auth::OLD_REVISION),
        AuthRefusal::UserNotFound => (FailedPrecondition, texts::auth::USER_NOT_FOUND),
        AuthRefusal::UserExists => (FailedPrecondition, "user name already exists"),
        AuthRefusal::RoleEmpty => (InvalidArgument, "role name is empty"),
        AuthRefusal::RoleNotFound => (FailedPrecondition, "role name not found"),
        AuthRefusal::RoleExists => (FailedPrecondition, "role name already exists"),
        AuthRefusal::RootUserMissing => (FailedPrecondition, "root user does not exist"),
        AuthRefusal::RootRoleMissing => (FailedPrecondition, "root user does not have root role"),
        AuthRefusal::RoleNotGranted => (FailedPrecondition, "role is not granted to the user"),
        AuthRefusal::PermissionNotGranted => {
            (FailedPrecondition, "permission is not granted to the role")
        }
        AuthRefusal::InvalidChange => (InvalidArgument, "invalid auth management"),
        AuthRefusal::TooLarge => {
            return Status::invalid_argument(format!(
                "etcdserver: a name has at most {NAME_BYTES_MAX} bytes, and there are at most \
                 {AUTH_ITEMS_MAX} users, roles, and permissions of a role"
            ));
        }
    };
    Status::new(code, format!("etcdserver: {text}"))
}

/// Returns whether an error says that the client lacks an identity or a permission. Locks and
/// elections report these with another code, so the text decides.
pub fn is_denial(status: &Status) -> bool {
    use AuthRefusal::{Denied, Outdated, UserEmpty, UserNotFound};
    let refusals = [Denied, Outdated, UserEmpty, UserNotFound].map(denied);
    status.code() == Code::Unauthenticated
        || refusals.into_iter().chain([invalid_token()]).any(|it| it.message() == status.message())
}

/// Returns whether the text of an error is one of the API's own, which quote no value.
pub fn is_own(text: &str) -> bool {
    text.starts_with("etcdserver: ") || text.starts_with("raft-kv: ")
}

/// The error for a token that is malformed, forged or has ended. Clients then log in again.
pub fn invalid_token() -> Status {
    Status::unauthenticated(format!("etcdserver: {}", texts::auth::INVALID_TOKEN))
}

/// The error for a wrong name or password.
pub fn authentication_failed() -> Status {
    Status::invalid_argument(format!("etcdserver: {}", texts::auth::FAILED))
}

/// Returns the status of a call at a member that is far behind. Nothing was done.
pub fn catching_up() -> Status {
    Status::unavailable(texts::CATCHING_UP)
}

/// The error of a member that has a root password while authentication is off.
pub fn unprotected() -> Status {
    Status::unavailable(texts::UNPROTECTED)
}

/// A restored cluster serves no keys yet.
pub fn restoring() -> Status {
    Status::unavailable(texts::RESTORING)
}

/// The error for a write at a cluster that does not decide about its data. Nothing was applied.
pub fn not_primary() -> Status {
    Status::failed_precondition(format!(
        "{FENCED} or follows another, so it accepts no writes; use the primary"
    ))
}

/// The error for any other call at a fenced cluster. Clients try their other endpoints.
pub fn fenced() -> Status {
    Status::unavailable(format!("{FENCED}; use the one that has taken its place"))
}

/// The error for a call that needs the followed cluster, which does not respond. Nothing was sent.
pub fn silent_source() -> Status {
    Status::unavailable("raft-kv: the cluster that this one follows does not respond")
}

/// The same if another cluster may have taken its place.
pub fn fenced_source() -> Status {
    Status::unavailable("raft-kv: the cluster that this one follows is fenced; see `follow status`")
}

/// The error for a read of a store that is not complete yet, or for a watch that has missed a copy.
pub fn copying() -> Status {
    Status::unavailable("raft-kv: this cluster is copying its source; retry, or use another member")
}

fn members_refused(refusal: MemberRefusal) -> Status {
    let precondition = |text| Status::failed_precondition(format!("etcdserver: {text}"));
    match refusal {
        MemberRefusal::IdInUse => precondition("member ID already exist"),
        MemberRefusal::UrlInUse => precondition("Peer URLs already exists"),
        MemberRefusal::NotLearner => precondition("can only promote a learner member"),
        MemberRefusal::Behind => Status::failed_precondition(texts::LEARNER_BEHIND),
        MemberRefusal::TooManyLearners => precondition("too many learner members in cluster"),
        MemberRefusal::NotFound => Status::not_found("etcdserver: member not found"),
        MemberRefusal::NoQuorum => Status::unavailable(texts::UNHEALTHY_CLUSTER),
        MemberRefusal::NotEnoughStarted => Status::unknown(texts::NOT_ENOUGH_STARTED),
        MemberRefusal::InProgress => busy(),
        MemberRefusal::Denied => denied(AuthRefusal::Denied),
        MemberRefusal::TooManyMembers => {
            Status::failed_precondition(format!("a cluster has at most {MEMBERS_MAX} members"))
        }
        MemberRefusal::Alive => Status::failed_precondition(
            "the member to be replaced is still running: stop it, or join as an additional \
             member, with different --initial-advertise-peer-urls and without --replace",
        ),
    }
}

/// The error beyond a limit that backpressure cannot enforce. Nothing was done.
pub fn busy() -> Status {
    Status::resource_exhausted(texts::TOO_MANY_REQUESTS)
}

/// The error of a long-lived call that has made room for another client. Clients open it again.
pub fn revoked() -> Status {
    Status::unavailable(
        "raft-kv: this client has the most streams, watchers or requests at a full member",
    )
}

/// The error when a response is longer than it may be. A write has happened all the same.
pub fn response_too_large(bytes_max: usize) -> Status {
    Status::resource_exhausted(format!(
        "{RESPONSE_TOO_LARGE} (more than {bytes_max} bytes); use a limit, or RangeStream"
    ))
}

/// The error when the ranges of a transaction would hold too many keys in memory.
pub fn too_many_sorted_keys(max: u64) -> Status {
    Status::resource_exhausted(format!(
        "{RESPONSE_TOO_LARGE} (more than {max} sorted or filtered keys); use a limit"
    ))
}

/// The error when a request has too much metadata.
pub fn metadata_too_large(bytes_max: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received metadata {LARGER_THAN_MAX} (more than {bytes_max} bytes)"
    ))
}

/// The error when no leader is known.
pub fn no_leader() -> Status {
    Status::unavailable(texts::NO_LEADER)
}

/// The error when this member stops.
pub fn stopped() -> Status {
    Status::unavailable("etcdserver: server stopped")
}

/// The error of a call that the member dropped without a response. A write may have been applied.
///
/// The code is `Unavailable` because etcd's Go client then retries reads but not writes. It retries
/// writes too on `Canceled` and `DeadlineExceeded`.
pub fn dropped() -> Status {
    Status::unavailable("etcdserver: the member dropped the request; a write may have been applied")
}

/// The error that stops a handler whose client is gone. Not `Canceled`; see [`dropped`].
pub fn client_gone() -> Status {
    Status::unavailable(
        "etcdserver: the client cancelled the call, disconnected or stopped reading",
    )
}

/// The error for a client whose unread response holds memory that the member needs.
pub fn too_slow() -> Status {
    Status::unavailable("etcdserver: client reads too slowly")
}

/// The error when a request is larger than `--max-request-bytes`.
pub fn too_large() -> Status {
    Status::invalid_argument(texts::REQUEST_TOO_LARGE)
}

/// The error when the client's deadline passes.
pub fn deadline() -> Status {
    Status::deadline_exceeded("context deadline exceeded")
}

/// The error for a method that is not served, be it etcd's or unknown.
pub fn unimplemented(path: &str) -> Status {
    let name = path.trim_start_matches('/');
    let known = ["etcdserverpb.", "v3lockpb.", "v3electionpb."];
    if known.iter().any(|package| name.starts_with(package)) {
        return Status::unimplemented(format!("raft-kv does not serve {name} yet"));
    }
    let service = name.rsplit_once('/').map_or(name, |(service, _)| service);
    Status::unimplemented(format!("unknown service {service}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn texts_that_the_store_writes_are_those_that_clients_match() {
        let refusals = [Refusal::TooManyOps, Refusal::Compacted, Refusal::LeaseNotFound];
        let expected = [texts::TOO_MANY_OPS, texts::COMPACTED, texts::LEASE_NOT_FOUND];
        assert_eq!(refusals.map(|it| refused(&it).message().to_owned()), expected);
        let lost = store::Unreadable { key: "k".into(), error: store::ReadError::NotInMemory };
        assert!(lost.to_string().contains(texts::UNREADABLE_VALUE));
    }

    #[test]
    fn texts_that_a_relay_of_an_earlier_release_matches_are_unchanged() {
        let texts = [fenced(), not_primary()].map(|it| it.message()[..31].to_owned());
        assert_eq!(texts, ["raft-kv: this cluster is fenced"; 2]);
    }

    #[test]
    fn codes_and_texts_are_etcds() {
        let said = |refusal| {
            let status = refused(&refusal);
            (status.code(), status.message().to_owned())
        };
        for (refusal, code, text) in [
            (Refusal::KeyNotProvided, Code::InvalidArgument, "etcdserver: key is not provided"),
            (Refusal::KeyNotFound, Code::InvalidArgument, "etcdserver: key not found"),
            (Refusal::ValueProvided, Code::InvalidArgument, "etcdserver: value is provided"),
            (Refusal::LeaseProvided, Code::InvalidArgument, "etcdserver: lease is provided"),
            (
                Refusal::TooManyOps,
                Code::InvalidArgument,
                "etcdserver: too many operations in txn request",
            ),
            (
                Refusal::DuplicateKey,
                Code::InvalidArgument,
                "etcdserver: duplicate key given in txn request",
            ),
            (Refusal::InvalidSortOption, Code::InvalidArgument, "etcdserver: invalid sort option"),
            (
                Refusal::Compacted,
                Code::OutOfRange,
                "etcdserver: mvcc: required revision has been compacted",
            ),
            (
                Refusal::FutureRevision,
                Code::OutOfRange,
                "etcdserver: mvcc: required revision is a future revision",
            ),
            (Refusal::LeaseNotFound, Code::NotFound, "etcdserver: requested lease not found"),
            (Refusal::LeaseExists, Code::FailedPrecondition, "etcdserver: lease already exists"),
            (Refusal::LeaseTtlTooLarge, Code::OutOfRange, "etcdserver: too large lease TTL"),
        ] {
            assert_eq!(said(refusal), (code, text.to_owned()));
        }
    }

    #[test]
    fn what_is_not_served_says_so() {
        assert_eq!(
            unimplemented("/etcdserverpb.KV/Future").message(),
            "raft-kv does not serve etcdserverpb.KV/Future yet"
        );
        assert_eq!(unimplemented("/a.B/C").message(), "unknown service a.B");
    }
}

//! The meaning of another Raft-KV's status, whichever release reports it.

use crate::error::{Cause, Error};
use proto::follow::{State, StatusResponse};
use replica::{Ancestry, implied_generation};

/// Returns whether the cluster follows another.
pub(crate) fn is_standby(status: &StatusResponse) -> bool {
    ![State::Primary, State::Promoted, State::Fenced].map(i32::from).contains(&status.state)
}

/// Returns the reason why such a cluster is no source.
pub(crate) fn standby() -> Error {
    Error::Source(Cause::Standby, "it follows another cluster itself".to_owned())
}

/// Returns whether the cluster accepts writes.
pub(crate) fn is_open(status: &StatusResponse) -> bool {
    [State::Primary, State::Promoted].map(i32::from).contains(&status.state)
}

/// Returns its generation. Release 0.2.0 reports only its last promotion.
pub(crate) fn generation_of(status: &StatusResponse) -> i64 {
    implied_generation(status.promoted_revision, status.was_source_lost).max(status.generation)
}

/// Returns its history, which is empty below feature level 20.
pub(crate) fn ancestry_of(status: &StatusResponse) -> Ancestry {
    Ancestry::decode(&status.ancestry).unwrap_or_default()
}

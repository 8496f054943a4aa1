//! Finds the revision of a time in a running cluster, and reads at it.

use proto::etcdserverpb::RangeResponse;
use raft_kv_client::{Client, Code, Error, Get};

use crate::failure::Failure;
use crate::moment::{Moment, local_time};
use crate::stdio::print_error;

/// The result of asking a cluster for the revision of a moment.
pub(crate) enum Resolved {
    Revision(i64),
    /// The revision of a somewhat earlier time, because the cluster thins old records.
    Earlier(i64),
    /// The reason why the cluster cannot tell. An archive may still have the time.
    Unknown(String),
}

/// Returns the revision of a moment, and reports that of a time on standard error.
pub(crate) async fn resolve(client: &Client, moment: Moment) -> Result<Resolved, Failure> {
    let second = match moment {
        Moment::Revision(revision) => return Ok(Resolved::Revision(revision)),
        Moment::Time(second) => second,
    };
    let time = local_time(second);
    match client.revision_at(second).await {
        Ok(found) if found.is_approximate => {
            print_error(format_args!(
                "Warning: the cluster's last record before {time} is that of {}, revision {}. Only \
                 a backup archive has the writes in between.",
                local_time(found.second),
                found.revision
            ));
            Ok(Resolved::Earlier(found.revision))
        }
        Ok(found) => {
            print_error(format_args!("{time} is revision {}.", found.revision));
            Ok(Resolved::Revision(found.revision))
        }
        Err(error) if error.code() == Code::Unimplemented => Ok(Resolved::Unknown(format!(
            "the server cannot find the revision of {time}, because etcd and older releases of \
             Raft-KV do not record times; give --at a revision"
        ))),
        Err(error) if error.code() == Code::OutOfRange => {
            Ok(Resolved::Unknown(format!("the cluster has no revision for {time}: {error}")))
        }
        Err(error) => Err(Failure::error(format!("cannot find the revision of {time}: {error}"))),
    }
}

/// Returns the revision of a moment, or of the closest earlier time that the cluster has recorded.
pub(crate) async fn revision(client: &Client, moment: Moment) -> Result<i64, Failure> {
    match resolve(client, moment).await? {
        Resolved::Revision(revision) | Resolved::Earlier(revision) => Ok(revision),
        Resolved::Unknown(reason) => Err(Failure::error(reason)),
    }
}

/// Reads a range as it was at a moment.
pub(crate) async fn get(
    client: &Client,
    request: Get,
    moment: Moment,
) -> Result<RangeResponse, Failure> {
    let revision = revision(client, moment).await?;
    match client.get(request.revision(revision)).await {
        Err(error) if is_compacted(&error) => Err(Failure::error(format!(
            "revision {revision} has been compacted. If the cluster has a backup archive, `raft-kv \
             undelete PREFIX --at {revision} --dry-run` compares that revision with the current \
             keys, and `raft-kv backup restore --to-revision {revision}` restores it into a new \
             data directory"
        ))),
        result => Ok(result?),
    }
}

pub(crate) fn is_compacted(error: &Error) -> bool {
    error.code() == Code::OutOfRange && error.message().ends_with("has been compacted")
}

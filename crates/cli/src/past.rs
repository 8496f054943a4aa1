//! Finds the revision of a time in a running cluster, and reads at it.

use std::time::UNIX_EPOCH;

use proto::etcdserverpb::RangeResponse;
use raft_kv_client::{Client, Code, Get};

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
             Raft-KV do not record times; give a revision"
        ))),
        Err(error) if error.code() == Code::OutOfRange => {
            Ok(Resolved::Unknown(format!("the cluster has no revision for {time}: {error}")))
        }
        Err(error) => Err(Failure::error(format!("cannot find the revision of {time}: {error}"))),
    }
}

/// Returns the revision of a moment, or of the closest earlier time that the cluster has recorded.
pub(crate) async fn revision(client: &Client, moment: Moment) -> Result<i64, Failure> {
    if let Moment::Revision(revision) = moment
        && let Some(hint) = moment.unix_time_hint()
        && let Ok(now) = client.overview().await
        && !(now.compact_revision..=now.header.unwrap_or_default().revision).contains(&revision)
    {
        print_error(hint);
    }
    match resolve(client, moment).await? {
        Resolved::Revision(revision) | Resolved::Earlier(revision) => Ok(revision),
        Resolved::Unknown(reason) => Err(Failure::error(reason)),
    }
}

/// Says when a revision was written. Bisects the seconds, because the API maps only times to
/// revisions.
pub(crate) async fn describe_time(client: &Client, revision: i64) -> String {
    // The revision did not exist when the second `before` began, but did when `after` began.
    let (mut before, mut after) = (0, UNIX_EPOCH.elapsed().unwrap_or_default().as_secs() + 1);
    let mut is_exact = false;
    while after - before > 1 {
        let second = before.midpoint(after);
        match client.revision_at(second).await {
            Ok(found) if found.revision >= revision => after = second,
            Ok(found) => (before, is_exact) = (second, !found.is_approximate),
            Err(error) if error.code() == Code::OutOfRange => (before, is_exact) = (second, false),
            // The second is in the future of the member's clock.
            Err(error) if error.code() == Code::InvalidArgument => after = second,
            Err(_) => return "the cluster cannot name its time".to_owned(),
        }
    }
    match is_exact {
        true => format!("written at {}", local_time(before)),
        false => format!("written before {}", local_time(after)),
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
        Err(error) if error.is_compacted() => Err(Failure::error(format!(
            "revision {revision} has been compacted. If the cluster has a backup archive, `raft-kv \
             export PREFIX --at {revision}` prints the keys of that revision, `raft-kv undelete \
             PREFIX --at {revision} --dry-run` compares them with the current keys, and `raft-kv backup restore --to-revision {revision}` restores it into a new \
             data directory"
        ))),
        result => Ok(result?),
    }
}

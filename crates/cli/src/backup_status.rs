//! The command `backup status`.

use std::process::ExitCode;
use std::time::{Duration, Instant};

use proto::backup::{State, StatusResponse};
use raft_kv_client::Code;
use tokio::task::JoinSet;

use crate::answer::Format;
use crate::arguments::Global;
use crate::environment::Environment;
use crate::failure::Failure;
use crate::json::{self, Object};
use crate::session::{self, Session};

/// The time for which an election is waited for.
const LEADER_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Prints the leader's state of continuous backup. Fails if it is off or failing.
pub fn backup_status(global: &Global) -> ExitCode {
    let shown = crate::in_session(global, async |session| {
        let is_json = is_json(session.format)?;
        let status = leader_status(session).await?;
        session.print(if is_json { json::to_line(&as_json(&status)) } else { as_text(&status) })?;
        match status.state() {
            State::Off => Err(Failure::error(
                "continuous backup is off at the leader; start every member with --backup-url",
            )),
            State::Failing => Err(Failure::error(
                "continuous backup is failing; the leader retries until the archive works again",
            )),
            State::Standby | State::Starting | State::Running => Ok(()),
        }
    });
    shown.map_or_else(Failure::report, |()| ExitCode::SUCCESS)
}

/// Returns whether a command that prints only `simple` and `json` is to print the latter.
///
/// # Errors
/// Another format was chosen.
pub fn wants_json(global: &Global) -> Result<bool, String> {
    let format = session::format(global, &Environment::read());
    format.and_then(is_json).map_err(|failure| failure.message().to_owned())
}

pub(crate) fn is_json(format: Format) -> Result<bool, Failure> {
    match format {
        Format::Simple | Format::Json => Ok(format == Format::Json),
        _ => Err(Failure::feature("this command prints only `-w simple` and `-w json`")),
    }
}

/// Returns the status of the leader, which need not be among the endpoints.
pub(crate) async fn leader_status(session: &Session) -> Result<StatusResponse, Failure> {
    let (client, start) = (session.client()?, Instant::now());
    loop {
        let status = client.backup_status().await.map_err(|error| match error.code() {
            Code::Unimplemented => Failure::error(
                "the server has no continuous backup: it is etcd, or an older release of Raft-KV",
            ),
            Code::PermissionDenied => {
                Failure::error(format!("{error}; the backup status needs the role root"))
            }
            _ => error.into(),
        })?;
        if is_of_leader(&status) {
            return Ok(status);
        }
        let members = client.member_list(false).await?.members.into_iter();
        let advertised = members.filter(|it| it.id == status.leader).flat_map(|it| it.client_urls);
        let endpoints = session.endpoints.iter().cloned().chain(advertised);
        if let Some(status) = first_of_leader(session, endpoints).await {
            return Ok(status);
        }
        if start.elapsed() >= LEADER_TIMEOUT {
            return Err(Failure::error(match status.leader {
                0 => "the cluster has no leader, so nothing is uploaded; check its members".into(),
                id => format!("the leader, member {id:x}, did not respond; add it to --endpoints"),
            }));
        }
        tokio::time::sleep(RETRY_PAUSE).await;
    }
}

/// Calls all endpoints at once, so that an unresponsive one causes no delay.
async fn first_of_leader(
    session: &Session,
    endpoints: impl Iterator<Item = String>,
) -> Option<StatusResponse> {
    let clients = endpoints.filter_map(|endpoint| session.client_of(&endpoint).ok());
    let mut calls: JoinSet<_> =
        clients.map(|client| async move { client.backup_status().await }).collect();
    while let Some(response) = calls.join_next().await {
        if let Ok(Ok(status)) = response
            && is_of_leader(&status)
        {
            return Some(status);
        }
    }
    None
}

/// A member that has just been elected may still be on standby.
fn is_of_leader(status: &StatusResponse) -> bool {
    status.member_id == status.leader && status.state() != State::Standby
}

fn state(status: &StatusResponse) -> String {
    status.state().as_str_name().to_lowercase()
}

fn gap(status: &StatusResponse) -> Option<(i64, i64)> {
    Some((status.gap_after_revision, status.gap_before_revision)).filter(|gap| *gap != (0, 0))
}

fn as_text(status: &StatusResponse) -> String {
    let mut lines = vec![("state", state(status)), ("leader", format!("{:x}", status.member_id))];
    if status.state() != State::Off {
        let archived = match status.archived_revision {
            0 => "none is known to be restorable".to_owned(),
            revision => format!("restorable up to {revision}"),
        };
        let gap = gap(status).map(|(after, before)| {
            format!("the revisions after {after} and before {before} cannot be restored")
        });
        lines.extend([
            ("archive", status.url.clone()),
            ("history", status.history.clone()),
            ("revision", format!("{}; {archived}", status.revision)),
            ("lag", go_values::format_duration(Duration::from_millis(status.lag_milliseconds))),
            ("gap", gap.unwrap_or_default()),
            ("error", status.error.clone()),
        ]);
    }
    let lines = lines.into_iter().filter(|(_, value)| !value.is_empty());
    lines.map(|(name, value)| format!("{:10}{value}\n", format!("{name}:"))).collect()
}

fn as_json(status: &StatusResponse) -> Object {
    let between = |(after, before): (i64, i64)| {
        Object::default().field("afterRevision", after).field("beforeRevision", before)
    };
    Object::default()
        .field("state", state(status))
        .field("leader", format!("{:x}", status.member_id))
        .field("url", &status.url)
        .field("history", &status.history)
        .field("revision", status.revision)
        .field("archivedRevision", status.archived_revision)
        .field("lagMilliseconds", status.lag_milliseconds)
        .optional("gap", gap(status).map(between))
        .nonempty("error", &status.error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failing_status_shows_lag_gap_and_error() {
        let status = StatusResponse {
            member_id: 0xab,
            leader: 0xab,
            state: State::Failing.into(),
            url: "file:///archive".into(),
            history: "h".into(),
            revision: 90,
            archived_revision: 70,
            lag_milliseconds: 61_500,
            error: "disk full".into(),
            gap_after_revision: 10,
            gap_before_revision: 20,
        };
        let expected = "\
state:    failing
leader:   ab
archive:  file:///archive
history:  h
revision: 90; restorable up to 70
lag:      1m1.5s
gap:      the revisions after 10 and before 20 cannot be restored
error:    disk full
";
        assert_eq!(as_text(&status), expected);
        let end = r#""gap":{"afterRevision":10,"beforeRevision":20},"error":"disk full"}"#;
        assert!(json::to_line(&as_json(&status)).trim_end().ends_with(end));
    }
}

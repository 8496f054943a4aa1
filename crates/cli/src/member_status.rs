//! The commands member status and member wait: the state of members, and how far they are behind.

use std::time::{Duration, Instant};

use proto::members::{Lag, MemberState, MemberStatus};
use raft_kv_client::Client;

use crate::answer::Format;
use crate::failure::Failure;
use crate::json::{self, Object};
use crate::session::Session;
use crate::table::{Table, size};

/// Time for which a member is waited for that is not listed, or does not answer.
const ABSENCE_TIMEOUT: Duration = Duration::from_secs(30);

pub(crate) async fn show(session: &Session) -> Result<(), Failure> {
    let status = session.client()?.member_status().await?;
    let row = |member: &MemberStatus| {
        let leads = if member.id == status.leader { " (leader)" } else { "" };
        vec![
            format!("{:x}", member.id),
            member.name.clone(),
            state(member) + leads,
            progress(member),
        ]
    };
    let table = Table {
        heading: &["ID", "Name", "State", "Progress"],
        rows: status.members.iter().map(row).collect(),
    };
    session.print(match session.format {
        Format::Simple => table.rows.iter().map(|row| row.join(", ") + "\n").collect(),
        Format::Table => table.draw(),
        Format::Json => {
            let members = status.members.iter().map(|member| as_json(member, status.leader));
            json::to_line(&members.collect::<Vec<_>>())
        }
        Format::Fields => return Err(Failure::feature("fields not supported as output format")),
        Format::Protobuf => return Err(crate::protobuf::unsupported()),
    })
}

/// Prints the progress of a member whenever it changes, until the member has caught up.
pub(crate) async fn wait(session: &Session, name: &str) -> Result<(), Failure> {
    let client = session.client()?;
    let (mut printed, mut heard, mut was_gone) = (String::new(), Instant::now(), false);
    while heard.elapsed() < ABSENCE_TIMEOUT {
        // Each answer takes a quarter of a second.
        let members = client.member_status().await?.members;
        let member = match find(&members, name, &mut was_gone) {
            Found::Member(member) => member,
            Found::Pending => continue,
            Found::Removed => {
                return Err(Failure::error(format!("member {name} was removed from the cluster")));
            }
        };
        if printed != line(member) {
            printed = line(member);
            session.print(format!("{printed}\n"))?;
        }
        match member.state() {
            MemberState::Voter | MemberState::Learner if has_caught_up(member) => return Ok(()),
            MemberState::Gone => {
                return Err(Failure::error(format!("member {name} was removed from the cluster")));
            }
            _ if member.lag.is_some() => heard = Instant::now(),
            _ => {}
        }
    }
    Err(Failure::error(format!(
        "member {name} is unknown or has not responded for {ABSENCE_TIMEOUT:?}; check \
         `raft-kv member status` and the member's log"
    )))
}

/// The result of looking for the member to wait for in one status.
#[derive(Debug, PartialEq)]
enum Found<'a> {
    Member(&'a MemberStatus),
    /// A later status may list it.
    Pending,
    /// The member of that name was removed, and has no replacement.
    Removed,
}

/// Finds a member by id or name. A replacement takes over the name, and a status that was being
/// collected at that moment lists only the old member. So a name that is gone counts as removed
/// only if the next status has no other member of that name; `was_gone` carries that over.
fn find<'a>(members: &'a [MemberStatus], name: &str, was_gone: &mut bool) -> Found<'a> {
    let with_id = members.iter().find(|member| format!("{:x}", member.id) == name);
    let mut named = members.iter().filter(|member| member.name == name);
    let present = named.clone().find(|member| member.state() != MemberState::Gone);
    match with_id.or(present) {
        Some(member) => Found::Member(member),
        None if *was_gone => Found::Removed,
        None => {
            *was_gone = named.next().is_some();
            Found::Pending
        }
    }
}

/// Returns a line for each member that has not caught up; none if the cluster does not tell.
pub(crate) async fn lagging(client: &Client) -> Vec<String> {
    let members = client.member_status().await.unwrap_or_default().members;
    let lags =
        |member: &&MemberStatus| member.state() != MemberState::Gone && !has_caught_up(member);
    members.iter().filter(lags).map(line).collect()
}

fn has_caught_up(member: &MemberStatus) -> bool {
    member.lag.is_some_and(|lag| lag.milliseconds == Some(0))
}

fn line(member: &MemberStatus) -> String {
    let name =
        if member.name.is_empty() { format!("{:x}", member.id) } else { member.name.clone() };
    format!("{name} ({}): {}", state(member), progress(member))
}

fn state(member: &MemberStatus) -> String {
    member.state().as_str_name().to_lowercase()
}

fn progress(member: &MemberStatus) -> String {
    let Lag { entries, entries_per_second, bytes, bytes_per_second, milliseconds } =
        match member.lag {
            _ if member.state() == MemberState::Gone => return "safe to stop".to_owned(),
            _ if has_caught_up(member) => return "up to date".to_owned(),
            None if member.is_unseen => return "never seen".to_owned(),
            None => return "does not answer".to_owned(),
            Some(lag) => lag,
        };
    let size = |bytes| size(i64::try_from(bytes).unwrap_or(i64::MAX));
    let pace = match bytes {
        0 => format!("applies {entries_per_second}/s"),
        _ => format!("{} to receive at {}/s", size(bytes), size(bytes_per_second)),
    };
    let end = milliseconds.map(|time| format!("; done in {} s", time.div_ceil(1000)));
    format!("behind by {entries} entries; {pace}{}", end.unwrap_or_default())
}

fn as_json(member: &MemberStatus, leader: u64) -> Object {
    let lag = |lag: Lag| {
        Object::default()
            .field("entries", lag.entries)
            .field("entriesPerSecond", lag.entries_per_second)
            .field("bytes", lag.bytes)
            .field("bytesPerSecond", lag.bytes_per_second)
            .optional("milliseconds", lag.milliseconds)
    };
    Object::default()
        .field("ID", format!("{:x}", member.id))
        .field("name", &member.name)
        .field("state", state(member))
        .field("isLeader", member.id == leader)
        .field("neverSeen", member.is_unseen)
        .optional("lag", member.lag.map(lag))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_follows_a_name_to_its_replacement() {
        let member = |id, name: &str, state: MemberState| MemberStatus {
            id,
            name: name.to_owned(),
            state: state.into(),
            ..MemberStatus::default()
        };
        let during = [member(1, "m", MemberState::Gone)];
        let after = [member(1, "", MemberState::Gone), member(2, "m", MemberState::Joining)];
        let mut was_gone = false;
        assert_eq!(find(&[], "m", &mut was_gone), Found::Pending);
        assert_eq!(find(&during, "m", &mut was_gone), Found::Pending);
        assert_eq!(find(&after, "m", &mut was_gone), Found::Member(&after[1]));
        assert_eq!(find(&after[..1], "m", &mut was_gone), Found::Removed);
        assert_eq!(find(&after, "1", &mut false), Found::Member(&after[0]));
    }

    #[test]
    fn a_line_says_how_far_how_fast_and_how_long() {
        let lag = Lag {
            entries: 70,
            entries_per_second: 0,
            bytes: 500_000_000,
            bytes_per_second: 200_000_000,
            milliseconds: Some(2500),
        };
        let member = MemberStatus { id: 0xab, lag: Some(lag), ..MemberStatus::default() };
        assert_eq!(
            line(&member),
            "ab (joining): behind by 70 entries; 500 MB to receive at 200 MB/s; done in 3 s"
        );
    }
}

//! The part of `member can-stop` for an upgrade: a candidate of release 0.2.0 does not wait for a slow
//! vote. The command decides this, because an endpoint of that release knows no slow disks.

use std::collections::BTreeSet;

use findings::{Member, Survey};
use proto::monitor::Peer;
use raft_kv_client::{Client, Code, Error};
use tasks::join_few;

use crate::failure::Failure;
use crate::observers::MEMBER_TIMEOUT;
use crate::session::Session;
use crate::stdio::print_error;

/// Returns the members if they are known to run different releases.
pub(super) async fn members_during_upgrade(client: &Client) -> Result<Option<Vec<Peer>>, Error> {
    let members = match client.overview().await {
        Err(error) if error.code() == Code::Unimplemented => {
            print_error(
                "Warning: cannot check for slow disks at a peer port; use client URLs while members \
                 of release 0.2.0 run.",
            );
            return Ok(None);
        }
        overview => overview?.members,
    };
    let versions = members.iter().map(|it| &it.version).filter(|it| !it.is_empty());
    let differ = BTreeSet::from_iter(versions).len() > 1;
    Ok(differ.then_some(members))
}

/// Checks the view of each upgraded member.
pub(super) async fn check(
    session: &Session,
    members: &[Peer],
    stopped: u64,
) -> Result<(), Failure> {
    let urls = members.iter().flat_map(|it| &it.client_urls).chain(&session.endpoints);
    let ask = async |url: &String| {
        let client = session.client_of_with_timeout(url, MEMBER_TIMEOUT).ok()?;
        let survey = Survey::of(&client.cluster_status(false).await.ok()?);
        members.iter().any(|it| it.id == survey.health.member_id).then_some(survey)
    };
    let surveys = join_few(BTreeSet::from_iter(urls).into_iter().map(ask)).await;
    if surveys.iter().all(Option::is_none) {
        print_error("Warning: cannot check for slow disks; add an upgraded member to --endpoints.");
    }
    surveys.iter().flatten().try_for_each(|survey| check_slow_disks(survey, stopped))
}

/// Fails if a candidate of release 0.2.0 may need a vote from a slow disk.
fn check_slow_disks(survey: &Survey, stopped: u64) -> Result<(), Failure> {
    let voters = survey.members.iter().filter(|it| it.peer.is_voter);
    let works = |id| survey.health.members.iter().any(|it| it.id == id && it.ailment.is_empty());
    let is_slow = |id| survey.faults.iter().any(|it| it.member_id == id && it.name == "disk_slow");
    let others = voters.clone().filter(|it| it.peer.id != stopped && works(it.peer.id));
    let (slow, fast): (Vec<&Member>, Vec<&Member>) = others.partition(|it| is_slow(it.peer.id));
    match slow.first().zip(fast.iter().find(|it| it.part.is_older)) {
        Some((slow, older)) if 2 * fast.len() <= voters.count() => Err(Failure::error(format!(
            "{} cannot be stopped, because the others may elect no leader: the disk of {} is slow, \
             and {} runs an older release, which does not wait for a slow vote",
            survey.name_of(stopped),
            slow.peer.name,
            older.peer.name
        ))
        .with_hint(
            "Retry when that disk is fast. If you stop the member now, writes may \
             wait until it runs again.",
        )),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::members::MemberHealth;

    #[test]
    fn stop_is_refused_only_if_an_older_voter_needs_a_slow_one() {
        // Each letter is a member: new, older, slow, down, or an older learner. The first one stops.
        let passes = |members: &str| {
            let mut survey = Survey::default();
            for (id, kind) in (1..).zip(members.chars()) {
                let (mut member, mut health) = (Member::default(), MemberHealth::default());
                (member.peer.id, member.peer.is_voter, health.id) = (id, kind != 'l', id);
                member.part.is_older = "ol".contains(kind);
                health.ailment = if kind == 'd' { "unreachable" } else { "" }.to_owned();
                let mut fault = proto::status::Fault::default();
                (fault.member_id, fault.name) = (id, "disk_slow".to_owned());
                survey.faults.extend((kind == 's').then_some(fault));
                survey.members.push(member);
                survey.health.members.push(health);
            }
            check_slow_disks(&survey, 1).is_ok()
        };
        assert_eq!(["oos", "nos", "oonss", "oonsd"].map(passes), [false; 4]);
        assert_eq!(["oon", "soo", "ons", "oss", "onsl", "oonns"].map(passes), [true; 6]);
    }
}

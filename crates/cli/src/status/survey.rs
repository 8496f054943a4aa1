//! Collects the state of all members through one endpoint.
//!
//! A member of release 0.2.0 neither gathers nor supplies parts, so it is called at its client URLs.

use findings::{Member, Survey};
use proto::status::{GatherResponse, MemberPart};
use raft_kv_client::{Client, Code, Error};
use tasks::join_few;

use crate::failure::Failure;
use crate::observers::{MEMBER_TIMEOUT, Observers, sees_all};
use crate::session::Session;

/// The longest time before its expiry at which a certificate is a problem.
pub(super) const NOTICE_SECONDS_MAX: i64 = 30 * 24 * 3600;

/// Takes the survey at the endpoint with the best view.
pub(super) async fn take(session: &Session) -> Result<Survey, Failure> {
    let (client, _) = Observers::new(session)?.ask(false, sees_all).await.map_err(explain)?;
    let response = match client.cluster_status(true).await {
        Err(error) if error.code() == Code::Unimplemented => at_older(&client).await,
        response => response,
    };
    let mut survey = Survey::of(&response.map_err(explain)?);
    let mut calls = Vec::new();
    for member in &mut survey.members {
        if member.part.is_older && member.part.overview.is_none() {
            calls.push(complete(session, member));
        }
    }
    for gathered in join_few(calls).await.into_iter().flatten() {
        (survey.feature_level, survey.faults) = (gathered.feature_level, gathered.faults);
    }
    Ok(survey)
}

fn explain(error: Error) -> Failure {
    match error.code() {
        Code::Unimplemented => Failure::error(
            "the endpoint reports no status: it is etcd, a peer port, or an early release of \
             Raft-KV. Use `raft-kv endpoint status` or `raft-kv member status`",
        ),
        Code::Unavailable if error.message() == proto::texts::UNPROTECTED => error.into(),
        Code::Unavailable | Code::DeadlineExceeded => Failure::from(error).with_hint(
            "Check that the member runs, or name another in --endpoints. A member that has had no \
             leader since its start serves only its peers: see `journalctl -u raft-kv` there, or run \
             `raft-kv member status` at its peer address with a member's certificate.",
        ),
        _ => error.into(),
    }
}

/// Returns the verdicts and the own part of an older member, and marks the others to be called.
async fn at_older(client: &Client) -> Result<GatherResponse, Error> {
    let (own, mut response) = (older_part(client).await?, GatherResponse::default());
    let health = client.cluster_health(true).await?;
    for member in health.members.iter().filter(|it| it.id != own.id) {
        let mut part = MemberPart::default();
        (part.id, part.is_older) = (member.id, true);
        response.members.push(part);
    }
    response.members.push(own);
    response.health = Some(health);
    Ok(response)
}

async fn older_part(client: &Client) -> Result<MemberPart, Error> {
    let (overview, mut part) = (client.overview().await?, MemberPart::default());
    (part.id, part.is_older) = (overview.header.unwrap_or_default().member_id, true);
    // The lifetimes are unknown, so the longest notice applies.
    let due = (overview.now_milliseconds / 1000).cast_signed() + NOTICE_SECONDS_MAX;
    part.expiring =
        overview.certificates.iter().filter(|it| it.expiry_second < due).cloned().collect();
    part.overview = Some(overview);
    // This needs the role root. The findings name a member whose state of following is unknown.
    part.following = client.follow_status().await.ok();
    Ok(part)
}

/// Fetches a member's part from its client URLs. Returns the whole response of a newer member.
async fn complete(session: &Session, member: &mut Member) -> Option<GatherResponse> {
    member.part.error = "no advertised client URL leads to it".to_owned();
    for url in &member.peer.client_urls {
        let Ok(client) = session.client_of_with_timeout(url, MEMBER_TIMEOUT) else { continue };
        let (parts, gathered) = match client.cluster_status(false).await {
            Ok(gathered) => (Ok(gathered.members.clone()), Some(gathered)),
            Err(error) if error.code() == Code::Unimplemented => {
                (older_part(&client).await.map(|it| vec![it]), None)
            }
            Err(error) => (Err(error), None),
        };
        let is_wanted = |it: &MemberPart| it.id == member.peer.id && it.overview.is_some();
        match parts.map(|parts| parts.into_iter().find(is_wanted)) {
            Ok(Some(part)) => {
                member.part = part;
                return gathered;
            }
            Ok(None) => {}
            Err(error) => member.part.error = error.to_string(),
        }
    }
    None
}

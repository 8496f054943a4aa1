//! Finds the endpoint with the best view of the cluster's health.
//!
//! A member that is cut off responds too, and sees nothing but failures. So all endpoints are asked.

use proto::members::HealthReport;
use raft_kv_client::{Client, Code, Error};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::failure::Failure;
use crate::session::Session;

/// The time for which a command waits for the cluster id of an endpoint, which may be down.
const IDENTITY_TIMEOUT: Duration = Duration::from_secs(1);

/// A client of each endpoint.
pub(crate) struct Observers(Vec<Client>);

/// One endpoint, and its report; `None` from a server that reports no health.
pub(crate) type View = (Client, Option<HealthReport>);

impl Observers {
    /// Fails if the endpoints belong to different clusters.
    pub(crate) async fn new(session: &Session) -> Result<Observers, Failure> {
        require_one_cluster(session, &session.endpoints).await?;
        let clients = session.endpoints.iter().map(|endpoint| session.client_of(endpoint));
        Ok(Observers(clients.collect::<Result<_, _>>()?))
    }

    /// Returns the first view that `suffices`, or else the one that sees the most healthy members.
    pub(crate) async fn ask(
        &self,
        verify: bool,
        suffices: impl Fn(&HealthReport) -> bool,
    ) -> Result<View, Error> {
        let mut calls = JoinSet::new();
        for client in self.0.iter().cloned() {
            calls.spawn(async move { report_of(&client, verify).await.map(|it| (client, it)) });
        }
        let mut results = Vec::new();
        while let Some(result) = calls.join_next().await {
            match result.expect("a call neither panics nor is cancelled") {
                Ok((client, Some(report))) if suffices(&report) => {
                    return Ok((client, Some(report)));
                }
                result => results.push(result),
            }
        }
        let healthy = |report: &HealthReport| {
            let members = report.members.iter().filter(|member| member.ailment.is_empty());
            (report.tolerated_failures, members.count())
        };
        let rank = |result: &Result<View, Error>| match result {
            Ok((_, report)) => (2, report.as_ref().map(healthy)),
            // A refusal says more than a closed port.
            Err(error) => (u8::from(!matches!(error, Error::Unreachable { .. })), None),
        };
        results.into_iter().max_by_key(rank).expect("there is an endpoint")
    }
}

/// Fails if the endpoints that respond soon belong to different clusters. One of them could otherwise
/// vouch for the health of the other.
pub(crate) async fn require_one_cluster(
    session: &Session,
    endpoints: &[String],
) -> Result<(), Failure> {
    let mut calls = JoinSet::new();
    for endpoint in endpoints.iter().filter(|_| endpoints.len() > 1) {
        let (client, endpoint) = (session.client_of(endpoint)?, endpoint.clone());
        calls.spawn(async move {
            let list = timeout(IDENTITY_TIMEOUT, client.member_list(false)).await.ok()?.ok()?;
            Some((list.header?.cluster_id, endpoint))
        });
    }
    require_same_ids(calls.join_all().await.into_iter().flatten())
}

/// Fails if these endpoints have different cluster ids.
pub(crate) fn require_same_ids(ids: impl Iterator<Item = (u64, String)>) -> Result<(), Failure> {
    let clusters = BTreeMap::from_iter(ids);
    if clusters.len() <= 1 {
        return Ok(());
    }
    let found =
        Vec::from_iter(clusters.iter().map(|(id, endpoint)| format!("{id:x} at {endpoint}")));
    Err(Failure::error(format!("the endpoints belong to different clusters: {}", found.join(", ")))
        .with_hint("Name only one. Members that were restored need the same --initial-cluster."))
}

/// Returns the report of a client's endpoint; `None` from etcd or an older release.
pub(crate) async fn report_of(
    client: &Client,
    verify: bool,
) -> Result<Option<HealthReport>, Error> {
    match client.cluster_health(verify).await {
        Err(error) if error.code() == Code::Unimplemented => Ok(None),
        report => report.map(Some),
    }
}

/// Returns whether the reporting member has a quorum, and reaches every member that is up.
pub(crate) fn sees_all(report: &HealthReport) -> bool {
    let mut own = report.members.iter().filter(|member| member.id == report.member_id);
    has_quorum(report) && own.all(|member| member.cut_off_from.is_empty())
}

pub(crate) fn has_quorum(report: &HealthReport) -> bool {
    report.tolerated_failures >= 0
}

//! Finds the endpoint with the best view of the cluster's health.
//!
//! A member that is cut off responds too, and sees nothing but failures. So all endpoints are asked.

use proto::members::HealthReport;
use raft_kv_client::{Client, Code, Error};
use tokio::task::JoinSet;

use crate::failure::Failure;
use crate::session::Session;

/// A client of each endpoint.
pub(crate) struct Observers(Vec<Client>);

/// One endpoint, and its report; `None` from a server that reports no health.
pub(crate) type View = (Client, Option<HealthReport>);

impl Observers {
    pub(crate) fn new(session: &Session) -> Result<Observers, Failure> {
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

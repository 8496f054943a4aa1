//! Finds the endpoint with the best view of the cluster's health.
//!
//! A member that is cut off responds too, and sees nothing but failures. So all endpoints are asked.

use proto::members::HealthReport;
use raft_kv_client::{Client, Code, Error, Txn};
use std::collections::BTreeMap;
use std::io::ErrorKind;
use tokio::task::JoinSet;
use tokio::time::timeout;

use crate::failure::Failure;
use crate::session::Session;
use crate::stdio::print_error;

/// The property that the endpoints of a command must share.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Shared {
    /// The keys, which a relay shares with its source.
    Keys,
    /// The list of members. A relay has its own.
    Members,
}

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

/// Fails if the endpoints that respond belong to different clusters. A command would otherwise act
/// on the cluster that responds first.
pub(crate) async fn require_one_cluster(
    session: &Session,
    endpoints: &[String],
    shared: Shared,
) -> Result<(), Failure> {
    // The members' own ids come first, because they need no quorum.
    let ids = cluster_ids(session, endpoints, Shared::Members).await?;
    let result = require_same_ids(ids.iter().cloned());
    if result.is_ok() || shared == Shared::Members {
        return result;
    }
    let responding = Vec::from_iter(ids.iter().map(|(_, endpoint)| endpoint.clone()));
    let served = cluster_ids(session, &responding, Shared::Keys).await?;
    // An endpoint without a quorum keeps its own id.
    let of_keys =
        |own: (u64, String)| served.iter().find(|it| it.1 == own.1).cloned().unwrap_or(own);
    require_same_ids(ids.into_iter().map(of_keys))
}

/// Returns the cluster ids of several endpoints, and warns of endpoints that are too slow.
async fn cluster_ids(
    session: &Session,
    endpoints: &[String],
    shared: Shared,
) -> Result<Vec<(u64, String)>, Failure> {
    let (mut calls, mut ids, limit) = (JoinSet::new(), Vec::new(), session.dial_timeout());
    for endpoint in endpoints.iter().filter(|_| endpoints.len() > 1) {
        let (client, endpoint) = (session.client_of(endpoint)?, endpoint.clone());
        let port = session.endpoint(&endpoint)?;
        let header = async move {
            // The client would retry a closed port until the timeout.
            if port.open_stream().await.is_err_and(|it| it.kind() != ErrorKind::TimedOut) {
                return Ok(None);
            }
            match shared {
                Shared::Members => client.member_list(false).await.map(|it| it.header),
                // A relay forwards this to its source, and it needs no permission.
                Shared::Keys => client.txn(Txn::new()).await.map(|it| it.header),
            }
        };
        calls.spawn(async move { (timeout(limit, header).await, endpoint) });
    }
    let mut denial = None;
    for (result, endpoint) in calls.join_all().await {
        match result {
            Ok(Ok(header)) => ids.extend(header.map(|it| (it.cluster_id, endpoint))),
            _ if shared == Shared::Keys => {}
            Ok(Err(Error::Refused {
                code: Code::InvalidArgument | Code::Unauthenticated | Code::PermissionDenied,
                message,
            })) => denial = Some((endpoint, message)),
            // A member that is starting, or a learner of etcd, serves no command either.
            Ok(Err(_)) => {}
            Err(_) => print_error(format_args!(
                "Warning: cannot check that {endpoint} belongs to the same cluster as the other \
                 endpoints; if it is only slow, raise --dial-timeout."
            )),
        }
    }
    match denial.zip(ids.first()) {
        Some(((denying, message), (_, accepting))) => Err(Failure::error(format!(
            "{denying} refuses a client that {accepting} accepts ({message}), so they may belong to \
             different clusters; correct --endpoints"
        ))),
        None => Ok(ids),
    }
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

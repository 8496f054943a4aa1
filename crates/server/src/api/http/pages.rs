//! The pages over plain HTTP: health, version, status and metrics.

use super::metrics;
use crate::api::raftkv::status::cluster_health::find_alarm;
use crate::base::fair_queue::Holder;
use crate::base::version::{API_VERSION, Build, CLUSTER_VERSION, VERSION};
use crate::base::workers::Length;
use crate::node::client;
use crate::node::handle::MemberHandle;
use crate::node::monitors::health::describe;
use crate::rpc::http_response::{JSON, TEXT, response};
use bytes::Bytes;
use http::{HeaderValue, Method, Request, Response, StatusCode, Uri, header};
use proto::etcdserverpb::AlarmType;
use replica::Ailment;
use serde::Serializer as _;
use serde_json::Value;
use std::fmt::Write as _;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use store::Range;
use tonic::Status;

/// A check of `/livez` or `/readyz`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Check {
    DataCorruption,
    SerializableRead,
    LinearizableRead,
    NonLearner,
}

/// The reason that etcd gives at `/health`.
const NO_LEADER: &str = "RAFT NO LEADER";

const LIVEZ: &[Check] = &[Check::SerializableRead];
const READYZ: &[Check] =
    &[Check::DataCorruption, Check::SerializableRead, Check::LinearizableRead, Check::NonLearner];

impl Check {
    fn name(self) -> &'static str {
        match self {
            Check::DataCorruption => "data_corruption",
            Check::SerializableRead => "serializable_read",
            Check::LinearizableRead => "linearizable_read",
            Check::NonLearner => "non_learner",
        }
    }

    async fn run(self, service: &MemberHandle) -> Result<(), Status> {
        match self {
            Check::DataCorruption => match find_alarm(service, |it| *it == AlarmType::Corrupt) {
                Some(_) => Err(Status::data_loss("alarm activated: CORRUPT")),
                None => Ok(()),
            },
            // A learner serves all requests, but a rolling update must not count on its vote.
            Check::NonLearner => {
                let published = service.published.load();
                let is_voter = published.membership.is_voter(published.status.id);
                is_voter
                    .then_some(())
                    .ok_or_else(|| Status::unavailable("not supported for learner"))
            }
            Check::SerializableRead => read(service),
            Check::LinearizableRead => {
                if service.lifecycle.is_catching_up() {
                    return Err(crate::rpc::call::status::catching_up());
                }
                // A read succeeds at a member with a stalled disk, and in a cluster that commits
                // nothing. During a brief election it waits, and so does the verdict.
                let verdict = || match service.ailment() {
                    Some(ailment) => Err(Status::unavailable(describe(ailment).cause)),
                    None => Ok(()),
                };
                verdict()?;
                client::read_barrier().await?;
                service.check_serving()?;
                verdict().and_then(|()| read(service))
            }
        }
    }
}

/// Reads one key from the published state.
fn read(service: &MemberHandle) -> Result<(), Status> {
    let range = Range { key: Bytes::from_static(b"a"), limit: 1, ..Range::default() };
    let published = service.published.load_full();
    published
        .view
        .range(&range)
        .map(drop)
        .map_err(|refusal| crate::rpc::call::status::refused(&refusal))
}

/// The query of a URL, after `?`.
#[derive(Debug, Default, PartialEq, Eq)]
struct Query<'a> {
    serializable: bool,
    verbose: bool,
    exclude: Vec<&'a str>,
}

impl<'a> Query<'a> {
    fn of(text: &'a str) -> Query<'a> {
        let mut query = Query::default();
        for pair in text.split('&') {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            match name {
                "serializable" => query.serializable = value == "true",
                "verbose" => query.verbose = true,
                "exclude" => query.exclude.push(value),
                _ => {}
            }
        }
        query
    }
}

/// Responds to a request for a page.
pub async fn respond<B>(service: &Arc<MemberHandle>, request: &Request<B>) -> Response<Bytes> {
    let path = request.uri().path();
    if let Some(redirect) = without_empty_segments(request.uri()) {
        return redirect;
    }
    let query = Query::of(request.uri().query().unwrap_or(""));
    let (root, checks) = match path
        .split_at_checked(path[1.min(path.len())..].find('/').map_or(path.len(), |at| at + 1))
    {
        Some(("/livez", rest)) => ("/livez", select(LIVEZ, rest)),
        Some(("/readyz", rest)) => ("/readyz", select(READYZ, rest)),
        _ => (path, None),
    };
    let known = checks.is_some()
        || matches!(path, "/version" | "/health" | "/status" | "/metrics" | "/debug/vars");
    if !known {
        return not_found();
    }
    let is_head_of_metrics = request.method() == Method::HEAD && path == "/metrics";
    if request.method() != Method::GET && !is_head_of_metrics {
        return only_get();
    }
    match checks {
        Some(checks) => run_checks(service, root, &checks, &query).await,
        None if path == "/version" => version(service.setup.build),
        None if path == "/status" => status(service),
        None if path == "/debug/vars" => debug_vars(service),
        None if path == "/metrics" => {
            let member = Arc::clone(service);
            let page = service.resources.executors.readers.run(
                Holder::default(),
                Length::Medium,
                move |_| metrics::render(&member),
            );
            response(StatusCode::OK, metrics::CONTENT_TYPE, page.await)
        }
        None => health(service, &query).await,
    }
}

/// Returns whether a path is that of a page on the peer port.
pub fn is_on_peer_port(path: &str) -> bool {
    matches!(path, "/members" | "/version")
}

/// Responds to a request on the peer port. Patroni finds the client URLs of a cluster there.
pub fn respond_on_peer_port<B>(service: &MemberHandle, request: &Request<B>) -> Response<Bytes> {
    match request.uri().path() {
        path if !is_on_peer_port(path) => not_found(),
        _ if request.method() != Method::GET => only_get(),
        "/version" => version(service.setup.build),
        _ => members(service),
    }
}

fn not_found() -> Response<Bytes> {
    response(StatusCode::NOT_FOUND, TEXT, "404 page not found\n")
}

fn only_get() -> Response<Bytes> {
    let mut refused = response(StatusCode::METHOD_NOT_ALLOWED, TEXT, "Method Not Allowed\n");
    refused.headers_mut().insert(header::ALLOW, HeaderValue::from_static("GET"));
    refused
}

/// Redirects a path such as `//health`, as etcd does. A base URL that ends in a slash causes these.
fn without_empty_segments(uri: &Uri) -> Option<Response<Bytes>> {
    // A browser would take `/\host` for another host.
    let path = Some(uri.path()).filter(|path| path.contains("//") && !path.contains('\\'))?;
    let segments: Vec<&str> = path.split('/').filter(|segment| !segment.is_empty()).collect();
    let end = if path.ends_with('/') && !segments.is_empty() { "/" } else { "" };
    let query = uri.query().map_or_else(String::new, |query| format!("?{query}"));
    let location = HeaderValue::try_from(format!("/{}{end}{query}", segments.join("/"))).ok()?;
    let mut redirect = response(StatusCode::TEMPORARY_REDIRECT, TEXT, "");
    redirect.headers_mut().insert(header::LOCATION, location);
    Some(redirect)
}

/// Lists the members in etcd's form, which leaves out empty attributes.
fn members(service: &MemberHandle) -> Response<Bytes> {
    let published = service.published.load();
    let describe = |member: &replica::Member| {
        let optional = [
            ("isLearner", member.is_learner.then_some(true.into())),
            ("name", (!member.name.is_empty()).then(|| member.name.clone().into())),
            (
                "clientURLs",
                (!member.client_urls.is_empty()).then(|| member.client_urls.clone().into()),
            ),
        ];
        let mut fields =
            vec![("id", member.id.0.into()), ("peerURLs", member.peer_urls.clone().into())];
        fields.extend(optional.into_iter().filter_map(|(name, value)| Some((name, value?))));
        json_object(&fields)
    };
    let list: Vec<String> = published.cluster.members.listed().into_iter().map(describe).collect();
    let mut page = response(StatusCode::OK, JSON, format!("[{}]\n", list.join(",")));
    let cluster = HeaderValue::try_from(format!("{:x}", service.setup.cluster.id.0));
    page.headers_mut().insert("x-etcd-cluster-id", cluster.expect("digits are valid"));
    page
}

/// Describes this member's consensus and loop. This page is not one of etcd's.
fn status(service: &MemberHandle) -> Response<Bytes> {
    let raft::Status {
        id,
        role,
        term,
        leader,
        last,
        durable,
        commit,
        applied,
        pinned_bytes,
        dropped,
    } = service.published.load().status;
    let leader = leader.map_or_else(String::new, |leader| leader.to_string());
    let longest_turn = service.longest_turn.load(Ordering::Relaxed);
    let text = json_object(&[
        ("member", id.to_string().into()),
        ("role", format!("{role:?}").into()),
        ("term", term.0.into()),
        ("leader", leader.into()),
        ("last", last.index.0.into()),
        ("durable", durable.0.into()),
        ("commit", commit.0.into()),
        ("applied", applied.0.into()),
        ("pinned_bytes", pinned_bytes.into()),
        ("longest_turn_us", longest_turn.into()),
        ("dropped_messages", dropped.into()),
        ("version", VERSION.into()),
    ]) + "\n";
    response(StatusCode::OK, JSON, text)
}

/// Describes this member's consensus under etcd's names. etcd's page also has the command line, which
/// may hold secrets, and the statistics of Go's allocator.
fn debug_vars(service: &MemberHandle) -> Response<Bytes> {
    let status = service.published.load().status;
    let page = serde_json::json!({"raft.status": {
        "id": format!("{:x}", status.id.0),
        "term": status.term.0,
        "commit": status.commit.0,
        "applied": status.applied.0,
        "lead": format!("{:x}", status.leader.map_or(0, |leader| leader.0)),
        "raftState": format!("State{:?}", status.role),
    }});
    response(StatusCode::OK, JSON, format!("{page}\n"))
}

/// Returns all checks, or the one that is named after the slash.
fn select(all: &[Check], rest: &str) -> Option<Vec<Check>> {
    match rest.trim_start_matches('/') {
        "" => Some(all.to_vec()),
        name => all.iter().find(|check| check.name() == name).map(|check| vec![*check]),
    }
}

/// Names the version of the API as etcd does, and this program's beside it: clients ignore a name that they
/// do not know.
fn version(build: Build) -> Response<Bytes> {
    let text = json_object(&[
        ("etcdserver", API_VERSION.into()),
        ("etcdcluster", CLUSTER_VERSION.into()),
        ("storage", CLUSTER_VERSION.into()),
        ("raft-kv", VERSION.into()),
        ("raft-kv-commit", build.commit().into()),
    ]);
    response(StatusCode::OK, JSON, text)
}

async fn health(service: &MemberHandle, query: &Query<'_>) -> Response<Bytes> {
    let name = AlarmType::as_str_name;
    let reason = if let Some(alarm) = find_alarm(service, |it| !query.exclude.contains(&name(it))) {
        Some(format!("ALARM {}", name(&alarm)))
    } else if let Some(ailment) = service.ailment().filter(|_| !query.serializable) {
        Some(match ailment {
            Ailment::NoLeader => NO_LEADER.to_owned(),
            ailment => format!("UNHEALTHY: {}", describe(ailment).cause),
        })
    } else if !query.serializable && service.published.load().status.leader.is_none() {
        Some(NO_LEADER.to_owned())
    } else if !query.serializable && service.published.load().is_restoring() {
        Some(format!("RANGE ERROR:{}", proto::texts::RESTORING))
    } else {
        let check =
            if query.serializable { Check::SerializableRead } else { Check::LinearizableRead };
        check.run(service).await.err().map(|status| format!("RANGE ERROR:{}", status.message()))
    };
    let (status, counter) = match reason {
        None => (StatusCode::OK, &service.setup.metrics.clients.health_successes),
        Some(_) => {
            (StatusCode::SERVICE_UNAVAILABLE, &service.setup.metrics.clients.health_failures)
        }
    };
    counter.inc();
    let text = json_object(&[
        ("health", reason.is_none().to_string().into()),
        ("reason", reason.unwrap_or_default().into()),
    ]);
    response(status, TEXT, text)
}

/// Serializes an object with its fields in the given order; `serde_json::Map` would sort them.
fn json_object(fields: &[(&str, Value)]) -> String {
    let mut json = serde_json::Serializer::new(Vec::new());
    json.collect_map(fields.iter().map(|(name, value)| (name, value))).expect("keys are strings");
    String::from_utf8(json.into_inner()).expect("JSON is UTF-8")
}

async fn run_checks(
    service: &MemberHandle,
    root: &str,
    checks: &[Check],
    query: &Query<'_>,
) -> Response<Bytes> {
    let mut lines = String::new();
    let mut sound = true;
    for check in checks.iter().filter(|check| !query.exclude.contains(&check.name())) {
        let (name, result) = (check.name(), check.run(service).await);
        let (kind, outcome) = (&root[1..], if result.is_ok() { "success" } else { "error" });
        service
            .setup
            .metrics
            .clients
            .check_results
            .with_label_values(&[kind, name])
            .set(result.is_ok().into());
        service.setup.metrics.clients.checks.with_label_values(&[kind, name, outcome]).inc();
        // Writing to a String does not fail.
        let _ = match result {
            Ok(()) => writeln!(lines, "[+]{name} ok"),
            Err(status) => {
                sound = false;
                writeln!(lines, "[-]{name} failed: {}", status.message())
            }
        };
    }
    if sound {
        let lines = if query.verbose { lines } else { String::new() };
        response(StatusCode::OK, TEXT, lines + "ok\n")
    } else {
        let name = root.trim_start_matches('/');
        response(StatusCode::SERVICE_UNAVAILABLE, TEXT, format!("{lines}{name} check failed\n"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queries_are_read() {
        assert_eq!(Query::of(""), Query::default());
        let query = Query::of("serializable=true&exclude=a&exclude=b&verbose&x=y");
        assert!(query.serializable && query.verbose);
        assert_eq!(query.exclude, ["a", "b"]);
    }

    #[test]
    fn single_checks_are_found() {
        assert_eq!(select(READYZ, "").unwrap().len(), 4);
        assert_eq!(select(READYZ, "/linearizable_read"), Some(vec![Check::LinearizableRead]));
        assert_eq!(select(LIVEZ, "/linearizable_read"), None);
    }
}

//! Turns an HTTP request into a call.

use crate::node::shared::Shared;
use crate::rpc::call::{Call, Caller, Client, Transport};
use crate::rpc::gateway::routes::{self, Route};
use crate::rpc::gateway::{JsonBody, JsonSource, RequestBody, error_response};
use crate::rpc::grpc;
use crate::rpc::http_response::{Body, whole};
use http::header::CONTENT_LENGTH;
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, Request, Response};
use std::sync::Arc;
use tokio::time::Instant;
use tonic::Status;

/// Serves a request below `/v3/` with the handlers and limits of a connection's gRPC server.
/// Must run on the connection's thread.
pub async fn serve(
    server: &grpc::Server<Shared>,
    client: &Arc<Client>,
    request: Request<RequestBody>,
) -> Response<Body> {
    let (head, body) = request.into_parts();
    let (route, deadline) = match checked(&head) {
        Ok(checked) => checked,
        Err(status) => return whole(error_response(&status)),
    };
    let length = head.headers.get(CONTENT_LENGTH).and_then(|it| it.to_str().ok()?.parse().ok());
    let budget = &server.budget;
    let source = JsonSource::new((body, length), &route.rpc, server.message_bytes_max, budget);
    let (sink, response) = JsonBody::new(&route.rpc, budget);
    let call = Call::new(Transport::Json(sink), budget, deadline);
    server.start(route.grpc_path, Caller::new(client, metadata(head.headers)), source, call);
    response.into_response().await
}

/// Returns a request's route and deadline, or the error with which etcd rejects it.
fn checked(head: &Parts) -> Result<(&'static Route, Option<Instant>), Status> {
    let route = routes::find(head.uri.path()).ok_or_else(|| Status::not_found("Not Found"))?;
    if head.method != Method::POST {
        return Err(Status::unimplemented("Method Not Allowed"));
    }
    let timeout = grpc::timeout(&head.headers)
        .map_err(|why| Status::invalid_argument(format!("invalid grpc-timeout: {why}")))?;
    Ok((route, timeout.and_then(|timeout| Instant::now().checked_add(timeout))))
}

/// Returns the metadata that handlers read. A client sets `NAME` with `Grpc-Metadata-NAME`.
fn metadata(mut headers: HeaderMap) -> HeaderMap {
    for (header, name) in
        [("grpc-metadata-token", "token"), ("grpc-metadata-hasleader", "hasleader")]
    {
        if let Some(value) = headers.remove(header) {
            headers.insert(HeaderName::from_static(name), value);
        }
    }
    headers
}

//! A watch that goes on at another endpoint when one fails.

use std::time::Duration;

use proto::etcdserverpb::watch_client::WatchClient;
use proto::etcdserverpb::watch_request::RequestUnion;
use proto::etcdserverpb::{WatchCreateRequest, WatchProgressRequest, WatchRequest, WatchResponse};
use raft_kv_client::transport::Endpoint;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tokio_stream::wrappers::UnboundedReceiverStream;
use tonic::{Code, Request, Status, Streaming};

use crate::failure::Failure;
use crate::stdio::print_error;

/// Pause before the next endpoint is tried.
const RETRY_PAUSE: Duration = Duration::from_millis(100);

/// One watcher. It gets each change once, whatever endpoints and leaders do.
pub(crate) struct WatchStream {
    endpoints: Vec<Endpoint>,
    /// The endpoint in use.
    at: usize,
    /// The request that creates the watcher anew, from the next revision that it needs.
    request: WatchCreateRequest,
    open: Option<Open>,
    /// Whether it was said that no endpoint answers.
    is_down: bool,
}

struct Open {
    requests: UnboundedSender<WatchRequest>,
    responses: Streaming<WatchResponse>,
}

impl WatchStream {
    pub(crate) fn new(endpoints: Vec<Endpoint>, request: WatchCreateRequest) -> WatchStream {
        WatchStream { endpoints, at: 0, request, open: None, is_down: false }
    }

    /// Waits for the next response that has events, tells of progress, or cancels the watch.
    pub(crate) async fn next(&mut self) -> Result<WatchResponse, Failure> {
        loop {
            let error = match self.response().await {
                Ok(response) => {
                    self.is_down = false;
                    let is_created = response.created && !response.canceled;
                    self.note(&response, is_created);
                    if !is_created {
                        return Ok(response);
                    }
                    continue;
                }
                Err(error) if is_final(error.code()) => {
                    return Err(Failure::error(error.message()));
                }
                Err(error) => error,
            };
            self.open = None;
            self.at = (self.at + 1) % self.endpoints.len();
            if self.at == 0 && !std::mem::replace(&mut self.is_down, true) {
                let why = error.message();
                print_error(format_args!(
                    "Warning: no endpoint can serve the watch, retrying: {why}"
                ));
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }

    async fn response(&mut self) -> Result<WatchResponse, Status> {
        if self.open.is_none() {
            self.open = Some(self.connect().await?);
        }
        let open = self.open.as_mut().expect("it was opened above");
        let response = open.responses.message().await?;
        response.ok_or_else(|| Status::unavailable("the server closed the watch stream"))
    }

    async fn connect(&self) -> Result<Open, Status> {
        let channel = self.endpoints[self.at].connect().await;
        let channel = channel.map_err(|error| Status::unavailable(error.message()))?;
        let mut client = WatchClient::new(channel).max_decoding_message_size(usize::MAX);
        let (requests, sent) = unbounded_channel();
        let create = RequestUnion::CreateRequest(self.request.clone());
        let _ = requests.send(WatchRequest { request_union: Some(create) });
        let mut request = Request::new(UnboundedReceiverStream::new(sent));
        // A member that is cut off would be silent.
        request.metadata_mut().insert("hasleader", "true".parse().expect("it is ASCII"));
        let responses = client.watch(request).await?.into_inner();
        Ok(Open { requests, responses })
    }

    /// Notes from where the watch goes on if it must be created anew.
    fn note(&mut self, response: &WatchResponse, is_created: bool) {
        let header = response.header.map_or(0, |header| header.revision);
        let told = response.events.last().and_then(|event| event.kv.as_ref());
        let next = told.map_or(header, |kv| kv.mod_revision) + 1;
        if !is_created || self.request.start_revision == 0 {
            self.request.start_revision = self.request.start_revision.max(next);
        }
    }

    /// Asks how far the watch is. The answer is one of the next responses.
    pub(crate) fn request_progress(&self) {
        let progress = RequestUnion::ProgressRequest(WatchProgressRequest {});
        if let Some(open) = &self.open {
            let _ = open.requests.send(WatchRequest { request_union: Some(progress) });
        }
    }
}

/// Returns whether another endpoint would answer the same.
fn is_final(code: Code) -> bool {
    use Code::{InvalidArgument, PermissionDenied, Unauthenticated, Unimplemented};
    matches!(code, Unimplemented | PermissionDenied | Unauthenticated | InvalidArgument)
}

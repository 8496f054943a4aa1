//! Handlers, and how a call is passed to one.

use crate::call::caller::Caller;
use crate::call::deadline::within;
use crate::call::requests::{RequestSource, Requests, only_message};
use crate::call::responses::{Responses, SharedResponse};
use crate::call::status;
use crate::call::unary::Call;
use bytes::Bytes;
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tonic::Status;

/// The handler of one RPC of the service `S`.
pub enum Method<S> {
    /// One message each way. The function runs on the connection's thread once the message has
    /// arrived, and passes the call on until it is answered, so a short call needs no task.
    Unary(fn(&Arc<S>, &Caller, Bytes, Call)),
    /// Any number of messages each way, for as long as the future runs. The future is dropped when
    /// the client cancels the call, its connection closes, or its deadline passes.
    ///
    /// A handler that leaves many messages unread blocks the other requests of its connection.
    Streaming(fn(Arc<S>, &Caller, Requests, Responses) -> StreamingCall),
}

/// The future that serves a streaming call. Its result is the call's status.
pub type StreamingCall = Pin<Box<dyn Future<Output = Result<(), Status>> + Send>>;

impl<S: Send + Sync + 'static> Method<S> {
    /// Starts the handler for a call. Never blocks; must run on the thread of the call's connection.
    pub fn start(
        self,
        service: &Arc<S>,
        caller: Caller,
        mut source: impl RequestSource,
        call: Call,
    ) {
        let handler = match self {
            Method::Unary(handler) => handler,
            Method::Streaming(handler) => {
                let (deadline, requests) = (call.deadline, Requests::new(source, &call.budget));
                let responses = Responses::new(call.response, call.budget);
                let response = responses.response();
                let served = handler(Arc::clone(service), &caller, requests, responses);
                tokio::spawn(run(within(deadline, served), response));
                return;
            }
        };
        match source.poll_only(None, &mut Context::from_waker(Waker::noop())) {
            Poll::Ready(Ok(message)) => handler(service, &caller, message, call),
            Poll::Ready(Err(status)) => call.refuse(&status),
            // The message is large, or the client is slow.
            Poll::Pending => {
                let Some(metadata_charge) = call.budget.charge_arriving(caller.memory_bytes())
                else {
                    return call.refuse(&status::busy());
                };
                let service = Arc::clone(service);
                tokio::spawn(async move {
                    let message = only_message(&mut source, &call.budget, call.deadline).await;
                    drop((source, metadata_charge));
                    match message {
                        Ok(message) => handler(&service, &caller, message, call),
                        Err(status) => call.refuse(&status),
                    }
                });
            }
        }
    }
}

/// Runs a streaming call until it ends, or the client is gone.
pub(super) async fn run(
    served: impl Future<Output = Result<(), Status>>,
    response: SharedResponse,
) {
    let mut served = pin!(served);
    let result = poll_fn(|context| match response.poll_cancelled(context) {
        Poll::Ready(()) => Poll::Ready(None),
        Poll::Pending => served.as_mut().poll(context).map(Some),
    });
    if let Some(result) = result.await {
        response.end(result);
    }
}

//! The sending half of a gateway call. The handler queues protobuf, and the response body converts
//! it as fast as the client reads, so a long response never exists as JSON in full.

use super::errors::{error_line, error_response, stream_error_response};
use crate::call::{Closed, Converter, ResponseSink, status};
use crate::connections::budget::ConnectionBudget;
use crate::http::{Body, JSON, response};
use crate::limits::INLINE_CONVERSION_BYTES_MAX;
use bytes::Bytes;
use http::{Response, StatusCode};
use http_body_util::{Either, Full};
use hyper::body::Frame;
use proto_json::{Rpc, Writer};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker, ready};
use tonic::Status;

/// The state between a sink and its body.
#[derive(Default)]
struct Channel {
    protobuf: VecDeque<Bytes>,
    /// The call's status, which follows the queued bytes.
    result: Option<Result<(), Status>>,
    /// Whether the body was dropped, which means that the client is gone.
    is_closed: bool,
    sink_task: Option<Waker>,
    body_task: Option<Waker>,
}

/// Locked for one step of the sink or the body, both on the connection's thread.
#[derive(Clone, Default)]
struct SharedChannel(Arc<Mutex<Channel>>);

impl SharedChannel {
    fn lock(&self) -> MutexGuard<'_, Channel> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn wake(task: &mut Option<Waker>) {
    if let Some(task) = task.take() {
        task.wake();
    }
}

/// The handler's end of a response.
pub struct JsonSink(SharedChannel);

impl ResponseSink for JsonSink {
    fn converter(&self) -> Option<Converter> {
        None
    }

    fn send(&mut self, bytes: Bytes) {
        let mut channel = self.0.lock();
        channel.protobuf.push_back(bytes);
        wake(&mut channel.body_task);
    }

    fn poll_send(
        &mut self,
        bytes: &mut Bytes,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Closed>> {
        self.poll_room(context).map_ok(|()| self.send(std::mem::take(bytes)))
    }

    fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Closed>> {
        match self.poll_cancelled(context) {
            Poll::Ready(()) => Poll::Ready(Err(Closed)),
            Poll::Pending if self.0.lock().protobuf.is_empty() => Poll::Ready(Ok(())),
            Poll::Pending => Poll::Pending,
        }
    }

    fn poll_cancelled(&mut self, context: &mut Context<'_>) -> Poll<()> {
        let mut channel = self.0.lock();
        if channel.is_closed {
            return Poll::Ready(());
        }
        channel.sink_task = Some(context.waker().clone());
        Poll::Pending
    }

    fn end(&mut self, result: Result<(), &Status>) {
        let mut channel = self.0.lock();
        channel.result = Some(result.map_err(Status::clone));
        wake(&mut channel.body_task);
    }

    fn abort(&mut self) {
        self.0.lock().protobuf.clear();
        self.end(Err(&status::client_gone()));
    }
}

/// The client's end of a response. Dropping it cancels the call.
pub struct JsonBody {
    channel: SharedChannel,
    rpc: &'static Rpc,
    writer: Writer,
    budget: Arc<ConnectionBudget>,
    /// The JSON that was converted to decide the HTTP status.
    first: Option<Bytes>,
    /// Whether the last conversion has used up this response's turn on the thread.
    must_yield: bool,
    /// Whether the line with an error was sent, which is the last one.
    has_failed: bool,
}

impl JsonBody {
    /// Creates both ends of a response.
    pub(super) fn new(rpc: &'static Rpc, budget: &Arc<ConnectionBudget>) -> (JsonSink, JsonBody) {
        let (channel, writer) = (SharedChannel::default(), Writer::new(rpc));
        let (sink, budget) = (JsonSink(channel.clone()), Arc::clone(budget));
        (
            sink,
            JsonBody {
                channel,
                rpc,
                writer,
                budget,
                first: None,
                must_yield: false,
                has_failed: false,
            },
        )
    }

    /// Waits for the first message or the status, whichever decides the HTTP status.
    pub(super) async fn into_response(mut self) -> Response<Body> {
        let is_stream = self.rpc.streams_responses();
        let whole = match poll_fn(|context| self.poll_json(context)).await {
            Ok(Some(json)) if is_stream || self.writer.is_inside_response() => {
                self.first = Some(json);
                return response(StatusCode::OK, JSON, "").map(|_| Either::Right(self));
            }
            Ok(json) => response(StatusCode::OK, JSON, json.unwrap_or_default()),
            Err(status) if is_stream => stream_error_response(&status),
            Err(status) => error_response(&status),
        };
        whole.map(|json| Either::Left(Full::new(json)))
    }

    /// Polls for the next bytes of JSON; `None` after the last ones of a successful call.
    fn poll_json(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        let mut json = Vec::new();
        while json.is_empty() {
            if std::mem::take(&mut self.must_yield) {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }
            let Some(piece) = ready!(self.poll_protobuf(context))? else {
                return Poll::Ready(Ok(None));
            };
            self.must_yield = piece.len() == INLINE_CONVERSION_BYTES_MAX;
            self.writer.write(&piece, &mut json).map_err(|error| {
                Status::internal(format!("cannot convert the response to JSON: {error}"))
            })?;
        }
        let charge = self.budget.charge_as(json.len(), self.rpc.streams_requests());
        Poll::Ready(Ok(Some(charge.hold(json))))
    }

    fn poll_protobuf(&self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        let mut channel = self.channel.lock();
        if let Some(bytes) = channel.protobuf.front_mut() {
            let piece = bytes.split_to(bytes.len().min(INLINE_CONVERSION_BYTES_MAX));
            if bytes.is_empty() {
                channel.protobuf.pop_front();
                wake(&mut channel.sink_task);
            }
            return Poll::Ready(Ok(Some(piece)));
        }
        match channel.result.clone() {
            Some(result) => Poll::Ready(result.map(|()| None)),
            None => {
                channel.body_task = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}

impl hyper::body::Body for JsonBody {
    type Data = Bytes;
    /// Fails the HTTP response, because a status cannot follow a part of a JSON object.
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        let next = match self.first.take() {
            Some(first) => Ok(Some(first)),
            None if self.has_failed => Ok(None),
            None => ready!(self.poll_json(context)),
        };
        let next = match next {
            Err(status) if self.rpc.streams_responses() && !self.writer.is_inside_response() => {
                self.has_failed = true;
                Ok(Some(error_line(&status).into()))
            }
            next => next,
        };
        Poll::Ready(next.map(|json| json.map(Frame::data)).transpose())
    }
}

impl Drop for JsonBody {
    fn drop(&mut self) {
        let mut channel = self.channel.lock();
        channel.is_closed = true;
        channel.protobuf.clear();
        wake(&mut channel.sink_task);
    }
}

//! The sending half of a call: the interface that transports implement, and the guard that ends
//! every call with a status.

use crate::rpc::call::record::CallRecord;
use crate::rpc::call::status;
use crate::rpc::gateway::JsonSink;
use crate::rpc::grpc::GrpcSink;
use bytes::Bytes;
use std::task::{Context, Poll, Waker};
use tonic::{Code, Status};

/// Converts one protobuf message to the bytes that a transport sends for it, such as a compressed
/// gRPC frame. Long messages are converted on a reader thread.
pub type Converter = &'static (dyn Fn(&[u8]) -> Vec<u8> + Sync);

/// The client has cancelled the call, or its connection has closed.
#[derive(Debug)]
pub struct Closed;

/// A transport's side of one response: any number of messages, then a status.
///
/// The bytes passed to a sink are charged to the connection's budget until they are dropped, so a
/// sink keeps them, uncopied, until the socket has taken them.
pub trait ResponseSink {
    /// Returns the converter for this call's messages. Without one, the sink receives each message
    /// as protobuf behind a length prefix ([`PREFIX_BYTES`](super::PREFIX_BYTES)). It receives
    /// a long message in that form anyway if the member has no memory to convert it.
    fn converter(&self) -> Option<Converter>;

    /// Queues a whole message, ignoring flow control. Does nothing if the client is gone.
    fn send(&mut self, bytes: Bytes);

    /// Takes as much of `bytes` as flow control allows. Ready when `bytes` is empty. Message
    /// boundaries may lie anywhere in them.
    fn poll_send(
        &mut self,
        bytes: &mut Bytes,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Closed>>;

    /// Ready when flow control allows the next message to begin.
    fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Closed>>;

    /// Ready when the client has cancelled the call, or its connection has closed.
    fn poll_cancelled(&mut self, context: &mut Context<'_>) -> Poll<()>;

    /// Sends the final status after all queued messages. The sink is not used afterwards.
    fn end(&mut self, result: Result<(), &Status>);

    /// Discards queued messages and fails the call, for a client that has stopped reading. The
    /// client must not see `Canceled`. The sink is not used afterwards.
    fn abort(&mut self);
}

/// The sinks of all transports. An enum instead of a box, so that a call allocates nothing for it.
pub enum Transport {
    /// gRPC over HTTP/2.
    Grpc(GrpcSink),
    /// JSON over HTTP.
    Json(JsonSink),
    /// Channels, for tests.
    #[cfg(test)]
    Memory(super::memory::MemorySink),
}

/// A response that always ends with a status: if it is dropped first, with [`status::dropped`].
///
/// Without this guard HTTP/2 would reset the stream with CANCEL. etcd's Go client retries a write
/// that ends as `Canceled`, so the write could be applied twice.
pub(super) struct Response {
    transport: Transport,
    has_ended: bool,
    pub(super) record: Option<Box<CallRecord>>,
    /// The bytes of the current message that the transport has not taken yet.
    pub(super) unsent_bytes: usize,
}

impl Response {
    pub(super) fn new(transport: Transport) -> Response {
        Response { transport, has_ended: false, record: None, unsent_bytes: 0 }
    }

    pub(super) fn sink(&mut self) -> &mut dyn ResponseSink {
        match &mut self.transport {
            Transport::Grpc(sink) => sink,
            Transport::Json(sink) => sink,
            #[cfg(test)]
            Transport::Memory(sink) => sink,
        }
    }

    /// Returns whether the client has cancelled the call.
    pub(super) fn is_cancelled(&mut self) -> bool {
        self.sink().poll_cancelled(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    /// Ends the response with a status.
    pub(super) fn end(mut self, result: Result<(), &Status>) {
        self.close(result);
        self.sink().end(result);
    }

    /// Ends the response at once; see [`ResponseSink::abort`].
    pub(super) fn abort(mut self) {
        self.close(Err(&Status::internal(status::too_slow().message())));
        self.sink().abort();
    }

    /// Ends the record. A call whose client has left counts as cancelled, not as a failure.
    fn close(&mut self, result: Result<(), &Status>) {
        let code = result.map_or_else(Status::code, |()| Code::Ok);
        self.has_ended = true;
        let has_left = !matches!(code, Code::Ok | Code::DeadlineExceeded) && self.is_cancelled();
        if let Some(record) = &mut self.record {
            record.end(if has_left { Code::Cancelled } else { code }, result);
        }
    }
}

impl Drop for Response {
    fn drop(&mut self) {
        if !self.has_ended {
            let status = status::dropped();
            self.close(Err(&status));
            self.sink().end(Err(&status));
        }
    }
}

//! The sending half of a gRPC call: headers, messages, and a status in the trailers.

use crate::rpc::call::{Closed, Converter, PREFIX_BYTES, ResponseSink};
use crate::rpc::grpc::trailers::{head, refuse, success, trailers};
use crate::rpc::grpc::{frame, gzip};
use crate::rpc::http2::send::{poll_room, poll_send};
use bytes::Bytes;
use h2::server::SendResponse;
use h2::{Reason, SendStream};
use std::task::{Context, Poll};
use tonic::Status;

/// Sends a response on an HTTP/2 stream.
pub struct GrpcSink {
    respond: SendResponse<Bytes>,
    /// Set when the headers are sent, which happens with the first message.
    stream: Option<SendStream<Bytes>>,
    /// Whether messages are sent compressed.
    compresses: bool,
}

impl GrpcSink {
    pub(super) fn new(respond: SendResponse<Bytes>, compresses: bool) -> GrpcSink {
        GrpcSink { respond, stream: None, compresses }
    }

    fn stream(&mut self) -> Result<&mut SendStream<Bytes>, Closed> {
        let stream = match self.stream.take() {
            Some(stream) => stream,
            None => {
                let mut head = head();
                if self.compresses {
                    head.headers_mut().insert(gzip::ENCODING, gzip::NAME);
                }
                self.respond.send_response(head, false).map_err(|_| Closed)?
            }
        };
        Ok(self.stream.insert(stream))
    }
}

impl ResponseSink for GrpcSink {
    fn converter(&self) -> Option<Converter> {
        self.compresses.then_some(&frame::compressed)
    }

    fn send(&mut self, bytes: Bytes) {
        if let Ok(stream) = self.stream() {
            let _ = stream.send_data(bytes, false);
        }
    }

    fn poll_send(
        &mut self,
        bytes: &mut Bytes,
        context: &mut Context<'_>,
    ) -> Poll<Result<(), Closed>> {
        poll_send(self.stream()?, bytes, context).map_err(|_| Closed)
    }

    fn poll_room(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Closed>> {
        poll_room(self.stream()?, PREFIX_BYTES, context).map_err(|_| Closed)
    }

    fn poll_cancelled(&mut self, context: &mut Context<'_>) -> Poll<()> {
        // An error means that the connection has closed.
        match &mut self.stream {
            Some(stream) => stream.poll_reset(context).map(drop),
            None => self.respond.poll_reset(context).map(drop),
        }
    }

    fn end(&mut self, result: Result<(), &Status>) {
        let Some(stream) = &mut self.stream else {
            // Without a message, headers and trailers are one frame.
            return refuse(&mut self.respond, result.err().unwrap_or(&Status::ok("")));
        };
        let _ = stream.send_trailers(result.map_or_else(trailers, |()| success()));
    }

    fn abort(&mut self) {
        // Trailers would wait behind the unread data; a reset frees it. Clients report this reason
        // as `Internal`, whereas they retry writes after CANCEL and REFUSED_STREAM.
        self.respond.send_reset(Reason::INTERNAL_ERROR);
    }
}

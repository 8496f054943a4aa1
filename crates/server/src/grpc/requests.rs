//! The receiving half of a gRPC call: splits the request body into messages and decompresses them.

use crate::call::{PREFIX_BYTES, RequestSource, status};
use crate::connections::budget::{ArrivingCharge, ConnectionBudget};
use crate::grpc::frame::{COMPRESSED, PLAIN, prefix, too_large};
use crate::grpc::gzip::{self, TooLong};
use crate::limits::INLINE_CONVERSION_BYTES_MAX;
use crate::threads::readers::{Busy, Length};
use bytes::{Bytes, BytesMut};
use h2::RecvStream;
use http::{HeaderMap, HeaderValue};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::sync::oneshot::Receiver;
use tonic::Status;

/// Reads messages from an HTTP/2 stream. Errors have the codes and texts of grpc-go.
pub struct GrpcSource {
    body: RecvStream,
    encoding: Encoding,
    /// The longest message, compressed or not.
    bytes_max: usize,
    buffer: Buffer,
    budget: Arc<ConnectionBudget>,
    /// The next message, while a reader thread decompresses it.
    decompressed: Option<Receiver<Result<Bytes, Status>>>,
}

impl RequestSource for GrpcSource {
    fn poll_next(
        &mut self,
        charge: &mut ArrivingCharge,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        loop {
            if let Some(message) = ready!(self.poll_buffered(context))? {
                return Poll::Ready(Ok(Some(message)));
            }
            match ready!(self.poll_part(context))? {
                Some(part) => self.push(part, Some(charge))?,
                None if self.buffer.is_empty() => return Poll::Ready(Ok(None)),
                None => return Poll::Ready(Err(Status::internal("unexpected EOF"))),
            }
        }
    }

    fn poll_only(
        &mut self,
        mut charge: Option<&mut ArrivingCharge>,
        context: &mut Context<'_>,
    ) -> Poll<Result<Bytes, Status>> {
        while self.decompressed.is_none()
            && let Some(part) = ready!(self.poll_part(context))?
        {
            // One message is read; bytes after it are ignored.
            if !self.is_complete()? {
                self.push(part, charge.as_deref_mut())?;
                self.is_complete()?;
            }
        }
        let error = if self.buffer.len() < PREFIX_BYTES { "EOF" } else { "unexpected EOF" };
        let message = ready!(self.poll_buffered(context))?;
        Poll::Ready(message.ok_or_else(|| Status::unknown(error)))
    }

    fn buffered_bytes(&self) -> usize {
        self.buffer.len()
    }
}

impl GrpcSource {
    /// Creates the source of messages of at most `bytes_max` bytes each.
    pub fn new(
        body: RecvStream,
        encoding: Encoding,
        bytes_max: usize,
        budget: &Arc<ConnectionBudget>,
    ) -> GrpcSource {
        let (buffer, budget) = (Buffer::default(), Arc::clone(budget));
        GrpcSource { body, encoding, bytes_max, buffer, budget, decompressed: None }
    }

    /// Waits for the next part of the body; `None` at its end. The part no longer counts against HTTP/2's
    /// windows.
    fn poll_part(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        if let Encoding::Unknown(name) = &self.encoding {
            return Poll::Ready(Err(gzip::unknown(name)));
        }
        let Some(part) = ready!(self.body.poll_data(context)) else { return Poll::Ready(Ok(None)) };
        let part = part.map_err(|_| status::client_gone())?;
        let _ = self.body.flow_control().release_capacity(part.len());
        Poll::Ready(Ok(Some(part)))
    }

    fn push(&mut self, part: Bytes, charge: Option<&mut ArrivingCharge>) -> Result<(), Status> {
        if charge.is_some_and(|charge| !charge.add(part.len())) {
            return Err(status::busy());
        }
        self.buffer.push(part);
        Ok(())
    }

    /// Whether all of a message is there. Says what is wrong with it as soon as its prefix is there.
    fn is_complete(&self) -> Result<bool, Status> {
        let Some((flag, len)) = prefix(self.buffer.bytes()) else { return Ok(false) };
        if len > self.bytes_max {
            return Err(too_large(len, self.bytes_max));
        }
        if flag != PLAIN {
            self.encoding.check(flag)?;
        }
        Ok(self.buffer.len() >= PREFIX_BYTES + len)
    }

    /// Takes the first message out of the buffer, if all of it is there, and decompresses it.
    fn poll_buffered(&mut self, context: &mut Context<'_>) -> Poll<Result<Option<Bytes>, Status>> {
        if self.decompressed.is_none() {
            if !self.is_complete()? {
                return Poll::Ready(Ok(None));
            }
            let (flag, len) = prefix(self.buffer.bytes()).expect("all of a message is there");
            let message = self.buffer.take(PREFIX_BYTES + len).split_off(PREFIX_BYTES);
            if flag == PLAIN {
                return Poll::Ready(Ok(Some(message)));
            }
            if let Some(message) = self.decompress(message)? {
                return Poll::Ready(Ok(Some(message)));
            }
        }
        let decompressed = self.decompressed.as_mut().expect("a reader thread has it");
        let message = ready!(Pin::new(decompressed).poll(context));
        self.decompressed = None;
        Poll::Ready(message.expect("a reader thread answers, or the process ends").map(Some))
    }

    /// Decompresses a short message; gives a long one to a reader thread, and returns nothing.
    fn decompress(&mut self, compressed: Bytes) -> Result<Option<Bytes>, Status> {
        let bytes_max = self.bytes_max;
        if compressed.len() <= INLINE_CONVERSION_BYTES_MAX {
            match gzip::decompress(&compressed, bytes_max.min(INLINE_CONVERSION_BYTES_MAX)) {
                Err(TooLong) if bytes_max > INLINE_CONVERSION_BYTES_MAX => {}
                message => {
                    return message.unwrap_or_else(|TooLong| gzip::too_large(bytes_max)).map(Some);
                }
            }
        }
        let held = compressed.len();
        let decompress = move |_: &dyn Fn() -> bool| {
            gzip::decompress(&compressed, bytes_max)
                .unwrap_or_else(|TooLong| gzip::too_large(bytes_max))
        };
        let readers = &self.budget.shared.readers;
        let message = readers.run(held, Length::Medium, decompress);
        self.decompressed = Some(message.map_err(|Busy| status::busy())?);
        Ok(None)
    }
}

/// Bytes that have arrived and were not taken as messages: the first part as it came, all parts joined once
/// there is a second.
#[derive(Default)]
struct Buffer {
    first: Bytes,
    joined: BytesMut,
}

impl Buffer {
    fn len(&self) -> usize {
        self.first.len() + self.joined.len()
    }

    fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn bytes(&self) -> &[u8] {
        if self.joined.is_empty() { &self.first } else { &self.joined }
    }

    fn push(&mut self, part: Bytes) {
        if self.is_empty() {
            self.first = part;
            return;
        }
        if self.joined.is_empty() {
            self.joined.extend_from_slice(&std::mem::take(&mut self.first));
        }
        self.joined.extend_from_slice(&part);
    }

    /// Takes the first `len` bytes.
    fn take(&mut self, len: usize) -> Bytes {
        if self.joined.is_empty() {
            self.first.split_to(len)
        } else {
            self.joined.split_to(len).freeze()
        }
    }
}

/// How a client's messages may be compressed.
pub enum Encoding {
    Plain,
    Gzip,
    Unknown(HeaderValue),
}

impl Encoding {
    /// Reads the encoding from the headers of a request.
    pub fn of(headers: &HeaderMap) -> Encoding {
        match headers.get(gzip::ENCODING) {
            None => Encoding::Plain,
            Some(name) if name.is_empty() || name == "identity" => Encoding::Plain,
            Some(name) if name == gzip::NAME => Encoding::Gzip,
            Some(name) => Encoding::Unknown(name.clone()),
        }
    }

    /// Returns whether responses are compressed: only if the requests are, and the client accepts it.
    pub fn compresses_responses(&self, headers: &HeaderMap) -> bool {
        matches!(self, Encoding::Gzip) && gzip::is_read(headers)
    }

    /// Checks the flag of a message that is not a plain one's.
    fn check(&self, flag: u8) -> Result<(), Status> {
        match self {
            _ if flag != COMPRESSED => {
                Err(Status::internal(format!("grpc: received unexpected payload format {flag}")))
            }
            Encoding::Plain => {
                Err(Status::internal("grpc: compressed flag set with identity or empty encoding"))
            }
            Encoding::Gzip => Ok(()),
            Encoding::Unknown(name) => Err(gzip::unknown(name)),
        }
    }
}

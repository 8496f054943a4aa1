//! The receiving half of a gateway call: splits the body into JSON objects, and converts them.

use super::errors::{unparsable, unsplittable};
use crate::call::{RequestSource, status};
use crate::connections::budget::ConnectionBudget;
use crate::connections::request_budget::RequestCharge;
use crate::grpc::too_large;
use crate::limits::{
    DISCARD_TIMEOUT, INLINE_CONVERSION_BYTES_MAX, JSON_BYTES_PER_MESSAGE_BYTE, JSON_VALUES_MAX,
    STREAM_WINDOW_BYTES,
};
use crate::threads::readers::Length;
use bytes::Bytes;
use h2::RecvStream;
use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use proto_json::{Rpc, SplitError, Splitter};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tonic::Status;

/// The body of an HTTP request.
pub enum RequestBody {
    /// Of HTTP/1; `None` once it has ended.
    Http1(Option<Incoming>),
    /// Of HTTP/2.
    Http2(RecvStream),
}

impl RequestBody {
    /// Polls for the next bytes. While `may_grow` is false, the client cannot send further ones.
    fn poll_part(
        &mut self,
        may_grow: bool,
        charge: &mut RequestCharge,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Bytes, Status>>> {
        match self {
            RequestBody::Http1(None) => Poll::Ready(None),
            RequestBody::Http1(_) if !may_grow => Poll::Pending,
            RequestBody::Http1(Some(body)) => {
                let frame = ready!(Pin::new(body).poll_frame(context));
                if frame.is_none() {
                    *self = RequestBody::Http1(None);
                }
                let part = frame.map(|frame| frame.map(|it| it.into_data().unwrap_or_default()));
                Poll::Ready(part.map(|part| part.map_err(|_| status::client_gone())))
            }
            RequestBody::Http2(body) => {
                let windows = body.flow_control();
                if may_grow {
                    let _ = windows.release_capacity(windows.used_capacity());
                }
                charge.set_withheld(windows.used_capacity());
                body.poll_data(context).map_err(|_| status::client_gone())
            }
        }
    }
}

impl Drop for RequestBody {
    /// Discards the rest of an HTTP/1 body. Closing the connection instead would reset it, and a
    /// client that is still sending would never read the response.
    fn drop(&mut self) {
        if let RequestBody::Http1(body) = self
            && let Some(mut body) = body.take().filter(|body| !body.is_end_stream())
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            let discard = async move { while let Some(Ok(_)) = body.frame().await {} };
            runtime.spawn(async { tokio::time::timeout(DISCARD_TIMEOUT, discard).await });
        }
    }
}

type Conversion = Pin<Box<dyn Future<Output = Result<Bytes, Status>> + Send>>;

/// Reads messages from a body of JSON objects.
pub(super) struct JsonSource {
    body: RequestBody,
    /// The length that the client has announced for its only message.
    announced_bytes: Option<usize>,
    rpc: &'static Rpc,
    message_bytes_max: usize,
    splitter: Splitter,
    budget: Arc<ConnectionBudget>,
    /// A long object that a reader thread converts.
    conversion: Option<Conversion>,
}

impl JsonSource {
    /// Creates the source of messages of at most `message_bytes_max` bytes of protobuf each.
    pub(super) fn new(
        (body, announced_bytes): (RequestBody, Option<usize>),
        rpc: &'static Rpc,
        message_bytes_max: usize,
        budget: &Arc<ConnectionBudget>,
    ) -> JsonSource {
        JsonSource {
            body,
            announced_bytes: announced_bytes.filter(|_| !rpc.streams_requests()),
            rpc,
            message_bytes_max,
            splitter: Splitter::new(json_bytes_max(message_bytes_max), JSON_VALUES_MAX),
            budget: Arc::clone(budget),
            conversion: None,
        }
    }

    /// Polls for the next JSON object; `None` at the end of the body.
    fn poll_object(
        &mut self,
        charge: &mut RequestCharge,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Vec<u8>>, Status>> {
        let bytes_max = json_bytes_max(self.message_bytes_max);
        let expected = self.announced_bytes.unwrap_or(bytes_max);
        if expected > bytes_max {
            return Poll::Ready(Err(unsplittable(&SplitError::TooLarge, bytes_max)));
        }
        loop {
            let object = self.splitter.next_object();
            if let Some(object) = object.map_err(|error| unsplittable(&error, bytes_max))? {
                return Poll::Ready(Ok(Some(object)));
            }
            let buffered = self.splitter.buffered_bytes();
            let may_grow = buffered <= STREAM_WINDOW_BYTES as usize
                || charge.poll_turn(expected, context).is_ready();
            let Poll::Ready(part) = self.body.poll_part(may_grow, charge, context) else {
                charge.wait_for_client(context);
                return Poll::Pending;
            };
            match part.transpose()? {
                Some(part) if charge.add(part.len()) => self.splitter.push(&part),
                Some(_) => return Poll::Ready(Err(status::busy())),
                None if buffered == 0 => return Poll::Ready(Ok(None)),
                None => return Poll::Ready(Err(unparsable("unexpected EOF"))),
            }
        }
    }
}

impl RequestSource for JsonSource {
    fn poll_next(
        &mut self,
        charge: &mut RequestCharge,
        context: &mut Context<'_>,
    ) -> Poll<Result<Option<Bytes>, Status>> {
        loop {
            if let Some(conversion) = &mut self.conversion {
                let message = ready!(conversion.as_mut().poll(context));
                self.conversion = None;
                return Poll::Ready(message.map(Some));
            }
            let Some(object) = ready!(self.poll_object(charge, context))? else {
                return Poll::Ready(Ok(None));
            };
            let (rpc, bytes_max) = (self.rpc, self.message_bytes_max);
            if object.len() <= INLINE_CONVERSION_BYTES_MAX {
                return Poll::Ready(convert(rpc, &object, bytes_max).map(Some));
            }
            let convert = move |_: &dyn Fn() -> bool| convert(rpc, &object, bytes_max);
            self.conversion =
                Some(Box::pin(self.budget.shared.readers.run(Length::Medium, convert)));
        }
    }

    /// As in etcd, an empty body is an empty message, and bytes after the first object are ignored.
    fn poll_only(
        &mut self,
        charge: &mut RequestCharge,
        context: &mut Context<'_>,
    ) -> Poll<Result<Bytes, Status>> {
        let message = ready!(self.poll_next(charge, context));
        charge.set_withheld(0);
        Poll::Ready(message.map(Option::unwrap_or_default))
    }

    fn buffered_bytes(&self) -> usize {
        self.splitter.buffered_bytes()
    }
}

fn json_bytes_max(message_bytes_max: usize) -> usize {
    JSON_BYTES_PER_MESSAGE_BYTE * message_bytes_max
}

fn convert(rpc: &Rpc, object: &[u8], bytes_max: usize) -> Result<Bytes, Status> {
    let message = rpc.request_from_json(object).map_err(unparsable)?;
    if message.len() > bytes_max {
        return Err(too_large(message.len(), bytes_max));
    }
    Ok(message.into())
}

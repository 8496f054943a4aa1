//! The messages that a call answers with, one after the other.

use crate::call::message::Encoded;
use crate::call::message_batch::MessageBatch;
use crate::call::sink::{Closed, Converter, Response, ResponseSink};
use crate::call::status;
use crate::connections::budget::ConnectionBudget;
use crate::limits::{
    ANSWER_BYTES_MAX, ANSWER_PIECE_BYTES, BATCH_BYTES, CONNECTION_UNSENT_BYTES_MIN,
    INLINE_CONVERSION_BYTES_MAX, ROOM_INTERVAL, STREAM_STALL_TIMEOUT,
};
use crate::threads::readers::Length;
use bytes::Bytes;
use prost::Message;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::sync::oneshot::channel;
use tonic::Status;

/// Sends messages as fast as the client takes them. For a client that reads nothing, the member holds one
/// message, and as much as the client's windows let through; then the call waits.
///
/// Only the future that serves the call may use it, and no other task: the transport wakes only one.
pub struct Responses {
    response: SharedResponse,
    budget: Arc<ConnectionBudget>,
    converter: Option<Converter>,
    /// Whether the client may take as long as it likes, while others do not need the room.
    is_lasting: bool,
    /// Time in which the client must take each piece of a message. Tests shorten it.
    pub stall_timeout: Duration,
}

/// The response of a streaming call, shared by its future, which sends, and the task that runs the future,
/// which notices when the client is gone.
#[derive(Clone)]
pub(super) struct SharedResponse {
    /// Taken for one poll, by the one task that runs the call. None once the client was given up.
    response: Arc<Mutex<Option<Response>>>,
}

impl SharedResponse {
    fn lock(&self) -> MutexGuard<'_, Option<Response>> {
        self.response.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ready when nobody waits for the call any more.
    pub fn poll_cancelled(&self, context: &mut Context<'_>) -> Poll<()> {
        self.lock()
            .as_mut()
            .map_or(Poll::Ready(()), |response| response.sink().poll_cancelled(context))
    }

    /// Ends the call with its status.
    pub fn end(&self, result: Result<(), Status>) {
        if let Some(response) = self.lock().take() {
            response.end(result.as_ref().copied());
        }
    }

    fn abort(&self) {
        if let Some(response) = self.lock().take() {
            response.abort();
        }
    }

    /// Waits for an action on the response.
    async fn act(
        &self,
        mut act: impl FnMut(&mut dyn ResponseSink, &mut Context<'_>) -> Poll<Result<(), Closed>>,
    ) -> Result<(), Status> {
        let done = |context: &mut Context<'_>| match self.lock().as_mut() {
            Some(response) => act(response.sink(), context).map_err(|Closed| status::client_gone()),
            None => Poll::Ready(Err(status::client_gone())),
        };
        poll_fn(done).await
    }
}

impl Responses {
    /// Creates the sender of a call's messages.
    pub(super) fn new(mut response: Response, budget: Arc<ConnectionBudget>) -> Responses {
        let converter = response.sink().converter();
        let response = SharedResponse { response: Arc::new(Mutex::new(Some(response))) };
        Responses {
            response,
            budget,
            converter,
            is_lasting: false,
            stall_timeout: STREAM_STALL_TIMEOUT,
        }
    }

    /// Lets the client take as long as it likes for what it is sent, as long as there is room for answers to others.
    pub fn lasting(self) -> Responses {
        Responses { is_lasting: true, ..self }
    }

    /// Returns another handle to the response.
    pub(super) fn response(&self) -> SharedResponse {
        self.response.clone()
    }

    /// Waits until the client has taken enough of what it was answered before, on this call and on others.
    /// [`Responses::send`] does that, too; a call that makes its messages with some effort asks before.
    ///
    /// # Errors
    /// When the client is gone, or takes nothing for too long.
    pub async fn room(&mut self) -> Result<(), Status> {
        self.room_for(0).await
    }

    /// Waits as [`Responses::room`] does, for room for a message that will have more than so many bytes.
    ///
    /// # Errors
    /// When the client is gone, or takes nothing for too long.
    pub async fn room_for(&mut self, bytes: usize) -> Result<(), Status> {
        // Who can wait does so while the answers to all clients need all room, and the connection has its share.
        while self.is_lasting
            && self.budget.unsent() + bytes >= CONNECTION_UNSENT_BYTES_MIN
            && !self.budget.shared.has_room_for(bytes + BATCH_BYTES)
        {
            tokio::time::sleep(ROOM_INTERVAL).await;
        }
        let (ready, has_room) = channel();
        self.budget.when_room(move || {
            let _ = ready.send(());
        });
        has_room.await.map_err(|_| status::client_gone())?;
        self.act(|sink, context| sink.poll_room(context)).await
    }

    /// Waits for an action on the response. A client that takes nothing for too long is given up.
    async fn act(
        &self,
        act: impl FnMut(&mut dyn ResponseSink, &mut Context<'_>) -> Poll<Result<(), Closed>>,
    ) -> Result<(), Status> {
        let mut done = pin!(self.response.act(act));
        loop {
            match tokio::time::timeout(self.stall_timeout, done.as_mut()).await {
                Ok(result) => return result,
                Err(_) if !self.is_lasting => {
                    self.response.abort();
                    return Err(status::client_gone());
                }
                // Half of the room is for answers that are read.
                Err(_) if self.budget.shared.has_ample_room_for(0) => {}
                // It may come back for the rest.
                Err(_) => return Err(status::too_slow()),
            }
        }
    }

    /// Sends a message. Returns when the transport has taken all of it.
    ///
    /// # Errors
    /// When the client is gone, or takes nothing for too long; when the message is longer than an answer may be.
    pub async fn send(&mut self, message: &impl Message) -> Result<(), Status> {
        let len = message.encoded_len();
        if len > ANSWER_BYTES_MAX {
            return Err(status::answer_too_large(ANSWER_BYTES_MAX));
        }
        self.room().await?;
        let message = Encoded::new(message, len, self.budget.charge(len));
        let bytes = match self.converter {
            None => message.0,
            Some(converter) => self.convert(message, converter).await,
        };
        self.send_bytes(bytes).await
    }

    /// Sends the next bytes of a message that is encoded piece by piece, starting with its prefix.
    /// Waits only for flow control, because [`Call::answer_piecewise`](super::Call::answer_piecewise)
    /// has charged their memory.
    ///
    /// # Errors
    /// When the client is gone, or takes nothing for too long.
    pub async fn send_bytes(&mut self, mut bytes: Bytes) -> Result<(), Status> {
        while !bytes.is_empty() {
            let mut piece = bytes.split_to(bytes.len().min(ANSWER_PIECE_BYTES));
            self.act(|sink, context| sink.poll_send(&mut piece, context)).await?;
        }
        Ok(())
    }

    /// Returns an empty batch of messages for this call.
    pub fn batch(&self) -> MessageBatch {
        // A converter takes one message at a time.
        MessageBatch::new(self.converter.is_some())
    }

    /// Sends a batch. Does not wait for room before, as [`Responses::send`] does. Returns when the transport has taken all of it.
    ///
    /// # Errors
    /// When the client is gone, or takes nothing for too long.
    pub async fn send_batch(&mut self, batch: MessageBatch) -> Result<(), Status> {
        // The client need not read this stream: that is no sign of a dead connection.
        let park = |chunk: Bytes| (self.budget.park(chunk.len()), chunk);
        let chunks: Vec<_> = batch.into_chunks(&self.budget).into_iter().map(park).collect();
        for (_parked, mut chunk) in chunks {
            if let Some(converter) = self.converter {
                chunk = self.convert(Encoded(chunk), converter).await;
            }
            self.send_bytes(chunk).await?;
        }
        Ok(())
    }

    /// Returns the bytes that the transport sends for a message.
    async fn convert(&self, message: Encoded, converter: Converter) -> Bytes {
        if message.0.len() <= INLINE_CONVERSION_BYTES_MAX {
            return message.convert(converter, &self.budget);
        }
        let budget = Arc::clone(&self.budget);
        let convert = move |_: &dyn Fn() -> bool| message.convert(converter, &budget);
        let bytes = self.budget.shared.readers.run_anyway(Length::Medium, convert);
        bytes.await.expect("a reader thread answers, or the process ends")
    }
}

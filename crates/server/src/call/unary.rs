//! Calls with one message each way.

use crate::call::deadline::within;
use crate::call::message::{Encoded, decode};
use crate::call::method::run;
use crate::call::responses::Responses;
use crate::call::sink::{Converter, Response, Transport};
use crate::call::status;
use crate::connections::budget::{Charge, ConnectionBudget};
use crate::limits::{
    ANSWER_BYTES_MAX, INLINE_ANSWER_BYTES_MAX, INLINE_CONVERSION_BYTES_MAX,
    MEDIUM_ANSWER_BYTES_MAX, PIECEWISE_ANSWER_HELD_BYTES, SMALL_ANSWER_BYTES,
};
use crate::threads::readers::{Busy, Length};
use bytes::Bytes;
use prost::Message;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};
use tokio::sync::oneshot::{Receiver, channel};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;
use tonic::Status;

/// A call that has not been answered yet. If it is dropped, the client gets [`status::dropped`]. A
/// response to a client that is gone is discarded.
pub struct Call {
    pub(super) response: Response,
    pub(super) budget: Arc<ConnectionBudget>,
    /// The client's deadline, if it has one.
    pub deadline: Option<Instant>,
}

impl Call {
    /// Creates a call whose response goes to `transport` and is charged to `budget`.
    pub fn new(
        transport: Transport,
        budget: &Arc<ConnectionBudget>,
        deadline: Option<Instant>,
    ) -> Call {
        Call { response: Response::new(transport), budget: Arc::clone(budget), deadline }
    }

    /// Calls `next` once the client has taken enough earlier answers. A call whose client has given up by
    /// then is dropped.
    pub fn when_room(self, next: impl FnOnce(Call) + Send + 'static) {
        let budget = Arc::clone(&self.budget);
        if budget.has_room() && !budget.has_waiting() {
            return next(self);
        }
        budget.when_room(move || {
            let mut call = self;
            let is_late = call.deadline.is_some_and(|deadline| deadline <= Instant::now());
            if is_late {
                call.refuse(&status::deadline());
            } else if !call.is_cancelled() {
                next(call);
            }
        });
    }

    /// Returns whether the client has cancelled the call.
    fn is_cancelled(&mut self) -> bool {
        self.response.sink().poll_cancelled(&mut Context::from_waker(Waker::noop())).is_ready()
    }

    /// Answers with a message, or with an error.
    pub fn answer(self, result: Result<impl Message + 'static, Status>) {
        match result {
            Ok(message) => self.answer_of(message, |_, _| true),
            Err(status) => self.refuse(&status),
        }
    }

    /// Does as [`Call::answer`] for a read. A long answer is refused if all clients' answers leave no room
    /// for it: a read can be repeated.
    pub fn answer_read(self, result: Result<impl Message + 'static, Status>) {
        match result {
            Ok(message) => self.answer_of(message, |budget, len| {
                len < SMALL_ANSWER_BYTES || budget.shared.has_room_for(len)
            }),
            Err(status) => self.refuse(&status),
        }
    }

    fn answer_of(
        self,
        message: impl Message + 'static,
        is_allowed: impl FnOnce(&ConnectionBudget, usize) -> bool,
    ) {
        let len = message.encoded_len();
        if len > ANSWER_BYTES_MAX {
            return self.refuse(&status::answer_too_large(ANSWER_BYTES_MAX));
        }
        if !is_allowed(&self.budget, len) {
            return self.refuse(&status::busy());
        }
        if len > INLINE_ANSWER_BYTES_MAX {
            let charge = self.budget.charge(len);
            let encode = move |_: &dyn Fn() -> bool| Ok(Encoded::new(&message, len, charge));
            let length = if len > MEDIUM_ANSWER_BYTES_MAX { Length::Long } else { Length::Medium };
            let answer = self.budget.shared.readers.run_anyway(length, encode);
            return self.send_later(answer, Call::send);
        }
        let charge = self.budget.charge(len);
        self.send(Encoded::new(&message, len, charge));
    }

    /// Answers with a message that a reader thread makes, unless the client gives up before. `bytes`
    /// is what the request holds while it waits for a thread; the answer is expected to have `expected`
    /// bytes, which are charged from now on.
    pub fn answer_from_reader(
        self,
        bytes: usize,
        expected: usize,
        length: Length,
        work: impl FnOnce(Charge, &dyn Fn() -> bool) -> Result<Encoded, Status> + Send + 'static,
    ) {
        let charge = self.budget.charge(expected);
        match self
            .budget
            .shared
            .readers
            .run(bytes, length, move |is_wanted| work(charge, is_wanted))
        {
            Ok(answer) => self.send_later(answer, Call::send),
            Err(Busy) => self.refuse(&status::busy()),
        }
    }

    /// Returns whether an answer of about so many bytes should be sent piece by piece. That costs a
    /// second pass over it, and is impossible if the transport converts whole messages.
    pub fn prefers_pieces(&mut self, bytes: usize) -> bool {
        bytes > PIECEWISE_ANSWER_HELD_BYTES
            && (bytes > MEDIUM_ANSWER_BYTES_MAX || !self.budget.shared.has_ample_room_for(bytes))
            && self.response.sink().converter().is_none()
    }

    /// Answers with one message that `send` encodes piece by piece, as fast as the client takes it.
    pub fn answer_piecewise<F>(self, send: impl FnOnce(Responses) -> F)
    where
        F: Future<Output = Result<(), Status>> + Send + 'static,
    {
        let charge = self.budget.charge(PIECEWISE_ANSWER_HELD_BYTES);
        let responses = Responses::new(self.response, self.budget);
        let response = responses.response();
        let sent = run(within(self.deadline, send(responses)), response);
        tokio::spawn(async move {
            sent.await;
            drop(charge);
        });
    }

    /// Passes a reader thread's result to `send`. If the client cancels first, the thread's work is
    /// cancelled too.
    fn send_later<T: Send + 'static>(
        mut self,
        answer: Receiver<Result<T, Status>>,
        send: fn(Call, T),
    ) {
        tokio::spawn(async move {
            let answer =
                async { answer.await.expect("a reader thread answers, or the process ends") };
            match self.unless_cancelled(answer).await {
                Some(Ok(message)) => send(self, message),
                Some(Err(status)) => self.refuse(&status),
                None => {}
            }
        });
    }

    /// Waits for a result within the deadline. Returns nothing if the client gives up before.
    async fn unless_cancelled<T>(
        &mut self,
        result: impl Future<Output = Result<T, Status>>,
    ) -> Option<Result<T, Status>> {
        let mut result = pin!(within(self.deadline, result));
        poll_fn(|context| match self.response.sink().poll_cancelled(context) {
            Poll::Ready(()) => Poll::Ready(None),
            Poll::Pending => result.as_mut().poll(context).map(Some),
        })
        .await
    }

    /// Waits until the client has taken enough earlier answers, and until `count` permits are free. `bytes`
    /// is what the request holds meanwhile. Returns nothing if the client gives up before.
    pub async fn acquire(
        &mut self,
        bytes: usize,
        permits: &Arc<Semaphore>,
        count: u32,
    ) -> Option<Result<OwnedSemaphorePermit, Status>> {
        let (budget, permits) = (Arc::clone(&self.budget), Arc::clone(permits));
        let Some(_held) = budget.charge_arriving(bytes) else {
            return Some(Err(status::busy()));
        };
        self.unless_cancelled(async {
            loop {
                let (ready, has_room) = channel();
                budget.when_room(move || {
                    let _ = ready.send(());
                });
                has_room.await.map_err(|_| status::client_gone())?;
                let permit = Arc::clone(&permits).acquire_many_owned(count).await;
                // Other calls of this connection may have been answered meanwhile. A call that waits for
                // room must not hold permits.
                if budget.has_room() {
                    return Ok(permit.expect("nobody closes a budget"));
                }
            }
        })
        .await
    }

    /// Sends a message and success. Converts the message first, if the transport requires that.
    fn send(mut self, message: Encoded) {
        match self.response.sink().converter() {
            None => self.finish(message.0),
            Some(converter) => self.send_converted(message, converter),
        }
    }

    fn send_converted(self, message: Encoded, converter: Converter) {
        let len = message.0.len();
        if len <= INLINE_CONVERSION_BYTES_MAX {
            let bytes = message.convert(converter, &self.budget);
            return self.finish(bytes);
        }
        let budget = Arc::clone(&self.budget);
        let length = if len <= MEDIUM_ANSWER_BYTES_MAX { Length::Medium } else { Length::Long };
        let convert = move |_: &dyn Fn() -> bool| Ok(message.convert(converter, &budget));
        let bytes = self.budget.shared.readers.run_anyway(length, convert);
        self.send_later(bytes, Call::finish);
    }

    fn finish(mut self, bytes: Bytes) {
        self.response.sink().send(bytes);
        self.response.end(Ok(()));
    }

    /// Answers with an error.
    pub fn refuse(self, status: &Status) {
        self.response.end(Err(status));
    }

    /// Answers with the result of an async method, in a task of its own, unless the client gives up before.
    /// For calls that need not be cheap.
    pub fn answer_in_task<Q, A, F>(mut self, message: Bytes, method: impl FnOnce(Q) -> F)
    where
        Q: Message + Default,
        A: Message + 'static,
        F: Future<Output = Result<A, Status>> + Send + 'static,
    {
        let answer = match decode(message) {
            Ok(request) => method(request),
            Err(status) => return self.refuse(&status),
        };
        tokio::spawn(async move {
            if let Some(answer) = self.unless_cancelled(answer).await {
                self.answer(answer);
            }
        });
    }
}

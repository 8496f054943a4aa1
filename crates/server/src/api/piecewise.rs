//! Long responses, which are encoded only as fast as the client takes them.
//!
//! gRPC needs a message's length before its content. So a reader thread goes over the keys once to
//! measure them, and the network thread a second time to send them. Both read the same view.

use super::access::authorize;
use super::parts::{self, Part};
use super::range_pages::RangePages;
use super::reads::Read;
use crate::base::limits::{ANSWER_PIECE_BYTES, RANGE_PAGE_KEYS};
use crate::base::readers::Length;
use crate::node::shared::Shared;
use crate::rpc::call::{Call, Responses, status};
use proto::etcdserverpb as pb;
use replica::Actor;
use std::sync::Arc;
use store::{LazyKeys, LazyOutcome, Op, Revision, Txn};
use tokio::sync::SemaphorePermit;
use tonic::Status;
use watchers::{Piece, Pieces};

impl Shared {
    /// Answers a read of the published state.
    pub(super) fn read_piecewise(
        self: &Arc<Self>,
        call: Call,
        actor: Actor,
        read: Read,
        length: Length,
    ) {
        let is_held = match &read {
            Read::Range(range) => RangePages::is_held_whole(range),
            Read::Txn(txn) => txn_holds_keys(txn),
        };
        // The view is taken only when a thread is free, so that a queued read retains no memory.
        let outcome = move |service: &Shared| {
            let published = service.published.load_full();
            authorize(&published, &actor, read.action())?;
            let view = &published.view;
            let outcome = match read {
                Read::Range(range) => {
                    let keys = LazyKeys::Unread(Box::new((view.clone(), range)));
                    LazyOutcome::Range(view.revision(), keys)
                }
                Read::Txn(txn) => view.lazy_txn(&txn).map_err(|it| status::refused(&it))?,
            };
            Ok((service.header_of(&published), outcome))
        };
        call.answer_piecewise(|it| Arc::clone(self).send_outcome(outcome, (length, is_held), it));
    }

    /// Answers a write that was applied in slices.
    pub(super) fn write_piecewise(
        self: &Arc<Self>,
        call: Call,
        outcome: LazyOutcome,
        revision: Revision,
    ) {
        let is_held = has_unread(&outcome, &RangePages::is_held_whole);
        let length = if has_unread(&outcome, &|_| true) { Length::Long } else { Length::Medium };
        let outcome = move |service: &Shared| Ok((service.header(revision), outcome));
        call.answer_piecewise(|it| Arc::clone(self).send_outcome(outcome, (length, is_held), it));
    }

    /// Sends an outcome as one message. `is_held` tells whether it needs a large range in memory.
    async fn send_outcome(
        self: Arc<Self>,
        outcome: impl FnOnce(&Shared) -> Result<(pb::ResponseHeader, LazyOutcome), Status>
        + Send
        + 'static,
        (length, is_held): (Length, bool),
        mut responses: Responses,
    ) -> Result<(), Status> {
        let _permit = self.permit_if(is_held).await;
        let service = Arc::clone(&self);
        let measure = move |is_wanted: &dyn Fn() -> bool| {
            let swept = service.published.load().view.swept_bytes();
            let (header, outcome) = outcome(&service)?;
            Ok::<_, Status>((swept, parts::measure(header, outcome, is_wanted)?))
        };
        let (swept, (len, parts)) = self.resources.readers.run(length, measure).await?;
        self.while_affordable(swept, send(parts, len, &mut responses)).await
    }

    /// Waits until the member has memory for a range that is held as a whole, if there is one.
    pub(super) async fn permit_if(&self, is_held: bool) -> Option<SemaphorePermit<'_>> {
        if is_held { self.resources.unpaged_streams.acquire().await.ok() } else { None }
    }

    /// Runs a call that holds a view with so many [swept bytes](store::View::swept_bytes), until
    /// compactions have made that view too expensive. A slow client would otherwise keep any amount
    /// of old data in memory.
    pub(super) async fn while_affordable(
        &self,
        swept: u64,
        call: impl Future<Output = Result<(), Status>>,
    ) -> Result<(), Status> {
        let is_too_expensive =
            || !self.config.memory.affords_view(swept, &self.published.load().view);
        let exceeded = async {
            loop {
                let changed = self.memory_changed.notified();
                if is_too_expensive() {
                    return;
                }
                changed.await;
            }
        };
        tokio::select! {
            biased;
            done = call => done,
            () = exceeded => Err(status::too_slow()),
        }
    }
}

fn txn_holds_keys(txn: &Txn) -> bool {
    txn.success.iter().chain(&txn.failure).any(|op| match op {
        Op::Range(range) => RangePages::is_held_whole(range),
        Op::Txn(txn) => txn_holds_keys(txn),
        Op::Put(_) | Op::DeleteRange(_) | Op::Empty => false,
    })
}

fn has_unread(outcome: &LazyOutcome, is_meant: &dyn Fn(&store::Range) -> bool) -> bool {
    match outcome {
        LazyOutcome::Txn(_, outcomes) => outcomes.iter().any(|it| has_unread(it, is_meant)),
        LazyOutcome::Range(_, keys)
        | LazyOutcome::Put(_, keys)
        | LazyOutcome::DeleteRange(_, _, keys) => {
            matches!(keys, LazyKeys::Unread(unread) if is_meant(&unread.1))
        }
    }
}

async fn send(parts: Vec<Part>, len: usize, responses: &mut Responses) -> Result<(), Status> {
    responses.start_message(len).await?;
    let mut pieces = Pieces::default();
    for mut part in parts {
        while part.encode_next(&mut pieces, RANGE_PAGE_KEYS, ANSWER_PIECE_BYTES) {
            send_complete(&mut pieces, responses).await?;
        }
    }
    pieces.flush();
    send_complete(&mut pieces, responses).await
}

async fn send_complete(pieces: &mut Pieces, responses: &mut Responses) -> Result<(), Status> {
    while let Some(piece) = pieces.pop() {
        send_piece(piece, responses).await?;
        tokio::task::yield_now().await;
    }
    Ok(())
}

/// Sends a piece of a long message.
pub(super) async fn send_piece(piece: Piece, responses: &mut Responses) -> Result<(), Status> {
    match piece {
        Piece::Encoded(bytes) => responses.send_encoded(bytes).await,
        Piece::Shared(bytes) => responses.send_shared(bytes).await,
    }
}

//! The queue of messages to one peer: in which order they leave, which are dropped, and which stream
//! takes them.
//!
//! Messages wait in two lanes. In the **urgent** lane is what is short and must not be late:
//! heartbeats and their answers, votes, commits, reads, acknowledgements. In the **bulk** lane are
//! appends, forwards and chunks of checkpoints, which may be long. Urgent messages always leave first, and a long
//! message leaves in pieces, so that on a slow link an urgent one waits for one piece at most.
//! Within a lane messages stay in order.
//!
//! # Why consensus may be reordered like this
//!
//! Raft tolerates any order, but some orders cost much: an append that overtakes the one before it
//! is rejected, and the leader starts again from what is certain. So all appends, also those
//! without entries, keep their order in the bulk lane. What overtakes them is safe to: a heartbeat
//! and a commit speak only of what the peer is known to hold already, acknowledgements go the other
//! way, and a vote is of another term.
//!
//! Because heartbeats overtake appends, their answers come back while an append is still under way,
//! and to the leader each looks like a hint that the append was lost: it sends it again. Such copies
//! are dropped here, or they would fill a slow link.

use crate::peer::message::{PIECE_BYTES_MAX, PeerMessage};
use bytes::Bytes;
use raft::{Body, Index, Message, Term};
use std::collections::VecDeque;

/// Urgent messages that wait for one peer hold at most so many bytes: some seconds of the busiest
/// traffic. A peer that does not read for longer gets newer ones later.
const URGENT_BYTES_MAX: usize = 1 << 20;

/// Appends and forwards that wait for one peer hold at most so many bytes. More than a leader has
/// in flight to one peer, so that its appends are not dropped.
const BULK_BYTES_MAX: usize = 64 << 20;

/// How much may wait for one peer.
#[derive(Clone, Copy, Debug)]
pub struct QueueLimits {
    /// Bytes of urgent messages.
    pub urgent_bytes_max: usize,
    /// Bytes of appends and forwards.
    pub bulk_bytes_max: usize,
}

impl Default for QueueLimits {
    fn default() -> QueueLimits {
        QueueLimits { urgent_bytes_max: URGENT_BYTES_MAX, bulk_bytes_max: BULK_BYTES_MAX }
    }
}

/// The messages that wait for one peer. Without a stream nothing waits.
#[derive(Debug, Default)]
pub struct PeerQueue {
    stream: Option<Stream>,
    /// The highest number of a stream that was in use: older streams are not taken into use.
    newest: u64,
    urgent: Lane,
    bulk: Lane,
    /// A long message of which some pieces have left.
    begun: Option<Begun>,
    /// The term of the appends that were queued last; the bulk lane holds none of another.
    append_term: Option<Term>,
    /// How many streams were taken into use that the node has not heard of.
    unheard: usize,
    limits: QueueLimits,
}

/// The stream in use.
#[derive(Clone, Copy, Debug)]
struct Stream {
    number: u64,
    /// The peer was told that it is in use.
    announced: bool,
}

#[derive(Debug, Default)]
struct Lane {
    messages: VecDeque<PeerMessage>,
    bytes: usize,
}

#[derive(Debug)]
struct Begun {
    rest: Bytes,
    append: Option<AppendRange>,
}

/// The next frame of a stream.
#[derive(Debug, PartialEq, Eq)]
pub enum NextFrame {
    /// These messages, whole. Empty once, to tell the peer that the stream is in use.
    Batch(Vec<PeerMessage>),
    /// A piece of the long message that is being sent.
    Part {
        /// Not empty.
        bytes: Bytes,
        /// How many bytes of the message follow; with 0 it ends.
        rest: usize,
    },
    /// Nothing now.
    Wait,
    /// Nothing any more: a newer stream is in use, or this one was closed.
    Ended,
}

impl PeerQueue {
    /// Queues a message. Without a stream, before the node has heard of it, or if too much waits
    /// already, it is dropped. If it asked
    /// the peer to propose something, the peer's refusal is returned in its place: this copy was not
    /// proposed.
    pub fn push(&mut self, message: PeerMessage) -> Option<PeerMessage> {
        if self.stream.is_none() || self.unheard > 0 {
            return message.refusal();
        }
        self.drop_outdated_appends(&message);
        if message.is_urgent() {
            if !self.urgent.has_room(&message, 0, self.limits.urgent_bytes_max) {
                return message.refusal();
            }
            self.urgent.push(message);
            return None;
        }
        if self.absorb_repeated_append(&message) {
            return None;
        }
        let begun = self.begun.as_ref().map_or(0, |begun| begun.rest.len());
        if !self.bulk.has_room(&message, begun, self.limits.bulk_bytes_max) {
            return message.refusal();
        }
        self.append_term = AppendRange::of(&message).map(|range| range.term).or(self.append_term);
        self.bulk.push(message);
        None
    }

    /// Lets so much wait from now on; more that waits already stays.
    pub fn set_limits(&mut self, limits: QueueLimits) {
        self.limits = limits;
    }

    /// The number of the stream in use.
    pub fn stream(&self) -> Option<u64> {
        self.stream.map(|stream| stream.number)
    }

    /// Takes a stream into use, in place of an older one; false if a newer one was in use already.
    ///
    /// What was queued for the older one is dropped without a word, and what it sent last may be
    /// lost: the node must be told that there is a new connection. Until it has heard so
    /// ([`PeerQueue::heard`]), it speaks to whom the older stream led to, which may have been another
    /// incarnation of the peer: all that is dropped, too.
    pub fn open(&mut self, number: u64) -> bool {
        if number <= self.newest {
            return false;
        }
        self.clear();
        self.newest = number;
        self.stream = Some(Stream { number, announced: false });
        self.unheard += 1;
        true
    }

    /// The node has heard of one more of the streams that were opened, in their order.
    pub fn heard(&mut self) {
        self.unheard = self.unheard.saturating_sub(1);
    }

    /// Closes a stream; false if it is not the one in use. What is queued is dropped.
    pub fn close(&mut self, number: u64) -> bool {
        if self.stream() != Some(number) {
            return false;
        }
        self.clear();
        self.stream = None;
        true
    }

    /// Whether [`PeerQueue::next_frame`] has something else to say to this stream than to wait.
    pub fn is_ready(&self, number: u64) -> bool {
        match self.stream {
            Some(stream) if stream.number == number => {
                !stream.announced
                    || self.begun.is_some()
                    || !self.urgent.messages.is_empty()
                    || !self.bulk.messages.is_empty()
            }
            _ => number <= self.newest,
        }
    }

    /// Takes what the stream of this number sends next. A message longer than a piece is encoded as a
    /// whole when its first piece leaves.
    pub fn next_frame(
        &mut self,
        number: u64,
        encode: impl FnOnce(PeerMessage) -> Bytes,
    ) -> NextFrame {
        let Some(stream) = self.stream.as_mut().filter(|stream| stream.number == number) else {
            return if number <= self.newest { NextFrame::Ended } else { NextFrame::Wait };
        };
        if !std::mem::replace(&mut stream.announced, true) {
            return NextFrame::Batch(Vec::new());
        }
        let batch = self.take_batch();
        if !batch.is_empty() {
            return NextFrame::Batch(batch);
        }
        if self.begun.is_none()
            && let Some(message) = self.bulk.pop()
        {
            let append = AppendRange::of(&message);
            self.begun = Some(Begun { rest: encode(message), append });
        }
        self.take_piece()
    }

    /// Urgent messages, and behind them whole ones of the bulk lane as far as they fit.
    fn take_batch(&mut self) -> Vec<PeerMessage> {
        let mut batch = Vec::new();
        let mut bytes = 0;
        let mut take_from = |lane: &mut Lane| {
            while let Some(message) = lane.messages.front()
                && bytes + message.bytes() <= PIECE_BYTES_MAX
            {
                bytes += message.bytes();
                batch.extend(lane.pop());
            }
            lane.messages.is_empty()
        };
        if take_from(&mut self.urgent) && self.begun.is_none() {
            take_from(&mut self.bulk);
        }
        batch
    }

    fn take_piece(&mut self) -> NextFrame {
        let Some(begun) = &mut self.begun else { return NextFrame::Wait };
        let bytes = begun.rest.split_to(begun.rest.len().min(PIECE_BYTES_MAX));
        let rest = begun.rest.len();
        if rest == 0 {
            self.begun = None;
        }
        NextFrame::Part { bytes, rest }
    }

    /// Drops an append that says nothing which the newest one in the lane does not say, but for the
    /// commit index, which that one takes over. If it has begun to leave, the next heartbeat tells.
    fn absorb_repeated_append(&mut self, message: &PeerMessage) -> bool {
        let Some(repeated) = AppendRange::of(message) else { return false };
        for queued in self.bulk.messages.iter_mut().rev() {
            if let Some(range) = AppendRange::of(queued) {
                let absorbs = range.covers(repeated);
                if absorbs && let PeerMessage::Raft(Message { body, .. }) = queued {
                    raise_commit(body, repeated.commit);
                }
                return absorbs;
            }
        }
        let begun = self.begun.as_ref().and_then(|begun| begun.append);
        begun.is_some_and(|range| range.covers(repeated))
    }

    /// Drops appends of earlier terms than this message's: who sends it leads in those no more.
    fn drop_outdated_appends(&mut self, message: &PeerMessage) {
        let PeerMessage::Raft(Message { term, body, .. }) = message else { return };
        // These speak of a term that nobody may ever enter.
        let is_hypothetical = matches!(body, Body::PreVote { .. } | Body::PreVoteReply { .. });
        if !is_hypothetical && self.append_term.is_some_and(|queued| queued < *term) {
            self.bulk.messages.retain(|queued| AppendRange::of(queued).is_none());
            self.bulk.bytes = self.bulk.messages.iter().map(PeerMessage::bytes).sum();
            self.append_term = None;
        }
    }

    fn clear(&mut self) {
        self.urgent = Lane::default();
        self.bulk = Lane::default();
        self.begun = None;
        self.append_term = None;
    }
}

impl Lane {
    /// Whether a message may be added to this lane and the bytes beside it. One always may, or a
    /// large one could never be.
    fn has_room(&self, message: &PeerMessage, beside: usize, bytes_max: usize) -> bool {
        let bytes = self.bytes + beside;
        bytes == 0 || bytes + message.bytes() <= bytes_max
    }

    fn push(&mut self, message: PeerMessage) {
        self.bytes += message.bytes();
        self.messages.push_back(message);
    }

    fn pop(&mut self) -> Option<PeerMessage> {
        let message = self.messages.pop_front()?;
        self.bytes -= message.bytes();
        Some(message)
    }
}

/// The entries that an append carries: those after `prev`, up to `last`, of the log of `term`'s leader.
#[derive(Clone, Copy, Debug)]
struct AppendRange {
    term: Term,
    prev: Index,
    last: Index,
    commit: Index,
}

impl AppendRange {
    fn of(message: &PeerMessage) -> Option<AppendRange> {
        let PeerMessage::Raft(Message { term, body, .. }) = message else { return None };
        let Body::Append { prev, entries, commit, .. } = body else { return None };
        let last = Index(prev.index.0.saturating_add(entries.len() as u64));
        Some(AppendRange { term: *term, prev: prev.index, last, commit: *commit })
    }

    /// Whether whoever answers this append answers the other one, too.
    fn covers(self, other: AppendRange) -> bool {
        self.term == other.term && self.prev <= other.prev && other.last <= self.last
    }
}

fn raise_commit(body: &mut Body, to: Index) {
    if let Body::Append { commit, .. } = body {
        *commit = (*commit).max(to);
    }
}

#[cfg(test)]
mod tests;

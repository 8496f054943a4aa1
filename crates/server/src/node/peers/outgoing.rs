//! Queues of messages to the peers. The node fills them, and the streams beside it on its thread empty them.
//! [`PeerQueue`] decides what leaves when, and what is dropped.

use crate::base::limits::STREAM_SETTLING_TIME;
use arc_swap::ArcSwap;
use bytes::Bytes;
use prost::Message;
use raft::NodeId;
use replica::{NextFrame, PeerMessage, PeerQueue};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Instant;
use tokio::sync::Notify;

/// The queues to all peers.
pub struct Outgoing {
    own: NodeId,
    /// Changed by the node's thread alone.
    peers: ArcSwap<BTreeMap<NodeId, Arc<Peer>>>,
}

/// The end that opened a stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// This member.
    Dialled,
    /// The peer.
    Accepted,
}

#[derive(Default)]
struct Peer {
    /// Taken for a few moves of memory, by the node's thread, and by the main thread when it counts;
    /// nobody waits while holding it.
    state: Mutex<State>,
    /// Signalled when the stream in use is closed.
    closed: Notify,
}

#[derive(Default)]
struct State {
    queue: PeerQueue,
    /// The number of the last stream; a later one has a higher number.
    last_number: u64,
    /// When the last stream was taken into use, and which end opened it.
    opened: Option<(Origin, Instant)>,
    /// Wakers of streams, by their numbers: of the one in use, for when there is something to send; of
    /// replaced ones, so that they end.
    wakers: BTreeMap<u64, Waker>,
}

impl Outgoing {
    /// Creates the queues of `own`, to nobody yet.
    pub fn new(own: NodeId) -> Outgoing {
        Outgoing { own, peers: ArcSwap::default() }
    }

    /// Makes a queue to a peer, unless there is one.
    pub(super) fn add(&self, peer: NodeId) {
        let mut peers = BTreeMap::clone(&self.peers.load());
        peers.entry(peer).or_default();
        self.peers.store(Arc::new(peers));
    }

    /// Ends the stream to a peer that will never be connected again, and drops its queue.
    pub(super) fn remove(&self, peer: NodeId) {
        if let Some(number) = self.stream_of(peer) {
            self.close(peer, number);
        }
        let mut peers = BTreeMap::clone(&self.peers.load());
        peers.remove(&peer);
        self.peers.store(Arc::new(peers));
    }

    /// Returns the peers that have a queue.
    pub(super) fn peers(&self) -> Vec<NodeId> {
        self.peers.load().keys().copied().collect()
    }

    /// Returns the queue to a peer; one without a stream if there is none.
    fn peer(&self, id: NodeId) -> Arc<Peer> {
        self.peers.load().get(&id).cloned().unwrap_or_default()
    }

    /// Queues a message for a peer. It leaves after the next [`Outgoing::flush`] at the latest.
    ///
    /// Without a stream, or with a full queue, the message is dropped. If it asked the peer to
    /// propose something, the peer's refusal is returned in its place: it was not proposed.
    pub fn queue(&self, to: NodeId, message: PeerMessage) -> Option<PeerMessage> {
        let peers = self.peers.load();
        let Some(peer) = peers.get(&to) else { return message.refusal() };
        peer.lock().queue.push(message)
    }

    /// Notes that the node has heard of one more stream to a peer.
    pub fn note_connected(&self, peer: NodeId) {
        self.peer(peer).lock().queue.heard();
    }

    /// Wakes the streams that have something to send.
    pub fn flush(&self) {
        for peer in self.peers.load().values() {
            let waker = {
                let State { queue, wakers, .. } = &mut *peer.lock();
                let number = queue.stream().filter(|number| queue.is_ready(*number));
                number.and_then(|number| wakers.remove(&number))
            };
            if let Some(waker) = waker {
                waker.wake();
            }
        }
    }

    /// Returns the peers without a stream.
    pub fn unconnected(&self) -> Vec<NodeId> {
        self.peers().into_iter().filter(|peer| self.stream_of(*peer).is_none()).collect()
    }

    /// Counts the peers with a stream.
    pub fn connected(&self) -> usize {
        self.peers.load().values().filter(|peer| peer.lock().queue.stream().is_some()).count()
    }

    /// Returns the number of the stream in use to a peer.
    pub(super) fn stream_of(&self, peer: NodeId) -> Option<u64> {
        self.peer(peer).lock().queue.stream()
    }

    /// Waits until the peer has no stream. Only one task may wait for each peer.
    pub(super) async fn disconnected(&self, peer: NodeId) {
        let peer = self.peer(peer);
        while peer.lock().queue.stream().is_some() {
            peer.closed.notified().await;
        }
    }

    /// Takes a stream into use and returns its number, or `None` if another one is preferred.
    ///
    /// Both ends dial while they have no stream, and a stream in use stays: the end that dialled accepts a
    /// stream that came meanwhile. Only when both took their own stream into use before they saw the other
    /// must one give way. Both know which: that of the member with the smaller id.
    pub(super) fn open(&self, peer: NodeId, origin: Origin, now: Instant) -> Option<u64> {
        let queue = self.peers.load().get(&peer).cloned()?;
        let (number, wakers) = {
            let state = &mut *queue.lock();
            if state.queue.stream().is_some() {
                let is_new = |since| now.duration_since(since) < STREAM_SETTLING_TIME;
                let keeps_own = matches!(state.opened, Some((Origin::Dialled, since))
                    if self.own > peer && is_new(since));
                if origin == Origin::Dialled || keeps_own {
                    return None;
                }
            }
            state.last_number += 1;
            state.opened = Some((origin, now));
            let is_open = state.queue.open(state.last_number);
            assert!(is_open, "numbers of streams count up");
            (state.last_number, std::mem::take(&mut state.wakers))
        };
        wakers.into_values().for_each(Waker::wake);
        Some(number)
    }

    /// Closes a stream. Returns false if it is not the one in use.
    pub(super) fn close(&self, peer: NodeId, number: u64) -> bool {
        let peer = self.peer(peer);
        let (is_closed, wakers) = {
            let State { queue, wakers, .. } = &mut *peer.lock();
            (queue.close(number), std::mem::take(wakers))
        };
        wakers.into_values().for_each(Waker::wake);
        if is_closed {
            peer.closed.notify_one();
        }
        is_closed
    }
}

impl Peer {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Takes the messages that one stream sends after its handshake.
pub(super) struct StreamSender {
    to: Arc<Peer>,
    number: u64,
}

impl StreamSender {
    /// Creates the sender for stream `number` to a peer.
    pub(super) fn new(outgoing: &Outgoing, to: NodeId, number: u64) -> StreamSender {
        StreamSender { to: outgoing.peer(to), number }
    }

    /// Ready when there is something to send, or never will be.
    pub(super) fn poll_ready(&self, context: &mut Context<'_>) -> Poll<()> {
        let State { queue, wakers, .. } = &mut *self.to.lock();
        if queue.is_ready(self.number) {
            return Poll::Ready(());
        }
        wakers.insert(self.number, context.waker().clone());
        Poll::Pending
    }

    /// Takes the next frame.
    pub(super) fn next_frame(&self) -> NextFrame {
        let encode = |message: PeerMessage| Bytes::from(message.encode().encode_to_vec());
        self.to.lock().queue.next_frame(self.number, encode)
    }
}

impl Drop for StreamSender {
    fn drop(&mut self) {
        self.to.lock().wakers.remove(&self.number);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SMALLER: NodeId = NodeId(1);
    const LARGER: NodeId = NodeId(2);

    fn both() -> (Outgoing, Outgoing, Instant) {
        let (smaller, larger) = (Outgoing::new(SMALLER), Outgoing::new(LARGER));
        smaller.add(LARGER);
        larger.add(SMALLER);
        (smaller, larger, Instant::now())
    }

    #[test]
    fn two_streams_at_once_become_the_one_of_the_larger_id() {
        let (smaller, larger, now) = both();
        // Each end takes its own stream into use before it hears of the other's.
        let is_cancelled = smaller.open(LARGER, Origin::Dialled, now).unwrap();
        let kept = larger.open(SMALLER, Origin::Dialled, now).unwrap();
        assert_eq!(larger.open(SMALLER, Origin::Accepted, now), None);
        assert_eq!(larger.stream_of(SMALLER), Some(kept));
        assert!(smaller.open(LARGER, Origin::Accepted, now).unwrap() > is_cancelled);
        assert!(!smaller.close(LARGER, is_cancelled), "its end is no loss");
        assert!(smaller.stream_of(LARGER).is_some());
    }

    #[test]
    fn what_is_in_use_stays_when_the_own_dialling_comes_late() {
        let (smaller, larger, now) = both();
        let first = larger.open(SMALLER, Origin::Accepted, now);
        assert_eq!(larger.open(SMALLER, Origin::Dialled, now), None);
        assert_eq!(larger.stream_of(SMALLER), first);
        let first = smaller.open(LARGER, Origin::Accepted, now);
        assert_eq!(smaller.open(LARGER, Origin::Dialled, now), None);
        assert_eq!(smaller.stream_of(LARGER), first);
    }

    #[test]
    fn a_peer_that_dials_anew_has_lost_the_old_stream() {
        let (_, larger, now) = both();
        let dead = larger.open(SMALLER, Origin::Dialled, now).unwrap();
        let new = larger.open(SMALLER, Origin::Accepted, now + STREAM_SETTLING_TIME).unwrap();
        assert!(!larger.close(SMALLER, dead));
        assert!(larger.open(SMALLER, Origin::Accepted, now + STREAM_SETTLING_TIME).unwrap() > new);
    }
}

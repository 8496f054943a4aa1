//! Messages that have arrived from one peer and that the node has not taken: bounded in bytes.

use crate::base::limits::{PEER_BULK_BYTES_MAX, PEER_URGENT_BYTES_MAX};
use crate::node::threads::inbox::{NodeInbox, NodeMessage};
use raft::NodeId;
use replica::{Input, NodeEvent, PeerMessage};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};

/// Gives the messages of one peer to the node.
pub(super) struct InboundMessages {
    from: NodeId,
    inbox: NodeInbox,
    urgent: Arc<Semaphore>,
    bulk: Arc<Semaphore>,
    /// Appends or forwards that wait for room; urgent messages pass them.
    held: Option<Vec<PeerMessage>>,
    /// When the node last heard of the peer.
    heard: Instant,
    contact_interval: Duration,
}

/// The node has ended, and so will the member.
#[derive(Debug)]
pub(super) struct NodeGone;

impl InboundMessages {
    /// Creates the way of messages from `from` to the node. While a long message arrives, the node hears of
    /// it once in each `contact_interval`.
    pub(super) fn new(
        from: NodeId,
        inbox: NodeInbox,
        contact_interval: Duration,
    ) -> InboundMessages {
        InboundMessages {
            from,
            inbox,
            urgent: Arc::new(Semaphore::new(PEER_URGENT_BYTES_MAX)),
            bulk: Arc::new(Semaphore::new(PEER_BULK_BYTES_MAX)),
            held: None,
            heard: Instant::now(),
            contact_interval,
        }
    }

    /// Gives messages to the node; waits while it has too many that it has not taken.
    ///
    /// # Errors
    /// [`NodeGone`].
    pub(super) async fn push(&mut self, messages: Vec<PeerMessage>) -> Result<(), NodeGone> {
        let (urgent, bulk): (Vec<_>, Vec<_>) =
            messages.into_iter().partition(PeerMessage::is_urgent);
        if !urgent.is_empty() {
            let permits = permits(&urgent, PEER_URGENT_BYTES_MAX);
            let permit = Arc::clone(&self.urgent).acquire_many_owned(permits).await;
            self.send(urgent, permit)?;
        }
        if !bulk.is_empty() {
            self.send_held().await?;
            self.held = Some(bulk);
        }
        Ok(())
    }

    /// Returns whether messages wait for room.
    pub(super) fn has_held(&self) -> bool {
        self.held.is_some()
    }

    /// Gives the messages that wait to the node, once there is room. Loses nothing when it is dropped.
    ///
    /// # Errors
    /// [`NodeGone`].
    pub(super) async fn send_held(&mut self) -> Result<(), NodeGone> {
        let Some(held) = &self.held else { return Ok(()) };
        let permits = permits(held, PEER_BULK_BYTES_MAX);
        let permit = Arc::clone(&self.bulk).acquire_many_owned(permits).await;
        let Some(held) = self.held.take() else { return Ok(()) };
        self.send(held, permit)
    }

    /// Notes that bytes of a long message have arrived: tells the node that the peer is alive, unless it
    /// heard of it a moment ago.
    ///
    /// # Errors
    /// [`NodeGone`].
    pub(super) fn note_contact(&mut self) -> Result<(), NodeGone> {
        let now = Instant::now();
        if now.duration_since(self.heard) < self.contact_interval {
            return Ok(());
        }
        self.heard = now;
        let contact = NodeEvent::Inputs(vec![Input::Contact(self.from)]);
        self.inbox.send(contact.into()).map_err(|_| NodeGone)
    }

    fn send(
        &mut self,
        messages: Vec<PeerMessage>,
        permit: Result<OwnedSemaphorePermit, AcquireError>,
    ) -> Result<(), NodeGone> {
        self.heard = Instant::now();
        let permit = permit.expect("nobody closes a budget");
        let event = NodeEvent::Peer(self.from, messages);
        self.inbox.send(NodeMessage::Event(event, Some(permit))).map_err(|_| NodeGone)
    }
}

/// Counts the permits that messages take of a budget; all of it if they are larger.
fn permits(messages: &[PeerMessage], bytes_max: usize) -> u32 {
    messages.iter().map(PeerMessage::bytes).sum::<usize>().min(bytes_max) as u32
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::{Body, Index, Message, Term};
    use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

    const PEER: NodeId = NodeId(1);

    fn heartbeat(round: u64) -> PeerMessage {
        let body = Body::Heartbeat { commit: Index(0), round };
        let (incarnation, to) = (raft::Incarnation::default(), NodeId(2));
        PeerMessage::Raft(Message { from: PEER, to, term: Term(1), incarnation, body })
    }

    fn forward(bytes: usize) -> PeerMessage {
        PeerMessage::Forward { term: Term(1), proposals: vec![vec![0; bytes].into()] }
    }

    fn run(test: impl AsyncFnOnce(InboundMessages, UnboundedReceiver<NodeMessage>)) {
        let (inbox, messages) = unbounded_channel();
        let inbound = InboundMessages::new(PEER, inbox, Duration::from_secs(3600));
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        runtime.block_on(test(inbound, messages));
    }

    /// Returns the message that the node gets; it has taken it when the permit is dropped.
    fn taken(
        messages: &mut UnboundedReceiver<NodeMessage>,
    ) -> Option<(Vec<PeerMessage>, OwnedSemaphorePermit)> {
        match messages.try_recv() {
            Ok(NodeMessage::Event(NodeEvent::Peer(PEER, messages), Some(permit))) => {
                Some((messages, permit))
            }
            _ => None,
        }
    }

    async fn is_pending(future: impl Future) -> bool {
        let mut future = std::pin::pin!(future);
        std::future::poll_fn(|context| {
            std::task::Poll::Ready(future.as_mut().poll(context).is_pending())
        })
        .await
    }

    #[test]
    fn urgent_messages_pass_bulk_that_waits_for_room() {
        run(async |mut inbound, mut messages| {
            inbound.push(vec![forward(PEER_BULK_BYTES_MAX)]).await.unwrap();
            inbound.send_held().await.unwrap();
            inbound.push(vec![forward(10)]).await.unwrap();
            assert!(is_pending(inbound.send_held()).await);
            inbound.push(vec![heartbeat(1), heartbeat(2)]).await.unwrap();
            assert!(inbound.has_held());
            let (first, room) = taken(&mut messages).unwrap();
            assert!(first == [forward(PEER_BULK_BYTES_MAX)]);
            assert_eq!(taken(&mut messages).unwrap().0, [heartbeat(1), heartbeat(2)]);
            assert!(taken(&mut messages).is_none());
            assert!(is_pending(inbound.push(vec![forward(11)])).await, "one is held, no more");
            drop(room);
            inbound.send_held().await.unwrap();
            assert!(!inbound.has_held());
            assert_eq!(taken(&mut messages).unwrap().0, [forward(10)]);
        });
    }

    #[test]
    fn urgent_messages_that_nobody_takes_stop_the_stream() {
        run(async |mut inbound, mut messages| {
            let many = vec![heartbeat(1); PEER_URGENT_BYTES_MAX / heartbeat(1).bytes()];
            inbound.push(many).await.unwrap();
            assert!(is_pending(inbound.push(vec![heartbeat(2)])).await);
            drop(taken(&mut messages));
            inbound.push(vec![heartbeat(3)]).await.unwrap();
        });
    }

    #[test]
    fn bytes_that_arrive_are_told_at_most_once_in_a_while() {
        run(async |mut inbound, mut messages| {
            inbound.note_contact().unwrap();
            assert!(messages.try_recv().is_err(), "it was heard a moment ago");
            inbound.contact_interval = Duration::ZERO;
            inbound.note_contact().unwrap();
            let told = messages.try_recv();
            assert!(matches!(told, Ok(NodeMessage::Event(NodeEvent::Inputs(inputs), None))
                if matches!(inputs[..], [Input::Contact(PEER)])));
        });
    }
}

//! The inbox of the node's thread.

use replica::NodeEvent;
use tokio::sync::OwnedSemaphorePermit;
use tokio::sync::mpsc::UnboundedSender;

/// A message to the node's thread.
pub enum NodeMessage {
    /// An event for the member's loop. The permit counts its bytes until the loop has taken it.
    Event(NodeEvent, Option<OwnedSemaphorePermit>),
    /// The member stops.
    Stop,
}

impl From<NodeEvent> for NodeMessage {
    fn from(event: NodeEvent) -> NodeMessage {
        NodeMessage::Event(event, None)
    }
}

/// Sends to the node's thread. Has no bound of its own: each sender bounds what it sends.
pub type NodeInbox = UnboundedSender<NodeMessage>;

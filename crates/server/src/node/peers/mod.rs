//! Streams between members: one for each pair. A member without a stream to a peer dials it, so that members
//! find each other when only one of them can be reached; [`Outgoing`] decides which stream is used when
//! there are two.
//!
//! A stream may break at any moment, and messages on it are lost; consensus does not rely on more.
//!
//! Messages for a peer wait in its [`replica::PeerQueue`], where urgent ones pass long ones, and not below
//! it: a stream takes its next frame only when the one before has left for the socket, and the kernel keeps
//! little that it has not sent.

pub mod calls;
mod connection;
pub mod founding;
mod frames;
mod handshake;
mod hello;
mod incoming;
pub mod member_key;
pub mod neighbours;
mod outgoing;
pub mod pieces;
pub mod probes;
pub mod releases;
pub mod repair_pages;
mod repair_port;
mod transport;

pub use outgoing::Outgoing;
pub use repair_port::RepairPort;
pub use transport::{OtherCalls, Transport};

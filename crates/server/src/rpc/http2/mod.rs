//! HTTP/2 with clients.

mod connection;
mod first_request;
mod header_filter;
mod hpack;
mod huffman;
mod intake;
pub mod send;
mod waiting;

pub use connection::{ConnectionLimits, KeepAlive, serve};
pub use first_request::begins_request;

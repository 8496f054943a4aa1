//! The API for clients. Each service has a file in `etcd` or `raftkv`, with a table of its methods.
//!
//! Handlers use only [`crate::rpc::call`], so they work over any transport.

mod chunked;
mod etcd;
mod execution;
pub mod http;
mod raftkv;
mod relay;
mod routing;
#[cfg(test)]
pub(crate) mod tests;

pub use etcd::cluster::update_own_peer_urls;
pub use routing::dispatch;
pub use routing::router::{recorders, route};

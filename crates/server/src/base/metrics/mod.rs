//! Prometheus metrics, under etcd's names wherever the same thing exists.
//!
//! Events are counted where they happen, in the member's [`Metrics`]. Everything that the published
//! state or the system already knows is read when `/metrics` is requested.

mod calls;
mod counters;
mod peers;
mod registrar;
pub mod stalls;

pub use calls::{RpcMetrics, RpcType, code_name};
pub use counters::Metrics;
pub use peers::PeerMetrics;
pub use registrar::durations_of;

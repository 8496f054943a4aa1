//! Prometheus metrics, under etcd's names wherever the same thing exists.
//!
//! Events are counted where they happen, in statics of the process. Everything that the published
//! state or the system already knows is read when `/metrics` is requested.

mod calls;
mod counters;
mod peers;
pub mod stalls;

pub use calls::{RpcMetrics, RpcType, code_name, request_durations};
pub use counters::{METRICS, REGISTRY, durations_of};
pub use peers::PeerMetrics;

//! The gRPC transport: carries [calls](crate::rpc::call) over HTTP/2 streams.
//!
//! It is written by hand to match the limits, codes and texts that etcd's clients know, and to serve
//! a short call without a task.

mod frame;
mod gzip;
mod requests;
mod response;
mod serving;
#[cfg(test)]
mod tests;
mod timeout;
mod trailers;

pub use frame::too_large;
pub use response::GrpcSink;
pub use serving::{Server, is_call};
pub use timeout::timeout;
pub use trailers::{head, refuse, reject, success};

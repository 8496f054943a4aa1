//! HTTP other than gRPC: connections, the checks of hosts and origins, the pages and the console.

mod access;
mod console_files;
mod gateway;
pub mod http1;
mod metrics;
pub mod pages;
mod read_ahead;
mod serving;

pub use serving::{serve, serve_stream};

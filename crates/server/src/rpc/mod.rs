//! Calls and their transports, independent of any handler.

pub mod auth;
pub mod call;
pub mod gateway;
pub mod grpc;
pub mod http2;
pub mod http_response;

//! Converts the messages of the client API between JSON and protobuf, as etcd's gateway does.
//!
//! `prost-reflect` implements the mapping. This crate adds what a server needs around it: a
//! [`Splitter`] that finds and bounds the objects in a request body before they are parsed, and a
//! [`Writer`] that converts a response of any length piece by piece.
//!
//! `descriptors.bin` is generated from the `.proto` files, together with the crate `proto`.
//!
//! **Never**: does IO, or knows HTTP.

mod fields;
mod rpc;
mod splitter;
mod writer;

pub use rpc::Rpc;
pub use splitter::{SplitError, Splitter};
pub use writer::Writer;

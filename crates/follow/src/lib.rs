//! Follows another cluster, relays clients to it, and takes over from it.
//!
//! The *source* is etcd 3.4 or later, or another Raft-KV. The leader [copies](mod@lead) it with ordinary
//! calls of etcd's API, and proposes each step as an entry; [`replica::Following`] has the rules by
//! which members apply them. Any member may [verify], [promote] or [resume].
//!
//! # What always holds
//!
//! - Readers see the store only as the source had it at some revision.
//! - This cluster accepts writes only after the source is fenced and its last revision is applied here,
//!   unless an operator says that the source is lost.
//! - A fence is lifted only after an entry has given up its attempt.
//! - A relayed write is repeated only if the source has refused it.
//!
//! # Never
//!
//! Does IO or draws random numbers other than through [`Host`], or reads a clock other than the
//! runtime's. So the tests run it with a paused clock, reproducibly from a seed.

#![allow(async_fn_in_trait, reason = "the callers know the types, and so whether they are `Send`")]

mod batches;
mod comparison;
mod copy;
mod download;
mod error;
mod events;
mod fences;
mod host;
mod lead;
mod operations;
mod promotion;
mod relay;
mod sampling;
mod settings;
mod source;
mod spool;

pub use error::Error;
pub use host::{Connection, Host, Member, Piece, Progress, Scratch, State, Stream};
pub use lead::lead;
pub use operations::{resume, take_over, verify};
pub use promotion::{CUTTING_OVER, promote};
pub use relay::{is_fence_refusal, relay};
pub use source::{Kind, Source};

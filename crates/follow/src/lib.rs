//! Follows another cluster, relays clients to it, and takes over from it.
//!
//! The *source* is etcd 3.4 or later, or another Raft-KV. The leader [copies](mod@lead) it with ordinary
//! calls of etcd's API, and proposes each step as an entry; [`replica::Following`] has the rules by
//! which members apply them. Any member may [`operate`], and all of them run [`guard`].
//!
//! # What always holds
//!
//! - Readers see the store only as the source had it at some revision.
//! - A key that the source lacks after a compacted gap is saved before it is deleted or replaced.
//! - This cluster accepts writes only after the source is fenced and its last revision is applied here,
//!   unless an operator says that the source is lost.
//! - Of two clusters that reach each other, the one with the lower generation is soon fenced.
//! - A fence is lifted only after an entry has given up its attempt.
//! - A relayed write is repeated only if the source has refused it.
//!
//! # Never
//!
//! Does IO or draws random numbers other than through [`Host`], or reads a clock other than the
//! runtime's. So the tests run it with a paused clock, reproducibly from a seed.

#![allow(async_fn_in_trait, reason = "the callers know the types, and so whether they are `Send`")]

mod attaching;
mod batches;
mod comparison;
mod copy;
mod dialling;
mod direct_clients;
mod download;
mod error;
mod events;
mod fences;
mod host;
mod lead;
mod limits;
mod operations;
mod positions;
mod promotion;
mod relay;
mod rivals;
mod sampling;
mod settings;
mod source;
mod spool;
mod status;
mod succession;
mod takeover;
mod verification;

pub use comparison::Absent;
pub use direct_clients::{key_hash, lease_hash};
pub use error::{Cause, Error, refusal};
pub use host::{
    Connection, Contact, Host, Member, Piece, Progress, Scratch, Settings, State, Stream,
};
pub use lead::{guard, lead};
pub use operations::operate;
pub use promotion::CUTTING_OVER;
pub use relay::relay;
pub use source::{Kind, Source};
pub use status::{CANNOT_RELAY, STALE_LAG, status};
pub use succession::serve_fence;

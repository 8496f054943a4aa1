//! Checkpoints: the replicated state of a member as files, from which it starts again.
//!
//! A checkpoint is the state after one entry of the log. All members take theirs at the
//! same entries: the leader's `TakeCheckpoint` entries, and below feature level 7 also after a fixed
//! number of bytes (`StateMachine::freeze`). It is written in the background from a
//! state that is frozen in O(1), while writes go on.
//!
//! On disk it is a *manifest*, which names *data files*. These hold the full blocks of the store and their
//! long values, are about 8 MiB long, and never change. So a checkpoint writes the blocks that are
//! new since the one before, and which records of the others are still reachable. A data file of
//! which little is still needed is written anew, apart from other blocks. Which files there are
//! follows from the checkpoint before and from the state; so members that took the same checkpoints
//! have the same files, by name and content.
//!
//! A member whose log lacks what it needs next takes a checkpoint of another one, and only those files that
//! it does not have: `files/incoming.rs`.
//!
//! Files are written under a temporary name, synced, and renamed; the manifest comes last. So a crash at any
//! moment leaves the checkpoints of before, or one more. The two newest are kept, and the data files of one that a peer
//! is receiving.
//!
//! `coordinator.rs` and its parts run on the node thread and decide. `files/` runs on the
//! checkpoint thread and does the I/O. `work.rs` has the messages between the two.

pub(crate) mod chunk;
pub(crate) mod coordinator;
pub(crate) mod corruption;
pub(crate) mod digests;
pub(crate) mod files;
mod log_growth;
mod receiving;
mod reclaiming;
mod repair;
mod retention;
mod sources;
mod store_sizes;
mod unwritten;
pub(crate) mod work;
mod writing;

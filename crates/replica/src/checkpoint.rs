//! Checkpoints: the replicated state of a member as files, from which it starts again.
//!
//! A checkpoint is the state after one entry of the log. All members take theirs at the same entries, for
//! when one is due follows from the log alone (`StateMachine::apply`). It is written in the background from a
//! state that is frozen in O(1), while writes go on.
//!
//! On disk it is a *manifest*, which names *data files*. These hold the full blocks of the store, are up to
//! 8 MiB long, and never change. So a checkpoint writes the blocks that are new since the one before, and
//! which records of the others are still reachable. A data file of which little is still needed
//! is written anew, apart from other blocks. Which files there are follows from the checkpoint before and
//! from the state; so members that took the same checkpoints have the same files, by name and content.
//!
//! A member whose log lacks what it needs next takes a checkpoint of another one, and only those files that
//! it does not have: `incoming.rs`.
//!
//! Files are written under a temporary name, synced, and renamed; the manifest comes last. So a crash at any
//! moment leaves the checkpoints of before, or one more. The two newest are kept, and the data files of one that a peer
//! is receiving.

mod files;
mod incoming;
mod inspect;
mod log_growth;
mod manifest;
mod schedule;
mod write;

pub use files::{CheckpointFiles, Written};
pub(crate) use files::{
    KEPT, Opened, check_file, damaged, in_file, lacks_checkpoint_from, newest_files,
};
pub(crate) use incoming::read_chunk;
pub use inspect::inspect_checkpoints;
pub(crate) use log_growth::LogGrowth;
pub(crate) use schedule::Schedule;

use crate::feature_level::FeatureLevel;
use crate::members::Members;
use crate::peer_message::{Chunk, ChunkId};
use crate::state_digests::{Divergence, StateDigest};
use crate::state_machine::StateMachine;
use raft::{Index, LogBase, Position};
use std::io;

/// A function that is called between the small steps of long work, with the bytes that the last one has written. It may wait, or
/// give the work up by an error. It returns whether the work is behind, and is to take more of a busy disk.
pub type Pace<'a> = &'a mut dyn FnMut(usize) -> io::Result<bool>;

/// A function that hears how many data files of a checkpoint were read, and how many it has.
pub type Progress<'a> = &'a mut dyn FnMut(usize, usize);

/// The replicated state after one entry, to be written to a checkpoint. It shares its memory with the
/// member's.
#[derive(Debug)]
pub struct FrozenState {
    /// The entry, and what consensus must know of those before it.
    pub(crate) base: LogBase,
    /// Whether the log lacks that entry, and is to begin anew after it.
    pub(crate) is_beyond_log: bool,
    pub(crate) level: FeatureLevel,
    pub(crate) members: Members,
    pub(crate) store: store::Frozen,
    pub(crate) schedule: Schedule,
}

impl FrozenState {
    /// Returns the position of the last entry that the state has applied.
    pub fn at(&self) -> Position {
        self.base.position
    }
}

/// Work for the thread that owns a member's checkpoints.
#[derive(Debug)]
pub enum CheckpointWork {
    /// Writes a checkpoint. The data files of the earlier ones after these entries stay: peers are receiving them.
    Write(FrozenState, Vec<Index>),
    /// Nothing but the news that the next checkpoint or a repair waits: the work before this is to be done without rests.
    Hurry,
    /// Writes one that needs nothing which is damaged on the disk: see the line.
    Repair(FrozenState, String),
    /// Begins to receive the checkpoint of another member after this entry. Its state will share memory with
    /// this member's own store.
    Receive(Index, store::View),
    /// Takes a chunk of that.
    Take(Chunk),
    /// The state of this member differs from those of others. If it is the wrong one, its checkpoints go, so that
    /// it starts again without them.
    Judge(Divergence),
    /// Frees the memory of a state that another one has replaced. It may take seconds.
    Discard(Box<StateMachine>),
}

/// The result of work at a member's checkpoints.
#[derive(Debug)]
pub enum CheckpointEvent {
    /// There is a new checkpoint, of this state.
    Written(Written, StateDigest),
    /// This chunk comes next of the checkpoint that is being received. `is_damaged` if the last one, or the file
    /// that it completed, was not what was asked for.
    Wants {
        /// The name of the chunk.
        chunk: ChunkId,
        /// Another member should be asked.
        is_damaged: bool,
    },
    /// The checkpoint of another member is complete, on disk, and this is its state.
    Received(Box<RestoredState>),
    /// The state of this member is not what its log makes, or may not be. If that is certain, the member must start
    /// again: no checkpoint on its disk has that state any more.
    Diverged(Divergence),
    /// The work cannot be done now.
    GivenUp,
}

/// The state of a checkpoint that was read from disk.
#[derive(Debug)]
pub struct RestoredState {
    /// Another member made the checkpoint.
    pub(crate) is_received: bool,
    pub(crate) base: LogBase,
    pub(crate) state: StateMachine,
}

impl RestoredState {
    /// Returns the position of the last entry that the state has applied.
    pub fn at(&self) -> Position {
        self.base.position
    }
}

#[cfg(test)]
mod tests;

//! Chunks: the pieces in which the files of a checkpoint are sent to a peer.

use bytes::Bytes;
use raft::Index;

/// Names a chunk of a file of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkId {
    /// The last entry that the checkpoint has applied.
    pub checkpoint: Index,
    /// The digest of a data file; the manifest has none.
    pub file: Option<u64>,
    /// Offset in the file, in bytes.
    pub offset: u64,
}

/// A part of a file of a checkpoint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// The name of the chunk.
    pub id: ChunkId,
    /// Length of the whole file; 0 if the sender does not have it.
    pub len: u64,
    /// The bytes from the offset on.
    pub bytes: Bytes,
}

impl Chunk {
    /// Returns the answer of a member that does not have the file.
    pub(crate) fn missing(id: ChunkId) -> Chunk {
        Chunk { id, len: 0, bytes: Bytes::new() }
    }
}

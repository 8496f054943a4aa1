//! Catching up by a checkpoint of another member: whom this member asks for the next chunk.
//!
//! The leader offers a checkpoint to a peer that needs entries which are gone from its log, and sends the
//! manifest. Any member may have the files, so the others are asked before the leader, which has most to do.
//! There is one chunk under way at a time: that bounds what it costs everybody. Who does not have a file is asked
//! again for the next one; who sends something else, or nothing for an election, only when the others fail.
//! When nobody helps, the checkpoint is given up; the leader offers its newest one soon, and what has arrived is of
//! use then.

use crate::checkpoint::chunk::{Chunk, ChunkId};
use raft::NodeId;

/// The checkpoint that this member receives, if it receives one.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    incoming: Option<Incoming>,
}

#[derive(Debug)]
struct Incoming {
    /// The peers that are asked, the leader last.
    sources: Vec<NodeId>,
    /// Place in `sources` of the one that is asked.
    source: usize,
    /// Sources in a row that did not help.
    failures: usize,
    /// Sources that sent the file which is arriving, and it was damaged.
    damaged: usize,
    /// Place in `sources` of the one that is asked first for a data file.
    first: usize,
    /// The chunk that was asked for, and when another source is asked for it.
    wanted: Option<(ChunkId, u64)>,
}

impl CatchUp {
    /// Returns whether a checkpoint is being received.
    pub(crate) fn is_receiving(&self) -> bool {
        self.incoming.is_some()
    }

    /// Begins to receive a checkpoint, from these peers, the leader last.
    pub(crate) fn begin(&mut self, sources: Vec<NodeId>) {
        // The manifest says what the state is: it comes from the leader.
        let source = sources.len().saturating_sub(1);
        self.incoming =
            Some(Incoming { sources, source, failures: 0, damaged: 0, wanted: None, first: 0 });
    }

    /// Ends it: the checkpoint is complete, or given up.
    pub(crate) fn end(&mut self) {
        self.incoming = None;
    }

    /// Returns whom to ask for the next chunk. The one before was of no use if `is_damaged`.
    pub(crate) fn want(&mut self, chunk: ChunkId, is_damaged: bool, until: u64) -> Option<NodeId> {
        let incoming = self.incoming.as_mut()?;
        incoming.wanted = Some((chunk, until));
        if chunk.offset == 0 && !is_damaged {
            incoming.damaged = 0;
            if chunk.file.is_some() {
                incoming.source = incoming.first;
            }
        }
        // A chunk is no help if the file is damaged all the same.
        incoming.failures = incoming.damaged;
        if !is_damaged {
            return incoming.sources.get(incoming.source).copied();
        }
        incoming.damaged += 1;
        self.try_next(until, true).map(|(source, _)| source)
    }

    /// Returns whether this is the chunk that was asked for. If its sender does not have it, the next source is
    /// to be asked.
    pub(crate) fn take(&mut self, from: NodeId, chunk: &Chunk) -> bool {
        let Some(incoming) = &mut self.incoming else { return false };
        let is_asked = incoming.sources.get(incoming.source) == Some(&from);
        let is_wanted = incoming.wanted.is_some_and(|(wanted, _)| wanted == chunk.id) && is_asked;
        match &mut incoming.wanted {
            Some((_, until)) if is_wanted && chunk.len == 0 => *until = 0,
            _ if is_wanted => incoming.wanted = None,
            _ => {}
        }
        is_wanted && chunk.len > 0
    }

    /// Notes that bytes of a long message arrive from a peer: on a slow link a chunk takes its time.
    pub(crate) fn on_contact(&mut self, from: NodeId, until: u64) {
        let Some(Incoming { sources, source, wanted, .. }) = &mut self.incoming else { return };
        if let Some((_, deadline)) = wanted
            && sources.get(*source) == Some(&from)
            && *deadline > 0
        {
            *deadline = until;
        }
    }

    /// Returns the next source to ask, and for what, if the time of the last one is over. Gives up when
    /// none has helped.
    pub(crate) fn retry(&mut self, now: u64, until: u64) -> Option<(NodeId, ChunkId)> {
        let (_, deadline) = self.incoming.as_ref()?.wanted?;
        if deadline > now { None } else { self.try_next(until, deadline > 0) }
    }

    /// Turns to the next source. The last one `has_failed`, unless it has just said that it lacks the file.
    fn try_next(&mut self, until: u64, has_failed: bool) -> Option<(NodeId, ChunkId)> {
        let incoming = self.incoming.as_mut()?;
        let (chunk, deadline) = incoming.wanted.as_mut()?;
        incoming.failures += 1;
        if incoming.failures >= incoming.sources.len() {
            self.incoming = None;
            return None;
        }
        incoming.source = (incoming.source + 1) % incoming.sources.len();
        if has_failed {
            incoming.first = incoming.source;
        }
        *deadline = until;
        Some((incoming.sources[incoming.source], *chunk))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::Index;

    #[test]
    fn who_lacks_a_file_is_asked_for_the_next_one_and_who_is_silent_is_not() {
        let (mut catch_up, other, leader) = (CatchUp::default(), NodeId(2), NodeId(1));
        catch_up.begin(vec![other, leader]);
        let id = |file| ChunkId { checkpoint: Index(7), file: Some(file), offset: 0 };
        assert_eq!(catch_up.want(id(1), false, 9), Some(other));
        assert!(!catch_up.take(other, &Chunk { id: id(1), len: 0, bytes: "".into() }));
        assert_eq!(catch_up.retry(0, 9), Some((leader, id(1))));
        assert_eq!(catch_up.want(id(2), false, 9), Some(other));
        assert_eq!(catch_up.retry(9, 18), Some((leader, id(2))));
        assert_eq!(catch_up.want(id(3), false, 18), Some(leader));
    }

    #[test]
    fn file_that_is_damaged_everywhere_is_given_up() {
        let mut catch_up = CatchUp::default();
        catch_up.begin(vec![NodeId(2), NodeId(3), NodeId(1)]);
        let chunk = |offset| ChunkId { checkpoint: Index(7), file: Some(5), offset };
        let mut asked = Vec::new();
        let mut source = catch_up.want(chunk(0), false, 9);
        while let Some(from) = source {
            asked.push(from.0);
            assert!(asked.len() < 100, "the same file is asked for again and again");
            assert_eq!(catch_up.want(chunk(4096), false, 9), Some(from));
            source = catch_up.want(chunk(0), true, 9);
        }
        assert_eq!(asked, [2, 3, 1]);
        assert!(!catch_up.is_receiving());
    }
}

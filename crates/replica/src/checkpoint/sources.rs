//! The choice of the peer that is asked for the next chunk of a checkpoint.
//!
//! The leader sends the manifest. Any member may have the data files, so the others are asked
//! before the leader, which is the busiest. Few chunks are in flight at a time, which bounds the cost
//! for the senders. A peer that lacks one file is still asked first for the next file. A peer that
//! sends corrupt data or times out is asked again only when the others fail.

use crate::checkpoint::chunk::{Chunk, ChunkId};
use raft::NodeId;

/// The peers from which one checkpoint is received.
#[derive(Debug)]
pub(super) struct Sources {
    /// The leader is last.
    peers: Vec<NodeId>,
    /// Index in `peers` of the current source.
    current: usize,
    /// Index in `peers` of the source that is asked first for a data file.
    first: usize,
    /// Consecutive sources that failed.
    failures: usize,
    /// Sources that sent a corrupt copy of the current file.
    damaged: usize,
    /// The requested chunk, and the tick at which the request times out: 0 if the source lacks it.
    wanted: Option<(ChunkId, u64)>,
    /// The requests for the chunks after that one.
    early: Vec<Early>,
}

/// A request that was sent before its chunk is needed. It times out only once that is needed.
#[derive(Debug)]
pub(super) struct Early {
    id: ChunkId,
    pub(super) source: NodeId,
    pub(super) response: Option<Chunk>,
}

impl Sources {
    pub(super) fn new(others: impl IntoIterator<Item = NodeId>, leader: NodeId) -> Sources {
        let peers: Vec<NodeId> = others.into_iter().chain([leader]).collect();
        // The manifest defines the state, so it must come from the leader.
        let current = peers.len() - 1;
        Sources {
            peers,
            current,
            first: 0,
            failures: 0,
            damaged: 0,
            wanted: None,
            early: Vec::new(),
        }
    }

    /// Returns whether every source has failed for the same chunk or file.
    pub(super) fn are_exhausted(&self) -> bool {
        self.failures >= self.peers.len()
    }

    /// Returns the peer to ask for `chunk`. `is_damaged` if the last source sent corrupt data.
    pub(super) fn want(&mut self, chunk: ChunkId, is_damaged: bool, until: u64) -> Option<NodeId> {
        self.wanted = Some((chunk, until));
        if chunk.offset == 0 && !is_damaged {
            self.damaged = 0;
            if chunk.file.is_some() {
                self.current = self.first;
            }
        }
        // A delivered chunk is no success if its file turns out to be corrupt.
        self.failures = self.damaged;
        if !is_damaged {
            return Some(self.peers[self.current]);
        }
        self.damaged += 1;
        self.try_next(until, true).map(|(source, _)| source)
    }

    /// Removes and returns the early request for a chunk, if it went to this source.
    pub(super) fn take_early(&mut self, source: NodeId, id: ChunkId) -> Option<Early> {
        self.early.extract_if(.., |it| (it.id, it.source) == (id, source)).next()
    }

    /// Returns the requests to send for the chunks `ahead` of the `wanted` one, and discards the
    /// early requests for all others.
    pub(super) fn request_early(
        &mut self,
        wanted: ChunkId,
        ahead: &[ChunkId],
        is_reachable: impl Fn(NodeId) -> bool,
    ) -> Vec<(NodeId, ChunkId)> {
        let source = |id: &ChunkId| {
            self.peers[if id.file == wanted.file { self.current } else { self.first }]
        };
        let mut requests: Vec<_> = ahead.iter().map(|id| (source(id), *id)).collect();
        self.early.retain(|it| requests.contains(&(it.source, it.id)));
        let is_sent = |request| self.early.iter().any(|it| (it.source, it.id) == request);
        requests.retain(|request| is_reachable(request.0) && !is_sent(*request));
        self.early.extend(requests.iter().map(|&(source, id)| Early {
            id,
            source,
            response: None,
        }));
        requests
    }

    /// Returns whether this is the requested chunk. If it is empty, the request times out at once.
    /// Keeps the response to an early request.
    pub(super) fn take(&mut self, from: NodeId, chunk: &Chunk) -> bool {
        let is_wanted = self.wanted.is_some_and(|(wanted, _)| wanted == chunk.id)
            && self.peers[self.current] == from;
        if is_wanted {
            self.wanted = (chunk.len == 0).then_some((chunk.id, 0));
        } else if let Some(early) =
            self.early.iter_mut().find(|it| (it.id, it.source) == (chunk.id, from))
        {
            early.response = Some(chunk.clone());
        }
        is_wanted && chunk.len > 0
    }

    /// Extends the timeout if `from` is the current source.
    pub(super) fn on_contact(&mut self, from: NodeId, until: u64) {
        if let Some((_, deadline)) = &mut self.wanted
            && self.peers[self.current] == from
            && *deadline > 0
        {
            *deadline = until;
        }
    }

    /// Returns the next source and the chunk to request from it, if the request has timed out.
    pub(super) fn retry(&mut self, now: u64, until: u64) -> Option<(NodeId, ChunkId)> {
        let (_, deadline) = self.wanted?;
        if deadline > now { None } else { self.try_next(until, deadline > 0) }
    }

    /// Switches to the next source. The last one `has_failed`, unless it only lacks the file.
    fn try_next(&mut self, until: u64, has_failed: bool) -> Option<(NodeId, ChunkId)> {
        let (chunk, _) = self.wanted?;
        self.failures += 1;
        if self.are_exhausted() {
            return None;
        }
        self.current = (self.current + 1) % self.peers.len();
        if has_failed {
            self.first = self.current;
        }
        self.wanted = Some((chunk, until));
        Some((self.peers[self.current], chunk))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::Index;

    #[test]
    fn source_that_lacks_a_file_is_asked_for_the_next_but_a_silent_source_is_not() {
        let (other, leader) = (NodeId(2), NodeId(1));
        let mut sources = Sources::new([other], leader);
        let id = |file| ChunkId { checkpoint: Index(7), file: Some(file), offset: 0 };
        assert_eq!(sources.want(id(1), false, 9), Some(other));
        assert!(!sources.take(other, &Chunk::missing(id(1))));
        assert_eq!(sources.retry(0, 9), Some((leader, id(1))));
        assert_eq!(sources.want(id(2), false, 9), Some(other));
        assert_eq!(sources.retry(9, 18), Some((leader, id(2))));
        assert_eq!(sources.want(id(3), false, 18), Some(leader));
    }

    #[test]
    fn early_request_is_sent_once_and_repeated_only_at_another_source() {
        let (other, leader) = (NodeId(2), NodeId(1));
        let mut sources = Sources::new([other], leader);
        let id = |file, offset| ChunkId { checkpoint: Index(7), file: Some(file), offset };
        let ahead = [id(1, 1), id(2, 0)];
        sources.want(id(1, 0), false, 9);
        assert_eq!(sources.request_early(id(1, 0), &ahead, |_| false), []);
        assert_eq!(sources.request_early(id(1, 0), &ahead, |_| true), ahead.map(|id| (other, id)));
        assert_eq!(sources.request_early(id(1, 0), &ahead, |_| true), []);

        let arrived = Chunk { id: id(2, 0), len: 1, bytes: "x".into() };
        assert!(!sources.take(other, &arrived) && !sources.take(other, &Chunk::missing(id(1, 0))));
        assert_eq!(sources.retry(0, 9), Some((leader, id(1, 0))));
        assert_eq!(sources.request_early(id(1, 0), &ahead, |_| true), [(leader, id(1, 1))]);
        assert!(sources.take_early(leader, id(2, 0)).is_none());
        assert_eq!(sources.take_early(other, id(2, 0)).unwrap().response, Some(arrived));
    }

    #[test]
    fn sources_are_exhausted_when_a_file_is_corrupt_everywhere() {
        let mut sources = Sources::new([NodeId(2), NodeId(3)], NodeId(1));
        let chunk = |offset| ChunkId { checkpoint: Index(7), file: Some(5), offset };
        let mut asked = Vec::new();
        let mut source = sources.want(chunk(0), false, 9);
        while let Some(from) = source {
            asked.push(from.0);
            assert!(asked.len() < 100, "the same file is requested without end");
            assert_eq!(sources.want(chunk(4096), false, 9), Some(from));
            source = sources.want(chunk(0), true, 9);
        }
        assert_eq!(asked, [2, 3, 1]);
        assert!(sources.are_exhausted());
    }
}

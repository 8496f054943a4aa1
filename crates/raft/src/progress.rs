//! A leader's knowledge of one peer's log, and the appends on their way to it.

use crate::admissions::Incarnation;
use crate::entry::Index;
use std::collections::VecDeque;

/// The state of replication to one peer.
///
/// - `matched < next`; `matched` never goes back within a leader's term, unless the peer's disk lost entries.
/// - The peer's log equals the leader's up to `matched`, on the peer's disk.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Progress {
    /// Whether the peer is a member. One that was removed gets committed entries, until it knows.
    pub(crate) is_member: bool,
    matched: Index,
    /// The incarnation of the peer's log that acknowledged `matched`.
    matched_by: Incarnation,
    /// The last index that an earlier incarnation acknowledged, if a later one lacked some of that.
    lost: Index,
    /// The base of the leader's log, if the peer was found to lack it: then appends cannot help.
    lacked_base: Option<Index>,
    /// The first index that has not been sent.
    next: Index,
    flow: Flow,
    /// The highest commit index that the peer was sent, or will conclude from messages in flight.
    pub(crate) commit_sent: Index,
    /// Whether the peer was heard since the last check for a quorum.
    pub(crate) active: bool,
    /// Whether the peer was heard between the last check and the one before.
    pub(crate) was_active: bool,
    /// Whether an append without entries is due, because one that was sent may be lost.
    pub(crate) probe_due: bool,
    /// The highest index beyond `matched` for whose commit a read at the peer waits.
    awaited: Option<Index>,
    /// The first of the entries that are being read from disk for the peer.
    pub(crate) fetching: Option<Index>,
}

/// The way in which entries are sent.
#[derive(Clone, Debug, Hash)]
enum Flow {
    /// The leader does not know where the logs part: it sends one append for each sign of life until
    /// one is accepted. Each continues the one before, because a peer whose disk has stalled may hold
    /// their entries in memory, and cannot acknowledge them.
    Probe {
        /// Whether an append is on its way.
        waiting: bool,
        /// The index at which the first of these appends began.
        first: Index,
        /// The bytes of their entries.
        bytes: usize,
    },
    /// Appends follow each other without waiting for answers, limited by bytes in flight.
    Replicate {
        /// The last index and the bytes of each append in flight, oldest first.
        in_flight: VecDeque<(Index, usize)>,
        bytes: usize,
    },
}

impl Progress {
    /// Creates the progress of a peer of which a new leader knows nothing: it tries the end of its
    /// own log, at `last`.
    pub(crate) fn new(last: Index) -> Progress {
        Progress {
            is_member: true,
            matched: Index(0),
            matched_by: Incarnation::default(),
            lost: Index(0),
            lacked_base: None,
            next: last.next(),
            flow: Flow::Probe { waiting: false, first: last.next(), bytes: 0 },
            commit_sent: Index(0),
            active: true,
            was_active: true,
            probe_due: false,
            awaited: None,
            fetching: None,
        }
    }

    /// Creates the progress of a peer that is no member any more, and may not know.
    pub(crate) fn of_removed(last: Index) -> Progress {
        Progress { is_member: false, ..Progress::new(last) }
    }

    /// Returns the last index that is known to be equal, and on the peer's disk.
    pub(crate) fn matched(&self) -> Index {
        self.matched
    }

    /// Returns the incarnation of the peer's log that acknowledged that index.
    pub(crate) fn matched_by(&self) -> Incarnation {
        self.matched_by
    }

    /// Returns the last index that the peer ever acknowledged, though its disk may have lost it since.
    pub(crate) fn acknowledged(&self) -> Index {
        self.matched.max(self.lost)
    }

    /// Returns whether the peer was heard lately.
    pub(crate) fn is_alive(&self) -> bool {
        self.active || self.was_active
    }

    /// Returns the first index that has not been sent.
    pub(crate) fn next(&self) -> Index {
        self.next
    }

    /// Returns the last index that the peer holds once it has received this many bytes in flight.
    pub(crate) fn sent_within(&self, bytes_max: usize) -> Index {
        let Flow::Replicate { in_flight, bytes } = &self.flow else { return self.matched };
        if *bytes <= bytes_max {
            return self.next.prev();
        }
        let mut sum = 0;
        let within = in_flight.iter().take_while(|(_, size)| {
            sum += size;
            sum <= bytes_max
        });
        within.last().map_or(self.matched, |(last, _)| *last)
    }

    /// Returns whether the leader does not know yet where the logs part.
    pub(crate) fn is_probing(&self) -> bool {
        matches!(self.flow, Flow::Probe { .. })
    }

    /// Records that a read at the peer waits for this index.
    pub(crate) fn await_commit(&mut self, index: Index) {
        self.awaited = self.awaited.max(Some(index)).filter(|index| *index > self.matched);
    }

    /// Makes an append due if a read waits for committed entries that the peer has not acknowledged.
    /// Only an append lets it apply them without its own disk.
    pub(crate) fn note_committed(&mut self, committed: Index) {
        let awaited = self.awaited.take_if(|index| *index <= committed);
        self.probe_due |= awaited > Some(self.matched);
    }

    /// Returns whether an append may be sent now.
    pub(crate) fn may_send(&self, in_flight_bytes_max: usize) -> bool {
        self.fetching.is_none()
            && match self.flow {
                Flow::Probe { waiting, .. } => !waiting,
                Flow::Replicate { .. } => self.has_window(in_flight_bytes_max),
            }
    }

    /// Returns whether the next append may carry entries.
    pub(crate) fn has_window(&self, in_flight_bytes_max: usize) -> bool {
        let (Flow::Probe { bytes, .. } | Flow::Replicate { bytes, .. }) = self.flow;
        bytes < in_flight_bytes_max
    }

    /// Records an append that leaves, with entries of `size` bytes up to `last`.
    pub(crate) fn sent(&mut self, last: Index, size: usize, commit: Index) {
        self.probe_due = false;
        match &mut self.flow {
            Flow::Probe { waiting, bytes, .. } => {
                (*waiting, self.next) = (true, last.next());
                *bytes += size;
            }
            Flow::Replicate { in_flight, bytes } => {
                if last >= self.next {
                    in_flight.push_back((last, size));
                    *bytes += size;
                    self.next = last.next();
                }
                self.commit_sent = self.commit_sent.max(commit.min(last));
            }
        }
    }

    /// Records that the peer holds everything up to `matched`. Returns whether that is news.
    pub(crate) fn appended(&mut self, matched: Index, by: Incarnation) -> bool {
        if by.start < self.matched_by.start {
            // A late one: that log may have lost it since.
            return false;
        }
        let news = matched > self.matched;
        if matched >= self.matched {
            (self.matched, self.matched_by) = (matched, by);
        }
        // Several may come at once, and the first says less than the last.
        self.lacked_base = self.lacked_base.filter(|base| matched < *base);
        match &mut self.flow {
            Flow::Probe { .. } => {
                self.next = self.matched.next();
                self.flow = Flow::Replicate { in_flight: VecDeque::new(), bytes: 0 };
            }
            Flow::Replicate { in_flight, bytes } => {
                while let Some((_, size)) = in_flight.front().filter(|(last, _)| *last <= matched) {
                    *bytes -= size;
                    in_flight.pop_front();
                }
                self.next = self.next.max(self.matched.next());
            }
        }
        news
    }

    /// Returns whether a rejection of an append after `prev` proves that the peer's disk lost what it had
    /// acknowledged. Then nothing is known to be equal any more, and `prev` is the last that was tried. A late
    /// copy of a rejection from before the acknowledgement comes from the same incarnation of the log, or from
    /// an earlier one.
    pub(crate) fn detects_loss(&mut self, prev: Index, by: Incarnation) -> bool {
        let was_held = prev > Index(0) && prev <= self.matched;
        let is_lost = was_held && by.start > self.matched_by.start;
        if is_lost {
            self.lost = self.acknowledged();
            (self.matched, self.matched_by) = (Index(0), by);
            self.probe(prev.next());
        }
        is_lost
    }

    /// Records that the peer rejected an append after `prev`; the logs may be equal up to `hint`.
    /// Returns whether it was news. A late copy of an old rejection is not. Nor is the rejection of
    /// an entry that the peer acknowledged: the leader would ask for it and be rejected for ever.
    pub(crate) fn rejected(&mut self, prev: Index, hint: Index) -> bool {
        let stale = prev <= self.matched && prev > Index(0)
            || match self.flow {
                Flow::Probe { first, .. } => !(first..=self.next).contains(&prev.next()),
                Flow::Replicate { .. } => prev <= self.matched || prev >= self.next,
            };
        if stale {
            return false;
        }
        self.probe(hint.min(prev.prev()).next());
        true
    }

    /// Probes the base of the leader's log, because the next entries are gone. The peer may hold
    /// the base all the same: an earlier leader sent it, or a checkpoint brought it.
    pub(crate) fn probe_base(&mut self, base: Index) {
        self.probe(base.next());
    }

    /// Records that the peer lacks the base of the leader's log, which is probed again at the
    /// peer's next sign of life. Returns whether that is news.
    pub(crate) fn lacks_base(&mut self, base: Index) -> bool {
        self.next = base.next();
        self.flow = Flow::Probe { waiting: true, first: self.next, bytes: 0 };
        self.lacked_base.replace(base) != Some(base)
    }

    /// Returns whether the peer is alive and only a checkpoint can help it, as far as the leader knows.
    pub(crate) fn needs_checkpoint(&self) -> bool {
        self.lacked_base.is_some() && self.is_alive()
    }

    /// Returns whether the peer probably lacks the base of the leader's log, which was sent last: then it would
    /// refuse the entries behind it.
    pub(crate) fn may_lack_base(&self, base: Index) -> bool {
        self.is_probing()
            && self.next == base.next()
            && (self.needs_checkpoint() || (Index(1)..base).contains(&self.matched))
    }

    /// Starts again after `matched`, because what was in flight may be lost. While probing, repeats the first
    /// probe: as long as nothing matched, to start after `matched` would send the whole log.
    pub(crate) fn reset(&mut self) {
        self.probe(match self.flow {
            Flow::Probe { first, .. } => first,
            Flow::Replicate { .. } => self.matched.next(),
        });
    }

    /// Allows the next probe after a sign of life. The peer rejects it if the last one was lost.
    pub(crate) fn unpause(&mut self) {
        if let Flow::Probe { waiting, .. } = &mut self.flow {
            *waiting = false;
        }
    }

    fn probe(&mut self, next: Index) {
        self.next = next.max(self.matched.next());
        self.flow = Flow::Probe { waiting: false, first: self.next, bytes: 0 };
        self.commit_sent = Index(0);
        self.probe_due = false;
        self.fetching = None;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A leader that still took the peer for one that lacks the base would send probes without end.
    #[test]
    fn the_last_of_several_acknowledgements_shows_that_the_peer_has_the_base() {
        let mut progress = Progress::new(Index(9));
        assert!(progress.lacks_base(Index(5)));
        for matched in [4, 5] {
            assert!(progress.needs_checkpoint());
            progress.appended(Index(matched), Incarnation::default());
        }
        assert!(!progress.needs_checkpoint());
        assert!(!progress.is_probing());
    }

    /// A later incarnation of a log may lack what an earlier one had acknowledged.
    #[test]
    fn late_acknowledgement_of_a_log_that_was_damaged_since_counts_for_nothing() {
        let life = |start| Incarnation { start, id: start };
        let mut progress = Progress::new(Index(9));
        progress.appended(Index(9), life(1));
        assert!(!progress.detects_loss(Index(9), life(1)), "a late rejection");
        assert!(progress.detects_loss(Index(9), life(2)));
        progress.appended(Index(9), life(1));
        assert_eq!((progress.matched(), progress.acknowledged()), (Index(0), Index(9)));
        progress.appended(Index(4), life(2));
        assert_eq!((progress.matched(), progress.acknowledged()), (Index(4), Index(9)));
    }
}

//! Writes that a follower sends to its leader, and what the leader decides about them.

use crate::outbox::Outbox;
use crate::peer::message::PeerMessage;
use crate::state::entry::{Header, Origin};
use bytes::Bytes;
use raft::{NodeId, Term};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// The decisions of this member about writes that were forwarded to it in the last term that it led. It
/// decides about each number once, so nothing is proposed twice, however often the network delivers it, and
/// nothing is proposed that was refused.
///
/// Of other terms it knows nothing and says nothing: it may have proposed what was forwarded to a
/// process before this one, or in an earlier term. Who forwarded it learns of the new term, and gives it up.
#[derive(Debug, Default)]
pub(crate) struct Forwards {
    term: Term,
    /// Numbers decided about, as ranges (first, last), by origin's member and process.
    seen: BTreeMap<(NodeId, u64), BTreeMap<u64, u64>>,
    /// The latest ones of those that were refused. Who asks again had no answer; of older ones it gets
    /// none, and finds out from the log.
    refused: VecDeque<Origin>,
    /// Accepted in this round, to be proposed in the term that each was accepted in. They outlast a change of
    /// `term`, to be refused.
    accepted: Vec<(Term, Bytes)>,
    accepted_bytes: usize,
    /// Members that found the log full, in order of arrival, each at most once. Without the queue,
    /// other members could take all capacity that becomes free, until a write's deadline.
    queue: VecDeque<Queued>,
}

/// A member's place in the queue for the capacity of the leader's log.
#[derive(Debug)]
pub(crate) struct Queued {
    pub(crate) member: NodeId,
    pub(crate) term: Term,
    /// The forwarded write. The leader's own writes stay in `Proposals`, so its place has none.
    pub(crate) proposal: Option<Bytes>,
}

/// Refused writes that are remembered: about as many as one forward brings.
const REFUSED_MAX: usize = 4096;

/// Gaps in the numbers of one process that are kept; what falls into lower ones counts as seen.
const GAPS_MAX: usize = 64;

/// Processes of peers that are kept in one term. Each restart of a peer adds one; those beyond are
/// not served until the next term, so that nobody needs to be forgotten.
const PROCESSES_MAX: usize = 4096;

impl Forwards {
    /// This member leads `term`.
    pub(crate) fn lead(&mut self, term: Term) {
        if term != self.term {
            self.term = term;
            self.seen.clear();
            self.refused.clear();
        }
    }

    /// Takes a write that is to be proposed in `term`.
    pub(crate) fn accept(&mut self, term: Term, proposal: Bytes) {
        self.accepted_bytes += proposal.len();
        self.accepted.push((term, proposal));
    }

    /// Bytes of the writes that are to be proposed.
    pub(crate) fn accepted_bytes(&self) -> usize {
        self.accepted_bytes
    }

    /// Hands out the writes that are to be proposed.
    pub(crate) fn take_accepted(&mut self) -> Vec<Bytes> {
        self.accepted_bytes = 0;
        self.accepted.drain(..).map(|(_, proposal)| proposal).collect()
    }

    /// Returns whether a member waits for capacity.
    pub(crate) fn has_queue(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Appends a place to the queue. If its member already has one, returns its write instead.
    pub(crate) fn enqueue(&mut self, place: Queued) -> Option<Bytes> {
        if self.queue.iter().any(|queued| queued.member == place.member) {
            return place.proposal;
        }
        self.queue.push_back(place);
        None
    }

    /// Removes the first place of the queue.
    pub(crate) fn dequeue(&mut self) -> Option<Queued> {
        self.queue.pop_front()
    }

    /// Refuses the writes that were accepted or queued in terms that this member no longer leads.
    pub(crate) fn refuse_deposed(&mut self, leads: impl Fn(Term) -> bool, outbox: &mut Outbox) {
        let deposed: Vec<(Term, Bytes)> =
            self.accepted.extract_if(.., |(term, _)| !leads(*term)).collect();
        for (term, proposal) in deposed {
            self.accepted_bytes -= proposal.len();
            self.refuse(term, &[proposal], outbox);
        }
        while let Some(place) = self.queue.pop_front_if(|place| !leads(place.term)) {
            self.refuse(place.term, place.proposal.as_slice(), outbox);
        }
    }

    /// Says that these will not be proposed in this term, and remembers it.
    pub(crate) fn refuse(&mut self, term: Term, proposals: &[Bytes], outbox: &mut Outbox) {
        if term == self.term {
            let origins =
                proposals.iter().flat_map(Header::decode).map(|(header, _)| header.origin);
            self.refused.extend(origins);
            let excess = self.refused.len().saturating_sub(REFUSED_MAX);
            self.refused.drain(..excess);
        }
        refuse(proposals, outbox);
    }

    /// Returns the writes of `from` that were refused before.
    pub(crate) fn refused_before(
        &self,
        from: NodeId,
        term: Term,
        proposals: &[Bytes],
    ) -> Vec<Bytes> {
        if term != self.term || self.refused.is_empty() {
            return Vec::new();
        }
        let origin =
            |encoded: &Bytes| Header::decode(encoded).ok().map(|(header, _)| header.origin);
        // Nearly all come for the first time, and refusals are remembered for as long as the term lasts.
        if !proposals.iter().filter_map(origin).any(|origin| self.has_seen(origin)) {
            return Vec::new();
        }
        let refused: BTreeSet<&Origin> = self.refused.iter().collect();
        let was_refused = |encoded: &&Bytes| {
            origin(encoded).is_some_and(|origin| origin.member == from && refused.contains(&origin))
        };
        proposals.iter().filter(was_refused).cloned().collect()
    }

    /// Whether this was decided about.
    fn has_seen(&self, Origin { member, boot_id, sequence }: Origin) -> bool {
        let before =
            |ranges: &BTreeMap<u64, u64>| ranges.range(..=sequence).next_back().map(|r| *r.1);
        self.seen.get(&(member, boot_id)).and_then(before).is_some_and(|last| last >= sequence)
    }

    /// Returns the writes of `from` that no decision was made about yet, and counts them as decided.
    pub(crate) fn take_new(
        &mut self,
        from: NodeId,
        term: Term,
        proposals: Vec<Bytes>,
    ) -> Vec<Bytes> {
        if term != self.term {
            return Vec::new();
        }
        let is_new = |encoded: &Bytes| match Header::decode(encoded) {
            // A member forwards what its own clients asked for, nothing else.
            Ok((Header { origin, kind, .. }, _))
                if origin.member == from && !kind.is_of_leader() =>
            {
                let process = (origin.member, origin.boot_id);
                if self.seen.len() >= PROCESSES_MAX && !self.seen.contains_key(&process) {
                    return false;
                }
                add(self.seen.entry(process).or_default(), origin.sequence)
            }
            // A peer of another release sends what we do not know: it is not proposed.
            Ok(_) | Err(_) => false,
        };
        proposals.into_iter().filter(is_new).collect()
    }

    /// Checks the rules that hold after a round.
    pub(crate) fn assert_invariants(&self) {
        assert!(self.accepted.is_empty(), "what was forwarded is decided about in its round");
        assert!(self.accepted_bytes == 0, "what was decided about has no bytes");
    }
}

/// Adds a number to a set of ranges. False if it is there already.
fn add(ranges: &mut BTreeMap<u64, u64>, number: u64) -> bool {
    let before = ranges.range(..=number).next_back().map(|(first, last)| (*first, *last));
    let mut first = number;
    match before {
        Some((_, last)) if last >= number => return false,
        Some((start, last)) if last + 1 == number => first = start,
        _ => {}
    }
    let last = number.checked_add(1).and_then(|next| ranges.remove(&next)).unwrap_or(number);
    ranges.insert(first, last);
    if ranges.len() > GAPS_MAX
        && let Some((first, _)) = ranges.pop_first()
        && let Some(lowest) = ranges.first_entry()
    {
        let last = *lowest.get();
        lowest.remove();
        ranges.insert(first, last);
    }
    true
}

/// Forwards proposals in their order: in one message, unless that would be larger than an append.
pub(crate) fn forward(
    leader: NodeId,
    term: Term,
    waiting: Vec<Bytes>,
    bytes_max: usize,
    outbox: &mut Outbox,
) {
    let mut proposals = Vec::new();
    let mut bytes = 0;
    for proposal in waiting {
        if bytes > 0 && bytes + proposal.len() > bytes_max {
            let proposals = std::mem::take(&mut proposals);
            outbox.peers.push((leader, PeerMessage::Forward { term, proposals }));
            bytes = 0;
        }
        bytes += proposal.len();
        proposals.push(proposal);
    }
    outbox.peers.push((leader, PeerMessage::Forward { term, proposals }));
}

/// Tells the origins of these that they were not proposed, and will not be.
pub(crate) fn refuse(proposals: &[Bytes], outbox: &mut Outbox) {
    let mut refused: BTreeMap<(NodeId, u64), Vec<u64>> = BTreeMap::new();
    for (Header { origin, .. }, _) in proposals.iter().flat_map(Header::decode) {
        refused.entry((origin.member, origin.boot_id)).or_default().push(origin.sequence);
    }
    for ((member, boot_id), sequences) in refused {
        outbox.peers.push((member, PeerMessage::Refused { boot_id, sequences }));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_equal_a_set() {
        let mut random = 1u64;
        for _ in 0..200 {
            let (mut ranges, mut set) = (BTreeMap::new(), BTreeSet::new());
            for _ in 0..60 {
                random = random.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
                let number = [random >> 59, u64::MAX - (random >> 60)][(random >> 20 & 1) as usize];
                assert_eq!(add(&mut ranges, number), set.insert(number));
                let all: u64 = ranges.iter().map(|(first, last)| last - first + 1).sum();
                assert_eq!(all, set.len() as u64);
            }
        }
    }

    #[test]
    fn too_many_gaps_are_closed_from_below() {
        let mut ranges = BTreeMap::new();
        for number in (2..=2 * GAPS_MAX as u64 + 2).step_by(2) {
            assert!(add(&mut ranges, number));
        }
        assert_eq!(ranges.len(), GAPS_MAX);
        assert!(!add(&mut ranges, 3), "the lowest gap counts as seen");
        assert!(add(&mut ranges, 5), "the next does not");
    }
}

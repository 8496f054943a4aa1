//! Comparison of the members' states. Members that applied the same entries have equal state, unless memory, a
//! processor or a program is faulty; then what a member shows is wrong, and no checksum tells.
//!
//! Each member tells the others the digest of each checkpoint that it writes: they all write theirs after the
//! same `TakeCheckpoint` entries. The digests are not in the log, because each member judges only itself.

use bytes::Bytes;
use raft::{Index, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// Digests that are kept of each member: a slow one may write a checkpoint long after the others.
const KEPT: usize = 8;

/// The digest of a member's state after one entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateDigest {
    /// The entry after which the checkpoint was written.
    pub checkpoint: Index,
    /// The digest of the state.
    pub digest: u64,
    /// The digests of the checkpoint's data files. Members with equal state have equal files, if they wrote
    /// the same checkpoints before and compress alike. No verdict depends on them.
    pub files: Vec<u64>,
}

/// A difference between the state of this member and those of others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Divergence {
    /// The entry after which the states differ.
    pub checkpoint: Index,
    /// The member that is wrong.
    pub verdict: Verdict,
    /// The data files of this member's checkpoint that some other member does not have.
    pub files: Vec<u64>,
    /// The first and the last key in the first of these files, once it was read.
    pub keys: Option<(Bytes, Bytes)>,
}

/// The member that is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Verdict {
    /// Nobody can tell yet: no majority agrees.
    Undecided,
    /// This one: a majority agrees against it.
    Outvoted,
    /// This one: its memory has changed by itself, as its own checksums tell.
    MemoryChanged,
}

/// How a member's digest compares with those of the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Agreement {
    /// A majority has the same.
    Majority,
    /// A majority has another.
    Minority,
    /// Digests differ, none has a majority, and no other is expected.
    Undecided,
}

/// The digests that were heard of, newest last.
#[derive(Debug, Default)]
pub(crate) struct StateDigests {
    of: BTreeMap<NodeId, Vec<StateDigest>>,
    /// The last difference that was reported.
    reported: Option<(Index, Verdict)>,
    /// The members that told their state when this one first differed and nobody could tell who was wrong. As
    /// long as that is so no others count: one that was away may have got its state from the wrong one.
    witnesses: Option<(Index, BTreeSet<NodeId>)>,
}

impl StateDigests {
    /// Notes the digest of a member, this one or another. Returns the difference that it shows, unless that was
    /// returned before.
    pub(crate) fn note(
        &mut self,
        own: NodeId,
        members: usize,
        from: NodeId,
        digest: StateDigest,
    ) -> Option<Divergence> {
        let checkpoint = digest.checkpoint;
        let of_member = self.of.entry(from).or_default();
        of_member.retain(|known| known.checkpoint != checkpoint);
        of_member.push(digest);
        if of_member.len() > KEPT {
            of_member.remove(0);
        }
        if let Some((_, witnesses)) = self.witnesses.as_mut().filter(|(at, _)| *at == checkpoint) {
            witnesses.insert(from);
        }
        let divergence = self.judge(own, members, checkpoint);
        self.note_witnesses(own, checkpoint, divergence.is_some());
        let divergence = divergence?;
        let found = Some((checkpoint, divergence.verdict));
        (self.reported < found).then(|| self.reported = found).map(|()| divergence)
    }

    /// Forgets what members told that do not count.
    pub(crate) fn retain(&mut self, counts: impl Fn(NodeId) -> bool) {
        self.of.retain(|member, _| counts(*member));
    }

    /// Lets all members count again once a witness is no voter any more: an operator has decided.
    pub(crate) fn note_voters(&mut self, is_voter: impl Fn(NodeId) -> bool) {
        self.witnesses.take_if(|(_, witnesses)| !witnesses.iter().all(|id| is_voter(*id)));
    }

    /// Returns the newest checkpoint that shows how a member compares, and the result. `expected` are
    /// the voters that will send digests, out of a number of `voters`.
    pub(crate) fn agreement(
        &self,
        member: NodeId,
        expected: &[NodeId],
        voters: usize,
    ) -> Option<(Index, Agreement)> {
        self.of.get(&member)?.iter().rev().find_map(|own| {
            let all = self.counted(own.checkpoint);
            let has_majority =
                |digest| 2 * all.iter().filter(|it| it.digest == digest).count() > voters;
            let agreement = match all.iter().find(|it| has_majority(it.digest)) {
                Some(majority) if majority.digest == own.digest => Agreement::Majority,
                Some(_) => Agreement::Minority,
                None if all.iter().all(|it| it.digest == own.digest) => return None,
                None if expected.iter().any(|id| self.told(*id, own.checkpoint).is_none()) => {
                    return None;
                }
                None => Agreement::Undecided,
            };
            Some((own.checkpoint, agreement))
        })
    }

    /// Returns the digests of a checkpoint that count towards a majority.
    fn counted(&self, checkpoint: Index) -> Vec<&StateDigest> {
        let counts = |member: &&NodeId| {
            self.witnesses.as_ref().is_none_or(|(_, witnesses)| witnesses.contains(member))
        };
        self.of.keys().filter(counts).filter_map(|member| self.told(*member, checkpoint)).collect()
    }

    /// Returns what a member told of its state after this entry.
    fn told(&self, member: NodeId, checkpoint: Index) -> Option<&StateDigest> {
        self.of.get(&member)?.iter().find(|digest| digest.checkpoint == checkpoint)
    }

    /// Notes who took part, if nobody can tell who is wrong; forgets that when this member agrees with one of them.
    fn note_witnesses(&mut self, own: NodeId, checkpoint: Index, differs: bool) {
        let told = |member: &NodeId| self.told(*member, checkpoint).map(|told| told.digest);
        let agrees = |member: &NodeId| *member != own && told(member) == told(&own);
        match &self.witnesses {
            None if differs => {
                let members = self.of.keys().filter(|member| told(member).is_some());
                self.witnesses = Some((checkpoint, members.copied().collect()));
            }
            Some((_, witnesses))
                if !differs && told(&own).is_some() && witnesses.iter().any(agrees) =>
            {
                self.witnesses = None;
            }
            _ => {}
        }
    }

    fn judge(&self, own: NodeId, members: usize, checkpoint: Index) -> Option<Divergence> {
        let ours = self.told(own, checkpoint)?;
        let all = self.counted(checkpoint);
        let votes = |for_digest: u64| all.iter().filter(|it| it.digest == for_digest).count();
        let other = all.iter().filter(|it| it.digest != ours.digest);
        let other = other.max_by_key(|it| votes(it.digest))?;
        let verdict = match () {
            () if 2 * votes(other.digest) > members => Verdict::Outvoted,
            () if 2 * votes(ours.digest) > members => return None,
            () => Verdict::Undecided,
        };
        let files = ours.files.iter().copied().filter(|file| !other.files.contains(file)).collect();
        Some(Divergence { checkpoint, verdict, files, keys: None })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns what a member finds when it hears of these digests, one by one; its own is the first.
    fn judges(members: usize, digests: &[u64]) -> String {
        let mut all = StateDigests::default();
        let mut note = |(member, digest): (usize, &u64)| {
            let digest =
                StateDigest { checkpoint: Index(7), digest: *digest, files: vec![*digest] };
            match all.note(NodeId(0), members, NodeId(member as u64), digest) {
                None => '.',
                Some(Divergence { verdict: Verdict::Undecided, .. }) => '?',
                Some(_) => '!',
            }
        };
        digests.iter().enumerate().map(&mut note).collect()
    }

    #[test]
    fn only_a_majority_outvotes() {
        assert_eq!(judges(3, &[1, 1, 1]), "...");
        assert_eq!(judges(3, &[1, 2, 1]), ".?.", "the other one is wrong, and finds out itself");
        assert_eq!(judges(3, &[1, 1, 2]), "...");
        assert_eq!(judges(3, &[1, 2, 2]), ".?!");
        assert_eq!(judges(5, &[1, 2, 2, 2, 2]), ".?.!.", "said once");
        assert_eq!(judges(4, &[1, 2, 2, 1]), ".?..", "split evenly");
        assert_eq!(judges(2, &[1, 2]), ".?");
    }

    #[test]
    fn who_was_away_when_states_parted_does_not_count() {
        let mut all = StateDigests::default();
        let mut note = |checkpoint, member, digest| {
            let digest = StateDigest { checkpoint: Index(checkpoint), digest, files: Vec::new() };
            all.note(NodeId(0), 3, NodeId(member), digest).map(|found| found.verdict)
        };
        assert_eq!([note(7, 0, 1), note(7, 1, 2)], [None, Some(Verdict::Undecided)]);
        // The third one got its state from the second.
        let found = [note(9, 0, 3), note(9, 1, 4), note(9, 2, 4)];
        assert_eq!(found, [None, Some(Verdict::Undecided), None]);
        // It was only late.
        assert_eq!(note(7, 2, 2), None);
        let found = [note(11, 0, 5), note(11, 2, 6), note(11, 1, 6)];
        assert_eq!(found, [None, Some(Verdict::Undecided), Some(Verdict::Outvoted)]);
    }
}

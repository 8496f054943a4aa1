//! Messages between members.

use crate::admissions::{Incarnation, decode_admission};
use crate::entry::{Entry, EntryKind, Index, NUMBER_MAX, NodeId, Position, Term};
use crate::lineage::Mark;
use crate::membership::decode_membership;
use crate::reads::ReadId;
use crate::witnesses::{Proof, Witnesses};
use std::fmt;

/// A message from one member to another. The network may lose, double, delay and reorder messages.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Message {
    /// The sender.
    pub from: NodeId,
    /// The receiver.
    pub to: NodeId,
    /// The sender's term when it sent the message. In a pre-vote, and in a granted answer to one,
    /// the term in which the sender would campaign.
    pub term: Term,
    /// The incarnation of the sender's log. Promises are worth no more than the disk that it names.
    pub incarnation: Incarnation,
    /// The content.
    pub body: Body,
}

/// The content of a message.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Body {
    /// Asks whether the receiver would vote for the sender in this term. Changes nothing at the
    /// receiver (thesis, section 9.6).
    PreVote {
        /// The last entry of the sender's log.
        last: Position,
        /// Whether nothing can have been committed without the sender, as in a cluster of two.
        is_in_every_quorum: bool,
    },
    /// Answers a [`Body::PreVote`].
    PreVoteReply {
        /// Whether the receiver would grant its vote.
        granted: bool,
    },
    /// Asks for a vote (section 5.2). A promise: the sender's term, vote and log are on its disk.
    Vote {
        /// The last entry of the candidate's log.
        last: Position,
        /// Whether the leader asked for this election: then nobody protects it.
        transfer: bool,
        /// Whether nothing can have been committed without the sender, as in a cluster of two.
        is_in_every_quorum: bool,
    },
    /// Answers a [`Body::Vote`]. A granted vote is a promise: it leaves after it is on disk.
    /// Meanwhile a later incarnation of the candidate's log may have begun, with fewer entries, so
    /// the answer repeats what the vote is for.
    VoteReply {
        /// Whether the vote is granted.
        granted: bool,
        /// The last entry of the candidate's log when it asked.
        last: Position,
        /// The incarnation of the candidate's log when it asked.
        candidate: Incarnation,
    },
    /// Carries entries from the leader's log (section 5.3).
    Append {
        /// The position before the first of `entries`. The receiver must hold it.
        prev: Position,
        /// The mark in force at `prev`, if the leader knows it.
        prev_mark: Option<Mark>,
        /// The entries that follow `prev`; none in a probe.
        entries: Vec<Entry>,
        /// The leader's commit index.
        commit: Index,
    },
    /// Accepts a [`Body::Append`]. A promise: the sender's log equals the leader's up to `matched`,
    /// on disk.
    Appended {
        /// The last index that is known to be equal.
        matched: Index,
    },
    /// Rejects a [`Body::Append`] because the sender lacks the entry on which it builds.
    Rejected {
        /// The index of that entry.
        prev: Index,
        /// The last entry that both logs may hold. What follows it in the sender's log, up to
        /// `prev`, is missing or of a later term than the leader's entries there.
        hint: Position,
    },
    /// Asserts that the sender leads, and announces committed entries.
    Heartbeat {
        /// The commit index, no further than what the receiver is known to hold; 0 while the leader
        /// probes the receiver's log.
        commit: Index,
        /// The latest round of read confirmations.
        round: u64,
    },
    /// Answers a [`Body::Heartbeat`]: the sender knew no later leader at that moment.
    HeartbeatReply {
        /// The round of the heartbeat.
        round: u64,
        /// The sender's durable index, beyond which it has committed nothing by itself.
        durable: Option<Index>,
    },
    /// Announces committed entries. Needs no answer.
    Commit {
        /// The commit index, no further than what the receiver is known to hold.
        commit: Index,
    },
    /// Announces that the entries up to `index` are on so many disks that the receiver's would
    /// complete a quorum. Needs no answer.
    CommitIfDurable {
        /// The last of these entries.
        index: Index,
        /// The mark in force at `index`, if the leader knows it.
        mark: Option<Mark>,
        /// The incarnation of the receiver's log that the leader counts.
        receiver: Incarnation,
    },
    /// Asks the leader to confirm a linearizable read.
    ReadRequest {
        /// The sender's token for this read. Never used for another, not even across restarts.
        id: ReadId,
        /// How the read is confirmed if the sender and the leader are no quorum.
        proof: Proof,
    },
    /// Answers a [`Body::ReadRequest`].
    ReadReply {
        /// The token of the request.
        id: ReadId,
        /// The index that a state must have applied to serve the read.
        index: Index,
        /// The mark in force at `index`, if the leader knows it.
        mark: Option<Mark>,
        /// The members that must still confirm the read.
        witnesses: Witnesses,
    },
    /// Asks another follower whether it still follows this leader.
    WitnessRequest {
        /// The token of a read.
        id: ReadId,
        /// The leader that was asked for the read's index.
        leader: NodeId,
    },
    /// Answers a [`Body::WitnessRequest`]: the sender followed that leader at that moment.
    WitnessReply {
        /// The token of the request.
        id: ReadId,
    },
    /// Tells the receiver to campaign at once: leadership is transferred to it (thesis, section
    /// 3.10).
    TimeoutNow,
}

impl Message {
    /// Returns whether a correct peer could have sent this message to `id`. The sender need not be a
    /// member: the receiver may not know yet who joined (thesis, section 4.1). What a stranger says
    /// counts towards no quorum.
    pub(crate) fn is_valid(&self, id: NodeId) -> bool {
        self.to == id
            && self.from != id
            && self.term > Term(0)
            && self.term.0 < NUMBER_MAX
            && self.incarnation.is_valid()
            && match &self.body {
                Body::Append { prev, entries, .. } => is_valid_append(*prev, entries, self.term),
                _ => true,
            }
    }
}

impl Body {
    /// Returns whether the receiver counts this message towards a quorum, so that it must come from
    /// an admitted log.
    pub(crate) fn is_counted(&self) -> bool {
        matches!(
            self,
            Body::PreVoteReply { granted: true }
                | Body::VoteReply { granted: true, .. }
                | Body::Appended { .. }
                | Body::Rejected { .. }
                | Body::HeartbeatReply { .. }
        )
    }

    /// Returns whether only the leader of a term sends this message.
    pub(crate) fn is_of_leader(&self) -> bool {
        matches!(
            self,
            Body::Append { .. }
                | Body::Heartbeat { .. }
                | Body::Commit { .. }
                | Body::CommitIfDurable { .. }
        )
    }
}

/// Returns whether the core can read the entry, as far as it must.
fn is_readable(entry: &Entry) -> bool {
    match entry.kind {
        EntryKind::Noop | EntryKind::Command => true,
        EntryKind::Admission => decode_admission(&entry.payload).is_some(),
        EntryKind::Membership => decode_membership(&entry.payload).is_some(),
    }
}

/// Returns whether `entries` can follow `prev` in the log of a leader of `term`.
fn is_valid_append(prev: Position, entries: &[Entry], term: Term) -> bool {
    let grounded = (prev.index == Index(0)) == (prev.term == Term(0)) && prev.index.0 < NUMBER_MAX;
    let mut before = prev;
    grounded
        && prev.term <= term
        && entries.iter().all(|entry| {
            let after = entry.at.index == before.index.next() && entry.at.term >= before.term;
            before = entry.at;
            after && entry.at.term > Term(0) && entry.at.term <= term && is_readable(entry)
        })
}

impl fmt::Display for Message {
    /// Writes `n1@2 -> n3 Append prev=1@1 [2@2] commit=1`, the notation of scripts and traces.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "n{}@{} -> n{} {}", self.from, self.term, self.to, self.body)
    }
}

impl fmt::Display for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Body::PreVote { last, .. } => write!(f, "PreVote last={last}"),
            Body::PreVoteReply { granted } => write!(f, "PreVoteReply granted={granted}"),
            Body::Vote { last, transfer: false, .. } => write!(f, "Vote last={last}"),
            Body::Vote { last, transfer: true, .. } => write!(f, "Vote last={last} transfer"),
            Body::VoteReply { granted, .. } => write!(f, "VoteReply granted={granted}"),
            Body::Append { prev, entries, commit, .. } => {
                write!(f, "Append prev={prev} {} commit={commit}", Entries(entries))
            }
            Body::Appended { matched } => write!(f, "Appended matched={matched}"),
            Body::Rejected { prev, hint } => write!(f, "Rejected prev={prev} hint={hint}"),
            Body::Heartbeat { commit, round } => {
                write!(f, "Heartbeat commit={commit} round={round}")
            }
            Body::HeartbeatReply { round, durable } => {
                write!(f, "HeartbeatReply round={round}")?;
                durable.map_or(Ok(()), |durable| write!(f, " durable={durable}"))
            }
            Body::Commit { commit } => write!(f, "Commit commit={commit}"),
            Body::CommitIfDurable { index, .. } => write!(f, "CommitIfDurable index={index}"),
            Body::ReadRequest { id, proof: Proof::Round } => write!(f, "ReadRequest id={}", id.0),
            Body::ReadRequest { id, proof } => write!(f, "ReadRequest id={} proof={proof:?}", id.0),
            Body::ReadReply { id, index, witnesses, .. } => {
                write!(f, "ReadReply id={} index={index}{witnesses}", id.0)
            }
            Body::WitnessRequest { id, .. } => write!(f, "WitnessRequest id={}", id.0),
            Body::WitnessReply { id } => write!(f, "WitnessReply id={}", id.0),
            Body::TimeoutNow => write!(f, "TimeoutNow"),
        }
    }
}

/// Shows entries by their positions: `[2@1 3@1]`.
pub(crate) struct Entries<'a>(pub &'a [Entry]);

impl fmt::Display for Entries<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[")?;
        for (i, entry) in self.0.iter().enumerate() {
            write!(f, "{}{}", if i > 0 { " " } else { "" }, entry.at)?;
        }
        f.write_str("]")
    }
}

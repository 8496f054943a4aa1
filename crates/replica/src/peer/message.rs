//! Messages between members: what they cost, which may overtake others, and what they are on the wire.
//! What does not read as a message is named and dropped: a peer's nonsense is never trusted.

use crate::checkpoint::chunk::{Chunk, ChunkId};
use crate::checkpoint::digests::StateDigest;
use crate::health::report::HealthReport;
use crate::leases::{LeaseAges, LeaseAgesRequest, Renew, Renewed};
use crate::peer::log_summary::LogSummary;
use crate::peer::raft_wire::{decode_raft, encode_raft};
use crate::state::entry::{Header, UnknownEntry};
use bytes::Bytes;
use proto::fields;
use raft::{Body, Incarnation, Index, Message, NodeId, Term};
use std::fmt;
use wire::peer as pb;

/// The most bytes of a long message that leave together, and of short messages that leave in one
/// frame. At 1 MB/s it takes 32 ms, a third of a heartbeat's interval; smaller pieces cost fast links
/// a system call each for no visible gain on slow ones.
pub const PIECE_BYTES_MAX: usize = 32 << 10;

/// A message between members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PeerMessage {
    /// Consensus.
    Raft(raft::Message),
    /// Please propose these, if you lead in this term.
    Forward {
        /// The term in which the sender knows the receiver to lead.
        term: Term,
        /// Sealed entries.
        proposals: Vec<Bytes>,
    },
    /// These were not proposed: the receiver of the forward did not lead in its term.
    Refused {
        /// The boot id of the origin.
        boot_id: u64,
        /// The numbers of its requests.
        sequences: Vec<u64>,
    },
    /// There is a checkpoint after the entry of this index, for a peer that needs entries which are gone
    /// from the leader's log.
    Offer(Index),
    /// Please send this chunk of a checkpoint.
    ChunkRequest(ChunkId),
    /// A chunk that was asked for.
    Chunk(Chunk),
    /// The sender has written a checkpoint of this state.
    StateDigest(StateDigest),
    /// Please note that leases were renewed.
    Renew(Renew),
    /// The renewals are noted.
    Renewed(Renewed),
    /// When were leases renewed?
    LeaseAgesRequest(LeaseAgesRequest),
    /// The answer to that.
    LeaseAges(LeaseAges),
    /// The sender's log summary has changed since the handshake.
    LogSummary(Box<LogSummary>),
    /// The leader asks whether the receiver is ready to vote, or to leave.
    ReadinessRequest(pb::ReadinessRequest),
    /// The response to that.
    Readiness(pb::Readiness),
    /// The sender's report on its health.
    HealthReport(HealthReport),
}

impl PeerMessage {
    /// About what the message costs in memory and on the wire, in bytes; not less than on the wire.
    pub fn bytes(&self) -> usize {
        match self {
            PeerMessage::Raft(Message { body: Body::Append { entries, .. }, .. }) => {
                entries.iter().map(|entry| entry.payload.len() + 64).sum::<usize>() + 128
            }
            PeerMessage::Raft(Message { body: Body::ReadReply { witnesses, .. }, .. }) => {
                40 * witnesses.among.len() + 128
            }
            PeerMessage::Raft(_) => 128,
            PeerMessage::Forward { proposals, .. } => {
                proposals.iter().map(|proposal| proposal.len() + 32).sum::<usize>() + 64
            }
            PeerMessage::Refused { sequences, .. } => 10 * sequences.len() + 64,
            PeerMessage::Offer(_) | PeerMessage::ChunkRequest(_) => 64,
            PeerMessage::StateDigest(state) => 8 * state.files.len() + 64,
            PeerMessage::Chunk(chunk) => chunk.bytes.len() + 96,
            PeerMessage::Renew(renew) => renew.bytes(),
            PeerMessage::Renewed(renewed) => renewed.bytes(),
            PeerMessage::LeaseAgesRequest(_)
            | PeerMessage::ReadinessRequest(_)
            | PeerMessage::Readiness(_) => 64,
            PeerMessage::LeaseAges(ages) => ages.bytes(),
            PeerMessage::LogSummary(summary) => summary.bytes(),
            PeerMessage::HealthReport(report) => report.bytes(),
        }
    }

    /// Whether the message overtakes appends and forwards. It is no longer than a piece.
    pub fn is_urgent(&self) -> bool {
        match self {
            PeerMessage::Raft(message) => !matches!(message.body, Body::Append { .. }),
            PeerMessage::Forward { .. } | PeerMessage::Chunk(_) | PeerMessage::LogSummary(_) => {
                false
            }
            PeerMessage::Offer(_)
            | PeerMessage::ChunkRequest(_)
            | PeerMessage::LeaseAgesRequest(_)
            | PeerMessage::ReadinessRequest(_)
            | PeerMessage::Readiness(_)
            | PeerMessage::HealthReport(_) => true,
            PeerMessage::Refused { .. }
            | PeerMessage::StateDigest(_)
            | PeerMessage::Renew(_)
            | PeerMessage::Renewed(_)
            | PeerMessage::LeaseAges(_) => self.bytes() <= PIECE_BYTES_MAX,
        }
    }

    /// Returns the answer to proposals that never reached the receiver: a transport that knows
    /// that it did not send a message gives this back in its place. `None` if nobody waits for it.
    pub fn refusal(&self) -> Option<PeerMessage> {
        let PeerMessage::Forward { proposals, .. } = self else { return None };
        let headers = proposals.iter().filter_map(|encoded| Header::decode(encoded).ok());
        let origins: Vec<_> = headers.map(|(header, _)| header.origin).collect();
        let boot_id = origins.first()?.boot_id;
        let sequences = origins.iter().map(|origin| origin.sequence).collect();
        Some(PeerMessage::Refused { boot_id, sequences })
    }

    /// Writes the message.
    pub fn encode(self) -> pb::PeerMessage {
        use pb::peer_message::Message as Kind;
        let message = match self {
            PeerMessage::Raft(message) => Kind::Raft(encode_raft(message)),
            PeerMessage::Forward { term, proposals } => {
                Kind::Forward(pb::Forward { term: term.0, proposals })
            }
            PeerMessage::Refused { boot_id, sequences } => {
                Kind::Refused(pb::Refused { boot_id, sequences })
            }
            PeerMessage::Offer(index) => Kind::Offer(pb::Offer { index: index.0 }),
            PeerMessage::ChunkRequest(id) => Kind::ChunkRequest(encode_chunk_id(id)),
            PeerMessage::Chunk(Chunk { id, len, bytes }) => {
                Kind::Chunk(pb::Chunk { request: Some(encode_chunk_id(id)), len, bytes })
            }
            PeerMessage::StateDigest(StateDigest { checkpoint, digest, files }) => {
                Kind::StateDigest(pb::StateDigest { checkpoint: checkpoint.0, digest, files })
            }
            PeerMessage::Renew(renew) => Kind::Renew(renew.encode()),
            PeerMessage::Renewed(renewed) => Kind::Renewed(renewed.encode()),
            PeerMessage::LeaseAgesRequest(request) => Kind::LeaseAgesRequest(request.encode()),
            PeerMessage::LeaseAges(ages) => Kind::LeaseAges(ages.encode()),
            PeerMessage::LogSummary(summary) => Kind::Standing(summary.encode(String::new())),
            PeerMessage::ReadinessRequest(request) => Kind::ReadinessRequest(request),
            PeerMessage::Readiness(readiness) => Kind::Readiness(readiness),
            PeerMessage::HealthReport(report) => Kind::Vitals(report.encode()),
        };
        pb::PeerMessage { message: Some(message) }
    }

    /// Reads a message that came from `from` for `to`, on a stream whose handshake named that incarnation of the
    /// sender's log.
    ///
    /// # Errors
    /// Why it cannot be read.
    pub fn decode(
        from: NodeId,
        to: NodeId,
        incarnation: Incarnation,
        message: pb::PeerMessage,
    ) -> Result<PeerMessage, Unreadable> {
        use pb::peer_message::Message as Kind;
        match message.message.ok_or_else(nothing)? {
            Kind::Raft(message) if message.from == from.0 && message.to == to.0 => {
                decode_raft(message, incarnation).map(PeerMessage::Raft)
            }
            Kind::Raft(_) => Err(Unreadable::Misaddressed),
            Kind::Forward(pb::Forward { term, proposals }) => {
                Ok(PeerMessage::Forward { term: Term(term), proposals })
            }
            Kind::Refused(pb::Refused { boot_id, sequences }) => {
                Ok(PeerMessage::Refused { boot_id, sequences })
            }
            Kind::Offer(pb::Offer { index }) => Ok(PeerMessage::Offer(Index(index))),
            Kind::ChunkRequest(id) => Ok(PeerMessage::ChunkRequest(decode_chunk_id(&id))),
            Kind::Chunk(pb::Chunk { request, len, bytes }) => {
                let id = decode_chunk_id(&request.ok_or_else(nothing)?);
                Ok(PeerMessage::Chunk(Chunk { id, len, bytes }))
            }
            Kind::StateDigest(pb::StateDigest { checkpoint, digest, files }) => {
                let checkpoint = Index(checkpoint);
                Ok(PeerMessage::StateDigest(StateDigest { checkpoint, digest, files }))
            }
            Kind::Renew(renew) => Ok(PeerMessage::Renew(Renew::decode(renew))),
            Kind::Renewed(renewed) => Ok(PeerMessage::Renewed(Renewed::decode(renewed))),
            Kind::LeaseAgesRequest(request) => {
                Ok(PeerMessage::LeaseAgesRequest(LeaseAgesRequest::decode(request)))
            }
            Kind::LeaseAges(ages) => Ok(PeerMessage::LeaseAges(LeaseAges::decode(ages))),
            Kind::Standing(hello) if hello.from == from.0 => {
                Ok(PeerMessage::LogSummary(Box::new(LogSummary::decode(&hello))))
            }
            Kind::Standing(_) => Err(Unreadable::Misaddressed),
            Kind::ReadinessRequest(request) => Ok(PeerMessage::ReadinessRequest(request)),
            Kind::Readiness(readiness) => Ok(PeerMessage::Readiness(readiness)),
            Kind::Vitals(report) => Ok(PeerMessage::HealthReport(HealthReport::decode(report))),
        }
    }

    /// The first of the requests that the message forwards which this release does not know. The
    /// replica proposes none of those.
    pub fn unknown_request(&self) -> Option<Unreadable> {
        let PeerMessage::Forward { proposals, .. } = self else { return None };
        let unknown = proposals.iter().find_map(|request| Header::decode(request).err());
        unknown.map(Unreadable::Request)
    }
}

/// How many entries, requests or refusals a message has, counted without decoding it.
pub(crate) fn elements(message: &[u8]) -> usize {
    let count = |(kind, content)| match kind {
        1 => fields(content).map(|(_, body)| fields(body).count()).sum(),
        2 => fields(content).count(),
        // Numbers of up to ten bytes, which become eight.
        3 => content.len() / 10,
        // Digests, of which eight bytes are one.
        7 => content.len() / 8,
        // Leases, and short numbers that become eight bytes.
        8..=12 | 15 => content.len(),
        _ => 0,
    };
    fields(message).map(count).sum()
}

/// One line for traces, without what makes a message long.
impl fmt::Display for PeerMessage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PeerMessage::Raft(message) => message.fmt(f),
            PeerMessage::Forward { term, proposals } => {
                write!(f, "Forward term={term} {}", proposals.len())
            }
            PeerMessage::Chunk(Chunk { id, len, bytes }) => {
                write!(f, "{id:?}: {} of {len} bytes", bytes.len())
            }
            others => write!(f, "{others:?}"),
        }
    }
}

fn encode_chunk_id(id: ChunkId) -> pb::ChunkRequest {
    let ChunkId { checkpoint, file, offset } = id;
    pb::ChunkRequest { checkpoint: checkpoint.0, file, offset }
}

fn decode_chunk_id(id: &pb::ChunkRequest) -> ChunkId {
    ChunkId { checkpoint: Index(id.checkpoint), file: id.file, offset: id.offset }
}

/// Something a peer sent that cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Unreadable {
    /// A message that claims to be from or for another member than those of its stream.
    Misaddressed,
    /// A kind of message that only a newer release knows.
    Message {
        /// The number, and where it counts.
        kind: String,
    },
    /// A kind of entry that only a newer release knows.
    Entry {
        /// The number.
        kind: u32,
    },
    /// A forwarded request that only a newer release knows.
    Request(UnknownEntry),
}

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Unreadable::Misaddressed => {
                return f.write_str("a message with the wrong sender or recipient; it was dropped");
            }
            Unreadable::Message { kind } => write!(f, "a message of kind {kind},")?,
            Unreadable::Entry { kind } => write!(f, "entries of kind {kind}")?,
            Unreadable::Request(UnknownEntry { version, kind }) => {
                write!(f, "a request of layout {version}, kind {kind}")?;
            }
        }
        let advice = "it was dropped: start the newer release on this member too";
        write!(f, " that this release does not know; {advice}")
    }
}

/// A message that says nothing; who assembles frames has named those of newer releases.
pub(super) fn nothing() -> Unreadable {
    Unreadable::Message { kind: "none".to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::leases::{LeaseAge, Relay, Remembers, RenewalId};
    use raft::{Entry, EntryKind, Mark, Position, Proof, ReadId, Witnesses};
    use std::time::Duration;
    use store::LeaseId;

    /// Not on the wire with each message: the handshake of the stream has it.
    const LIFE: Incarnation = Incarnation { start: 3, id: u64::MAX };

    fn all_bodies() -> Vec<Body> {
        let at = Position::new(Term(3), Index(7));
        let entry = |kind| Entry { at, kind, payload: Bytes::from_static(b"x") };
        vec![
            Body::PreVote { last: at, is_in_every_quorum: true },
            Body::PreVoteReply { granted: true },
            Body::Vote { last: at, transfer: true, is_in_every_quorum: true },
            Body::VoteReply { granted: true, last: at, candidate: LIFE },
            Body::Append {
                prev: Position::default(),
                prev_mark: Mark::of_number(8),
                entries: vec![entry(EntryKind::Noop), entry(EntryKind::Command)],
                commit: Index(6),
            },
            Body::Appended { matched: Index(7) },
            Body::Rejected { prev: Index(8), hint: at },
            Body::Heartbeat { commit: Index(7), round: 9 },
            Body::HeartbeatReply { round: 9, durable: None },
            Body::HeartbeatReply { round: 9, durable: Some(Index(0)) },
            Body::Commit { commit: Index(7) },
            Body::CommitIfDurable { index: Index(7), mark: Mark::of_number(9), receiver: LIFE },
            Body::ReadRequest { id: ReadId(u64::MAX), proof: Proof::Round },
            Body::ReadRequest { id: ReadId(1), proof: Proof::Witnesses },
            Body::ReadRequest { id: ReadId(1), proof: Proof::Either },
            Body::ReadReply {
                id: ReadId(1),
                index: Index(7),
                mark: Mark::of_number(9),
                witnesses: Witnesses { needed: 2, among: vec![(NodeId(u64::MAX), LIFE); 9] },
            },
            Body::WitnessRequest { id: ReadId(1), leader: NodeId(3) },
            Body::WitnessReply { id: ReadId(1) },
            Body::TimeoutNow,
        ]
    }

    fn of_leases(len: usize) -> [PeerMessage; 4] {
        let (term, round, lease) = (Term(u64::MAX), u64::MAX, LeaseId(-7));
        let (leases, after, applied) = (vec![lease; len], Some(lease), Index(u64::MAX));
        let (renewal, age) =
            (RenewalId { index: applied, sequence: round }, Duration::from_millis(round));
        let ages = vec![LeaseAge { lease, renewal, age }; len];
        let (renewal, voters) = (Some(renewal), raft::Membership::new([NodeId(1)]));
        [
            PeerMessage::Renew(Renew {
                term,
                round,
                leases: leases.clone(),
                asked: leases,
                renewal,
                origin: Some(NodeId(u64::MAX)),
            }),
            PeerMessage::Renewed(Renewed {
                term,
                round,
                statuses: Some(vec![i64::MIN; len]),
                membership: Some(voters.clone()),
                renewal,
                relay: Some(Relay { origin: NodeId(u64::MAX), noted_by: NodeId(u64::MAX - 1) }),
            }),
            PeerMessage::LeaseAgesRequest(LeaseAgesRequest { term, round, applied, after }),
            PeerMessage::LeaseAges(LeaseAges {
                round,
                term,
                after,
                ages,
                is_last: true,
                remembers: Remembers::Told(vec![voters; 2]),
                leaderless: Some(age),
            }),
        ]
    }

    #[test]
    fn every_message_survives_the_wire() {
        let chunk = |file| ChunkId { checkpoint: Index(7), file, offset: 8 };
        let (from, to) = (NodeId(u64::MAX), NodeId(2));
        let raft = all_bodies().into_iter().map(|body| {
            PeerMessage::Raft(Message { from, to, term: Term(4), incarnation: LIFE, body })
        });
        let others = [
            PeerMessage::Forward { term: Term(1), proposals: vec![Bytes::from_static(b"p")] },
            PeerMessage::Refused { boot_id: 5, sequences: vec![1, 2] },
            PeerMessage::Offer(Index(7)),
            PeerMessage::ChunkRequest(chunk(None)),
            PeerMessage::Chunk(Chunk { id: chunk(Some(0)), len: 9, bytes: Bytes::from("chunk") }),
            PeerMessage::StateDigest(StateDigest {
                checkpoint: Index(7),
                digest: u64::MAX,
                files: vec![1, 2],
            }),
            PeerMessage::HealthReport(HealthReport {
                impairments: crate::Impairments::of(|_| true),
                following: crate::FollowingHealth { refuses_clients: true, lacks_source: false },
                ailment: Some(crate::Ailment::DiskStalled),
                lacks_quorum: true,
                reached: Index(7),
                priority: 100,
                heard: [(to, Index(6))].into(),
                capacity: crate::Capacity {
                    quotas: store::Footprint { size: u64::MAX, memory: u64::MAX - 1 },
                    volume_share_bytes: Some(12),
                    keeps_all_history: true,
                    fitted: (13, store::Footprint { size: 14, memory: 15 }),
                },
                declared: crate::Declared {
                    is_contested: false,
                    retention: crate::Retention { seconds: 8, bases_min: 9 },
                    compaction: 10,
                    reservation: Some(crate::Reservation { member: to, is_granted: true }),
                    is_split: true,
                    has_root_password: true,
                },
                second: 11,
            }),
        ];
        for message in raft.chain(others).chain(of_leases(2)) {
            assert_eq!(PeerMessage::decode(from, to, LIFE, message.clone().encode()), Ok(message));
        }
    }

    #[test]
    fn the_cost_is_not_below_the_length_on_the_wire() {
        let (from, to) = (NodeId(u64::MAX), NodeId(u64::MAX));
        let at = Position::new(Term(u64::MAX), Index(u64::MAX));
        let entry = Entry { at, kind: EntryKind::Command, payload: vec![1; 5000].into() };
        let append = Body::Append {
            prev: at,
            prev_mark: Mark::of_number(u64::MAX),
            entries: vec![entry; 7],
            commit: Index(u64::MAX),
        };
        let mut bodies = all_bodies();
        bodies.push(append);
        let raft = bodies.into_iter().map(|body| {
            let (term, incarnation) = (Term(u64::MAX), LIFE);
            PeerMessage::Raft(Message { from, to, term, incarnation, body })
        });
        let proposals = vec![Bytes::from(vec![1; 5000]); 7];
        let (checkpoint, file, offset) = (Index(u64::MAX), Some(u64::MAX), u64::MAX);
        let chunk = ChunkId { checkpoint, file, offset };
        let others = [
            PeerMessage::Forward { term: Term(u64::MAX), proposals },
            PeerMessage::Refused { boot_id: u64::MAX, sequences: vec![u64::MAX; 7] },
            PeerMessage::Offer(Index(u64::MAX)),
            PeerMessage::ChunkRequest(chunk),
            PeerMessage::Chunk(Chunk { id: chunk, len: u64::MAX, bytes: vec![1; 5000].into() }),
            PeerMessage::StateDigest(StateDigest {
                checkpoint: Index(u64::MAX),
                digest: u64::MAX,
                files: vec![u64::MAX; 7],
            }),
        ];
        for message in raft.chain(others).chain(of_leases(7)) {
            let cost = message.bytes();
            let batch = pb::Batch { messages: vec![message.encode()] };
            assert!(prost::Message::encoded_len(&batch) <= cost);
        }
    }

    #[test]
    fn what_claims_another_origin_or_is_of_an_unknown_kind_is_named() {
        let (from, to) = (NodeId(1), NodeId(2));
        let message = |from, to| {
            let body = Body::TimeoutNow;
            PeerMessage::Raft(Message { from, to, term: Term(1), incarnation: LIFE, body }).encode()
        };
        assert!(PeerMessage::decode(from, to, LIFE, message(from, to)).is_ok());
        assert_eq!(
            PeerMessage::decode(from, to, LIFE, message(NodeId(3), to)),
            Err(Unreadable::Misaddressed)
        );
        assert_eq!(
            PeerMessage::decode(from, to, LIFE, message(from, NodeId(3))),
            Err(Unreadable::Misaddressed)
        );
        let unknown = pb::PeerMessage { message: None };
        assert_eq!(PeerMessage::decode(from, to, LIFE, unknown), Err(nothing()));
        let entry = pb::Entry { term: 1, index: 1, kind: 99, payload: Bytes::new() };
        let append = pb::Append { entries: vec![entry], ..pb::Append::default() };
        let body = Some(pb::raft::Body::Append(append));
        let raft = pb::Raft { from: 1, to: 2, term: 1, body };
        let message = Some(pb::peer_message::Message::Raft(raft));
        let why = PeerMessage::decode(from, to, LIFE, pb::PeerMessage { message })
            .expect_err("it is unknown");
        assert_eq!(
            why.to_string(),
            "entries of kind 99 that this release does not know; it was dropped: start the newer \
             release on this member too"
        );
    }

    #[test]
    fn a_forwarded_request_of_a_newer_release_is_named() {
        let request = |kind| {
            let mut request = vec![0; 40];
            (request[0], request[1]) = (1, kind);
            Bytes::from(request)
        };
        let forward = |proposals| PeerMessage::Forward { term: Term(1), proposals };
        assert_eq!(forward(vec![request(1), request(2)]).unknown_request(), None);
        let newer = forward(vec![request(1), request(77)]).unknown_request();
        let why = newer.expect("it is unknown").to_string();
        assert!(why.starts_with("a request of layout 1, kind 77 that"), "{why}");
    }
}

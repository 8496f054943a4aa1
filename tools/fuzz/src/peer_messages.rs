//! Messages of the consensus protocol that no honest peer would send.

use crate::input::Input;
use bytes::Bytes;
use raft::*;
use std::collections::VecDeque;

/// Steps one member of three through ticks, writes that complete and messages with arbitrary contents.
///
/// The member's own rules hold, whatever its peers say, and what it applied it never applies again.
pub fn peer_messages(input: &[u8]) {
    let mut input = Input::new(input);
    let mut member = Receiver::new();
    while !input.is_empty() {
        let node = &mut member.node;
        let step = input.byte();
        match if step < 252 { step % 12 } else { step } {
            252 => node.use_fast_paths(),
            253 => node.overlap_reads(),
            254 => node.alive(peer(&mut input)),
            255 => node.resumed(),
            0 => (0..input.byte() % 32).for_each(|_| node.tick()),
            1 => drop(node.propose(vec![Bytes::copy_from_slice(input.string())])),
            2 => drop(node.read(ReadId(number(&mut input)))),
            3 => drop(node.transfer(Some(peer(&mut input)))),
            4 => node.disconnected(peer(&mut input)),
            5 => node.connected(peer(&mut input)),
            6 => member.is_slow = !member.is_slow,
            _ => node.step(message(&mut input)),
        }
        member.carry_out();
    }
}

/// The member, and its disk.
struct Receiver {
    node: Node,
    log: Vec<Entry>,
    writing: VecDeque<Ticket>,
    is_slow: bool,
    applied: u64,
}

impl Receiver {
    fn new() -> Receiver {
        let config = Config {
            id: NodeId(1),
            election_ticks: 5,
            heartbeat_ticks: 1,
            silence_ticks_min: Some(3),
            seed: 1,
            pre_vote: true,
            check_quorum: true,
            append_bytes_max: 64,
            inflight_bytes_max: 256,
            tail_bytes_max: 64,
        };
        let node = Node::new(config, Membership::new((1..=3).map(NodeId)), Restored::default());
        Receiver { node, log: Vec::new(), writing: VecDeque::new(), is_slow: false, applied: 0 }
    }

    /// Does what the member asks for, until it asks for nothing more.
    fn carry_out(&mut self) {
        loop {
            let ready = self.node.ready();
            if ready.is_empty() && (self.is_slow || self.writing.is_empty()) {
                return;
            }
            for entry in &ready.committed {
                self.applied += 1;
                assert_eq!(entry.at.index.0, self.applied, "each index is applied once, in order");
            }
            if let Some(persist) = ready.persist {
                if let Some(first) = persist.entries.first() {
                    self.log.truncate(first.at.index.0 as usize - 1);
                    assert_eq!(first.at.index.0, self.log.len() as u64 + 1, "the log has no gaps");
                }
                self.log.extend(persist.entries);
                self.writing.push_back(persist.ticket);
            }
            if !self.is_slow {
                self.writing.drain(..).for_each(|ticket| self.node.persisted(ticket));
            }
            for fetch in ready.fetches {
                let entries = &self.log[fetch.from.0 as usize - 1..fetch.to.0 as usize];
                self.node.fetched(fetch, entries.to_vec());
            }
        }
    }
}

fn peer(input: &mut Input<'_>) -> NodeId {
    NodeId(2 + u64::from(input.byte() % 2))
}

/// Mostly a small number, for those meet.
fn number(input: &mut Input<'_>) -> u64 {
    match input.byte() {
        255 => u64::MAX,
        254 => u64::MAX / 2,
        byte => u64::from(byte % 16),
    }
}

fn position(input: &mut Input<'_>) -> Position {
    Position::new(Term(number(input)), Index(number(input)))
}

fn read(input: &mut Input<'_>) -> Body {
    let id = ReadId(number(input));
    match input.byte() % 6 {
        0 => Body::ReadRequest { id, proof: raft::Proof::Round },
        1 => Body::ReadRequest { id, proof: raft::Proof::Witnesses },
        2 => Body::ReadRequest { id, proof: raft::Proof::Either },
        3 => Body::WitnessRequest { id, leader: peer(input) },
        4 => Body::WitnessReply { id },
        _ => Body::ReadReply {
            id,
            index: Index(number(input)),
            mark: raft::Mark::of_number(number(input)),
            witnesses: raft::Witnesses {
                needed: usize::from(input.byte() % 3),
                among: vec![(peer(input), Incarnation::default())],
            },
        },
    }
}

fn message(input: &mut Input<'_>) -> Message {
    let from = peer(input);
    let term = Term(number(input));
    let body = match input.byte() % 13 {
        0 => Body::PreVote { last: position(input), is_in_every_quorum: input.byte() > 127 },
        1 => Body::PreVoteReply { granted: input.byte() > 63 },
        2 => Body::Vote {
            last: position(input),
            transfer: input.byte() > 127,
            is_in_every_quorum: input.byte() > 127,
        },
        3 => Body::VoteReply {
            granted: input.byte() > 63,
            last: position(input),
            candidate: Incarnation::default(),
        },
        4 | 5 => append(input),
        6 => Body::Appended { matched: Index(number(input)) },
        7 => Body::Rejected { prev: Index(number(input)), hint: position(input) },
        8 => Body::Heartbeat { commit: Index(number(input)), round: number(input) },
        9 => Body::HeartbeatReply { round: number(input), durable: Some(Index(number(input))) },
        10 => match input.byte() % 2 {
            0 => Body::Commit { commit: Index(number(input)) },
            _ => Body::CommitIfDurable {
                index: Index(number(input)),
                mark: raft::Mark::of_number(number(input)),
                receiver: Incarnation::default(),
            },
        },
        11 => read(input),
        _ => Body::TimeoutNow,
    };
    Message { from, to: NodeId(1), term, incarnation: Incarnation::default(), body }
}

/// An append whose entries mostly follow each other.
fn append(input: &mut Input<'_>) -> Body {
    let prev = position(input);
    let shape = input.byte();
    let mut at = prev;
    let entries = (0..shape % 4).map(|_| {
        at = match shape / 64 {
            0 => position(input),
            _ => Position::new(at.term.max(Term(number(input))), Index(at.index.0.wrapping_add(1))),
        };
        Entry { at, kind: EntryKind::Command, payload: Bytes::copy_from_slice(input.string()) }
    });
    Body::Append {
        prev,
        entries: entries.collect(),
        commit: Index(number(input)),
        prev_mark: raft::Mark::of_number(number(input)),
    }
}

//! Tests of `queue.rs`.

use super::*;
use crate::state::entry::{Origin, Proposal};
use crate::state::kind::RequestKind;
use raft::{Entry, EntryKind, NodeId, Position};

fn raft(term: u64, body: Body) -> PeerMessage {
    let incarnation = raft::Incarnation::default();
    let (from, to, term) = (NodeId(1), NodeId(2), Term(term));
    PeerMessage::Raft(Message { from, to, term, incarnation, body })
}

fn heartbeat(round: u64) -> PeerMessage {
    raft(1, Body::Heartbeat { commit: Index(0), round })
}

/// An append of `count` entries of so many bytes after index `prev`.
fn append(term: u64, prev: u64, count: u64, bytes: usize, commit: u64) -> PeerMessage {
    let entry = |index| Entry {
        at: Position::new(Term(term), Index(index)),
        kind: EntryKind::Command,
        payload: vec![index as u8; bytes].into(),
    };
    let entries = (prev + 1..=prev + count).map(entry).collect();
    let prev = Position::new(Term(term), Index(prev));
    raft(term, Body::Append { prev, prev_mark: None, entries, commit: Index(commit) })
}

fn forward(sequence: u64, bytes: usize) -> PeerMessage {
    let proposal = Proposal::encoded(RequestKind::Put, &vec![7; bytes]);
    let origin = Origin { member: NodeId(1), boot_id: 9, sequence };
    PeerMessage::Forward { term: Term(1), proposals: vec![proposal.encode(origin)] }
}

fn refused(sequence: u64) -> PeerMessage {
    PeerMessage::Refused { boot_id: 9, sequences: vec![sequence] }
}

/// A queue whose stream 1 is in use, and has said so.
fn open() -> PeerQueue {
    let mut queue = PeerQueue::default();
    assert!(queue.open(1));
    queue.heard();
    assert_eq!(next(&mut queue), NextFrame::Batch(Vec::new()));
    queue
}

/// Encodes a message as zeros: as many as it costs.
fn encode(message: PeerMessage) -> Bytes {
    vec![0; message.bytes()].into()
}

fn next(queue: &mut PeerQueue) -> NextFrame {
    let ready = queue.is_ready(1);
    let frame = queue.next_frame(1, encode);
    assert_eq!(ready, frame != NextFrame::Wait);
    frame
}

/// All messages that leave whole, and how many bytes leave in pieces.
fn drain(queue: &mut PeerQueue) -> (Vec<PeerMessage>, usize) {
    let (mut whole, mut pieces) = (Vec::new(), 0);
    loop {
        match next(queue) {
            NextFrame::Batch(batch) => whole.extend(batch),
            NextFrame::Part { bytes, .. } => pieces += bytes.len(),
            NextFrame::Wait | NextFrame::Ended => return (whole, pieces),
        }
    }
}

fn is_empty(queue: &PeerQueue) -> bool {
    queue.urgent.bytes + queue.bulk.bytes == 0
        && queue.urgent.messages.is_empty()
        && queue.bulk.messages.is_empty()
        && queue.begun.is_none()
}

#[test]
fn a_long_message_leaves_in_pieces_and_urgent_ones_pass_between_them() {
    let mut queue = open();
    let long = append(1, 0, 1, 3 * PIECE_BYTES_MAX, 0);
    let cost = long.bytes();
    assert_eq!(queue.push(long), None);
    let mut sent = 0;
    for round in 0.. {
        queue.push(heartbeat(round));
        assert_eq!(next(&mut queue), NextFrame::Batch(vec![heartbeat(round)]));
        let NextFrame::Part { bytes, rest } = next(&mut queue) else { panic!("a piece") };
        assert!(!bytes.is_empty() && bytes.len() <= PIECE_BYTES_MAX);
        sent += bytes.len();
        assert_eq!(sent + rest, cost);
        if rest == 0 {
            break;
        }
    }
    assert_eq!(next(&mut queue), NextFrame::Wait);
    assert!(is_empty(&queue));
}

#[test]
fn short_messages_leave_together_urgent_ones_first_and_in_order() {
    let mut queue = open();
    let sent = [forward(1, 100), heartbeat(1), append(1, 0, 1, 10, 0), heartbeat(2), refused(5)];
    sent.iter().for_each(|message| assert_eq!(queue.push(message.clone()), None));
    let [forwarded, first, appended, second, refused] = sent;
    assert_eq!(
        next(&mut queue),
        NextFrame::Batch(vec![first, second, refused, forwarded, appended])
    );
    assert!(is_empty(&queue));
}

#[test]
fn what_follows_a_long_message_in_its_lane_waits_for_all_of_it() {
    let mut queue = open();
    queue.push(forward(1, 2 * PIECE_BYTES_MAX));
    queue.push(forward(2, 10));
    for _ in 0..2 {
        assert!(matches!(next(&mut queue), NextFrame::Part { rest: 1.., .. }));
    }
    assert!(matches!(next(&mut queue), NextFrame::Part { rest: 0, .. }));
    assert_eq!(next(&mut queue), NextFrame::Batch(vec![forward(2, 10)]));
}

#[test]
fn a_full_lane_drops_the_newest_and_the_other_lane_goes_on() {
    let mut queue = open();
    let bytes = 8 << 20;
    let kept = (BULK_BYTES_MAX / forward(0, bytes).bytes()) as u64;
    for sequence in 0..kept {
        assert_eq!(queue.push(forward(sequence, bytes)), None);
    }
    assert_eq!(queue.push(forward(kept, bytes)), Some(refused(kept)));
    assert!(queue.bulk.bytes <= BULK_BYTES_MAX);
    let urgent = (URGENT_BYTES_MAX / heartbeat(0).bytes()) as u64;
    for round in 0..urgent + 3 {
        assert_eq!(queue.push(heartbeat(round)), None);
    }
    let (whole, pieces) = drain(&mut queue);
    let rounds: Vec<_> = (0..urgent).map(heartbeat).collect();
    assert!(whole == rounds);
    assert_eq!(pieces, kept as usize * forward(0, bytes).bytes());
}

#[test]
fn lower_limits_keep_what_waits_and_drop_what_comes() {
    let mut queue = open();
    assert_eq!(queue.push(forward(1, 1000)), None);
    queue.push(heartbeat(1));
    let (urgent_bytes_max, bulk_bytes_max) = (heartbeat(1).bytes(), 1000);
    queue.set_limits(QueueLimits { urgent_bytes_max, bulk_bytes_max });
    queue.push(heartbeat(2));
    assert_eq!(queue.push(forward(2, 10)), Some(refused(2)));
    assert_eq!(next(&mut queue), NextFrame::Batch(vec![heartbeat(1), forward(1, 1000)]));
}

#[test]
fn what_has_begun_to_leave_counts_until_it_has_left() {
    let mut queue = open();
    assert_eq!(queue.push(forward(1, BULK_BYTES_MAX - 1000)), None);
    assert!(matches!(next(&mut queue), NextFrame::Part { rest: 1.., .. }));
    assert_eq!(queue.push(forward(2, 2 * PIECE_BYTES_MAX)), Some(refused(2)));
    assert_eq!(queue.push(forward(3, 100)), None);
}

#[test]
fn one_message_is_taken_whatever_its_size() {
    let mut queue = open();
    assert_eq!(queue.push(forward(1, BULK_BYTES_MAX + 1)), None);
    assert_eq!(queue.push(forward(2, 1)), Some(refused(2)));
}

#[test]
fn without_a_stream_nothing_waits() {
    let mut queue = PeerQueue::default();
    assert_eq!(queue.push(forward(7, 10)), Some(refused(7)));
    assert_eq!(queue.push(heartbeat(1)), None);
    assert!(is_empty(&queue));
    assert_eq!(queue.next_frame(1, encode), NextFrame::Wait, "it may be taken into use yet");
}

#[test]
fn a_newer_stream_takes_over_and_starts_with_nothing() {
    let mut queue = open();
    queue.push(append(1, 0, 1, 2 * PIECE_BYTES_MAX, 0));
    queue.push(heartbeat(1));
    queue.push(append(1, 1, 1, 2 * PIECE_BYTES_MAX, 0));
    assert!(matches!(next(&mut queue), NextFrame::Batch(_)));
    assert!(matches!(next(&mut queue), NextFrame::Part { .. }), "it has begun");
    assert!(queue.open(3));
    assert!(queue.push(forward(1, 10)).is_some(), "the node has not heard of it");
    queue.heard();
    assert!(is_empty(&queue));
    assert_eq!(queue.next_frame(1, encode), NextFrame::Ended);
    assert!(!queue.open(2), "an older one comes too late");
    assert_eq!(queue.next_frame(2, encode), NextFrame::Ended);
    assert!(!queue.close(1), "it is not in use");
    queue.push(heartbeat(2));
    assert_eq!(queue.next_frame(3, encode), NextFrame::Batch(Vec::new()));
    assert_eq!(queue.next_frame(3, encode), NextFrame::Batch(vec![heartbeat(2)]));
    assert!(queue.close(3));
    assert_eq!((queue.stream(), queue.next_frame(3, encode)), (None, NextFrame::Ended));
    assert!(!queue.open(3), "what was closed stays closed");
}

#[test]
fn an_append_is_not_repeated_while_it_waits_or_leaves() {
    let mut queue = open();
    let long = append(1, 4, 3, PIECE_BYTES_MAX, 2);
    for _ in 0..3 {
        queue.push(long.clone());
        queue.push(append(1, 7, 0, 0, 3));
    }
    assert_eq!(queue.bulk.messages, [append(1, 4, 3, PIECE_BYTES_MAX, 3)], "and tells more");
    assert!(matches!(next(&mut queue), NextFrame::Part { rest: 1.., .. }));
    queue.push(long.clone());
    assert!(queue.bulk.messages.is_empty(), "it is still on its way");
    // What reaches further, begins earlier, or is of another leader is none.
    queue.push(append(1, 7, 1, 0, 2));
    queue.push(append(1, 3, 4, 0, 2));
    queue.push(append(1, 3, 5, 0, 2));
    assert_eq!(queue.bulk.messages.len(), 3);
    drain(&mut queue);
    queue.push(long);
    assert_eq!(queue.bulk.messages.len(), 1, "it may have been lost");
}

#[test]
fn appends_of_an_earlier_term_are_dropped() {
    let mut queue = open();
    queue.push(append(3, 0, 1, 10, 0));
    queue.push(forward(1, 10));
    queue.push(append(3, 1, 1, 10, 0));
    let last = Position::new(Term(3), Index(2));
    queue.push(raft(4, Body::PreVote { last, is_in_every_quorum: false }));
    queue.push(raft(3, Body::Commit { commit: Index(1) }));
    assert_eq!(queue.bulk.messages.len(), 3, "nobody is in term 4");
    queue.push(raft(4, Body::Vote { last, transfer: false, is_in_every_quorum: false }));
    assert_eq!(queue.bulk.messages, [forward(1, 10)]);
    assert_eq!(queue.bulk.bytes, forward(1, 10).bytes());
    queue.push(append(5, 0, 1, 10, 0));
    queue.push(append(6, 0, 1, 10, 0));
    assert_eq!(queue.bulk.messages, [forward(1, 10), append(6, 0, 1, 10, 0)]);
}

#[test]
fn random_traffic_keeps_its_order_and_its_bytes() {
    let mut draw = splitmix64::test_seed();
    let mut below = |bound: u64| {
        draw = draw.wrapping_mul(6364136223846793005).wrapping_add(1442695040888963407);
        (draw >> 33) % bound
    };
    let mut queue = open();
    let (mut urgent, mut bulk): (VecDeque<PeerMessage>, VecDeque<PeerMessage>) = Default::default();
    let mut long: Option<PeerMessage> = None;
    for number in 0..20_000 {
        match below(4) {
            0 => {
                assert_eq!(queue.push(heartbeat(number)), None);
                urgent.push_back(heartbeat(number));
            }
            1 => {
                let message = forward(number, below(4 * PIECE_BYTES_MAX as u64) as usize);
                match queue.push(message.clone()) {
                    None => bulk.push_back(message),
                    Some(refusal) => assert_eq!(refusal, refused(number)),
                }
            }
            _ => match queue.next_frame(1, |message| {
                assert!(long.replace(message.clone()).is_none(), "one at a time");
                encode(message)
            }) {
                NextFrame::Batch(batch) => {
                    for message in batch {
                        let lane = if message.is_urgent() { &mut urgent } else { &mut bulk };
                        assert_eq!(lane.pop_front(), Some(message));
                    }
                }
                NextFrame::Part { rest, .. } => {
                    assert!(urgent.is_empty(), "urgent messages leave first");
                    if rest == 0 {
                        assert_eq!(bulk.pop_front(), long.take());
                    }
                }
                NextFrame::Wait => assert!(urgent.is_empty() && bulk.is_empty()),
                NextFrame::Ended => panic!("the stream is in use"),
            },
        }
    }
    drain(&mut queue);
    assert!(is_empty(&queue));
}

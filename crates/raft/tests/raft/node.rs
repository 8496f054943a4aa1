//! One node, driven by hand: what it makes of connections and incarnations that no script can show.

use bytes::Bytes;
use raft::*;

const OWN: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
const OTHER: NodeId = NodeId(3);

/// A member of three that starts in term 1 and campaigned in term 2.
fn candidate(restored: Restored) -> Node {
    let config = Config {
        id: OWN,
        election_ticks: 10,
        heartbeat_ticks: 1,
        silence_ticks_min: None,
        seed: 1,
        pre_vote: false,
        check_quorum: true,
        append_bytes_max: 1 << 20,
        inflight_bytes_max: 1 << 20,
        tail_bytes_max: 1 << 20,
    };
    let hard_state = HardState { term: Term(1), vote: None };
    let mut node =
        Node::new(config, Membership::new([OWN, PEER, OTHER]), Restored { hard_state, ..restored });
    while node.status().role != RoleName::Candidate {
        node.tick();
    }
    persist(&mut node);
    node
}

/// The vote of a peer for what the candidate holds.
fn vote(node: &Node, from: NodeId, incarnation: Incarnation) -> Message {
    let (last, candidate) = (node.status().last, node.incarnation());
    message(from, incarnation, Body::VoteReply { granted: true, last, candidate })
}

fn message(from: NodeId, incarnation: Incarnation, body: Body) -> Message {
    Message { from, to: OWN, term: Term(2), incarnation, body }
}

/// Takes what there is to do, and completes the write.
fn persist(node: &mut Node) -> Ready {
    let ready = node.ready();
    ready.persist.iter().for_each(|persist| node.persisted(persist.ticket));
    ready
}

fn incarnation(start: u64, id: u64) -> Incarnation {
    Incarnation { start, id }
}

/// The commit indexes that a leader tells the peer, other than with entries.
fn commits_told(ready: &Ready) -> Vec<Index> {
    let to_peer = ready.messages.iter().filter(|message| message.to == PEER);
    let commit = |message: &Message| match message.body {
        Body::Heartbeat { commit, .. } | Body::Commit { commit } => Some(commit),
        _ => None,
    };
    to_peer.filter_map(commit).collect()
}

/// The peer's process ended, and an older copy of its disk took its place: it may hold another
/// entry where the one was that is known to be committed.
#[test]
fn a_new_connection_takes_back_commits_that_were_not_sent() {
    for is_new in [false, true] {
        let mut node = candidate(Restored::default());
        node.step(vote(&node, PEER, Incarnation::default()));
        assert_eq!(node.status().role, RoleName::Leader);
        persist(&mut node);
        node.step(message(PEER, Incarnation::default(), Body::Appended { matched: Index(1) }));
        persist(&mut node);
        node.tick();
        if is_new {
            node.connected(PEER);
        }
        let commits = commits_told(&persist(&mut node));
        assert_eq!(commits.contains(&Index(1)), !is_new, "{commits:?}");
    }
}

/// Correct members count their incarnations from 1. One that claims 0 must not be admitted, for that
/// entry could not be read.
#[test]
fn an_incarnation_numbered_0_ends_no_leader() {
    let own = incarnation(1, 11);
    let mut node = candidate(Restored { incarnation: own, ..Restored::default() });
    node.step(message(PEER, incarnation(0, 5), Body::HeartbeatReply { round: 0, durable: None }));
    node.step(vote(&node, OTHER, incarnation(1, 33)));
    assert_eq!(node.status().role, RoleName::Leader);
}

/// The log was counted when its member was elected: the entry that names the other incarnation was
/// not committed yet.
#[test]
fn a_leader_that_commits_another_incarnation_of_its_log_steps_down() {
    let (own, named) = (incarnation(2, 12), incarnation(2, 99));
    let (peer, other) = (incarnation(1, 22), incarnation(1, 33));
    let all = [(OWN, incarnation(1, 11)), (PEER, peer), (OTHER, other)];
    let mut node = candidate(Restored {
        incarnation: own,
        positions: (1..=2).map(|index| Position::new(Term(1), Index(index))).collect(),
        admissions: vec![
            (Index(1), all.into_iter().collect()),
            (Index(2), [(OWN, named)].into_iter().collect()),
        ],
        commit: Index(1),
        ..Restored::default()
    });
    node.step(vote(&node, PEER, peer));
    assert_eq!(node.status().role, RoleName::Leader);
    persist(&mut node);
    let matched = node.status().last.index;
    for (from, incarnation) in [(PEER, peer), (OTHER, other)] {
        node.step(message(from, incarnation, Body::Appended { matched }));
    }
    let notices = persist(&mut node).notices;
    assert_eq!(notices, [Notice::Replaced { peer: OWN, admitted: named, presented: own }]);
    assert_eq!(node.status().role, RoleName::Follower);
}

/// The peer needs an entry that is only on disk; the log is purged while it is being read.
#[test]
fn entries_that_were_purged_while_they_were_read_are_not_sent() {
    for is_purged in [false, true] {
        let incarnation = Incarnation::default();
        let position = |index| Position::new(Term(1), Index(index));
        let mut node = candidate(Restored {
            positions: vec![position(1), position(2)],
            commit: Index(2),
            ..Restored::default()
        });
        let entry =
            |index| Entry { at: position(index), kind: EntryKind::Noop, payload: Bytes::new() };
        // The state machine starts anew.
        let (purpose, from, to) = (FetchFor::Apply, Index(1), Index(2));
        let applying = Fetch { purpose, from, to, bytes_max: 1 << 20 };
        node.fetched(applying, vec![entry(1), entry(2)]);
        node.step(vote(&node, OTHER, incarnation));
        persist(&mut node);
        node.step(message(PEER, incarnation, Body::Rejected { prev: Index(2), hint: position(1) }));
        persist(&mut node);
        node.step(message(PEER, incarnation, Body::Appended { matched: Index(1) }));
        let reading = persist(&mut node).fetches[0];
        if is_purged {
            assert_eq!(node.purge(Index(2)).position, position(2));
        }
        node.fetched(reading, vec![entry(2)]);
        let sent: Vec<Body> = persist(&mut node).messages.into_iter().map(|m| m.body).collect();
        let prev = if is_purged { position(2) } else { position(1) };
        let is_after = |body: &Body| matches!(body, Body::Append { prev: at, .. } if *at == prev);
        assert!(sent.iter().any(is_after), "{sent:?}");
    }
}

/// The state machine waits for entries from the disk when it gets a checkpoint that holds them. They
/// may have been read already, in the same turn.
#[test]
fn entries_that_a_checkpoint_holds_are_not_handed_out() {
    for is_read_before in [false, true] {
        let position = |index| Position::new(Term(1), Index(index));
        let mut node = candidate(Restored {
            positions: vec![position(1), position(2)],
            commit: Index(2),
            ..Restored::default()
        });
        let entry =
            |index| Entry { at: position(index), kind: EntryKind::Noop, payload: Bytes::new() };
        let (purpose, from, to) = (FetchFor::Apply, Index(1), Index(2));
        let read = |node: &mut Node| {
            let fetch = Fetch { purpose, from, to, bytes_max: 1 << 20 };
            node.fetched(fetch, vec![entry(1), entry(2)]);
        };
        if is_read_before {
            read(&mut node);
        }
        assert!(node.install(LogBase { position: position(3), ..LogBase::default() }));
        if !is_read_before {
            read(&mut node);
        }
        assert_eq!(persist(&mut node).committed, []);
        assert_eq!(node.status().applied, Index(3));
        assert_eq!(node.status().role, RoleName::Follower, "votes were for another log");
    }
}

/// Whoever made this checkpoint is not of this cluster, or lies.
#[test]
fn a_checkpoint_that_contradicts_committed_entries_is_refused() {
    let position = |term, index| Position::new(Term(term), Index(index));
    let mut node = candidate(Restored {
        positions: vec![position(1, 1), position(1, 2)],
        commit: Index(2),
        ..Restored::default()
    });
    for (term, index) in [(2, 2), (0, 3), (1 << 62, 3), (1, u64::MAX)] {
        let position = position(term, index);
        assert!(!node.install(LogBase { position, ..LogBase::default() }), "{position}");
    }
    assert_eq!(node.status().dropped, 4);
    assert_eq!(node.status().last, position(1, 2));
}

/// The leader of this term is cut off, and a later one committed other entries. Nothing is promised
/// about those that the disk never heard of, and the old leader gets no further.
#[test]
fn a_checkpoint_takes_back_what_was_not_written_yet() {
    let position = |term, index| Position::new(Term(term), Index(index));
    let entry =
        |index| Entry { at: position(2, index), kind: EntryKind::Noop, payload: Bytes::new() };
    let mut node = candidate(Restored {
        positions: vec![position(1, 1), position(1, 2)],
        commit: Index(2),
        ..Restored::default()
    });
    let append = |prev, entries| {
        let body = Body::Append { prev, prev_mark: None, entries, commit: Index(2) };
        message(PEER, Incarnation::default(), body)
    };
    node.step(append(position(1, 2), vec![entry(3), entry(4)]));
    assert!(node.install(LogBase { position: position(1, 3), ..LogBase::default() }));
    let written = persist(&mut node).persist.expect("the log begins anew");
    assert_eq!(written.restart_after, Some(position(1, 3)));
    assert_eq!((written.entries, written.then_send), (vec![], vec![]));
    for (prev, entries) in [(position(2, 3), vec![]), (position(1, 2), vec![entry(3)])] {
        node.step(append(prev, entries));
        assert!(persist(&mut node).is_empty(), "no answer to an append after {prev}");
    }
    assert_eq!(node.status().last, position(1, 3));
}

/// A peer may send anything. Members that could decide without those before them are refused, and so are
/// bytes that name none.
#[test]
fn entries_that_name_impossible_members_are_dropped() {
    let named = |voters: &[NodeId]| encode_membership(&Membership::new(voters.iter().copied()));
    let entries = |payloads: Vec<Bytes>| {
        let at = |n| Position::new(Term(2), Index(n as u64 + 1));
        let kind = EntryKind::Membership;
        let entry = |(n, payload)| Entry { at: at(n), kind, payload };
        payloads.into_iter().enumerate().map(entry).collect::<Vec<_>>()
    };
    let (before, joint) = (Membership::new([OWN]), Membership::joint([OTHER], [OWN], []));
    let (before, joint) = (encode_membership(&before), encode_membership(&joint));
    for (payloads, is_valid) in [
        (vec![named(&[OWN]), named(&[OWN])], true),
        (vec![before.clone(), joint, named(&[OTHER])], true),
        (vec![before, named(&[OTHER])], false),
        (vec![Bytes::new()], false),
        (vec![Bytes::from_static(b"OTHER")], false),
    ] {
        let mut node = candidate(Restored::default());
        let (prev, entries) = (Position::ORIGIN, entries(payloads));
        let last = entries.last().map(|entry| entry.at);
        let body = Body::Append { prev, prev_mark: None, entries, commit: Index(0) };
        node.step(message(PEER, Incarnation::default(), body));
        assert_eq!(node.status().dropped, u64::from(!is_valid));
        assert_eq!(Some(node.status().last), if is_valid { last } else { Some(prev) });
    }
}

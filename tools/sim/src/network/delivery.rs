//! Messages on their way from one member to another.

use crate::cluster::{Cluster, Event, Sent};
use crate::faults::kind::Fault;
use crate::marks::Mark;
use crate::network::frames;
use crate::network::links::Link;
use crate::scenario::Micros;
use raft::{Body, Message, NodeId};
use replica::{Input, PeerMessage};

impl Cluster {
    /// Queues a message for a peer, as the server does; what the queue drops is given back.
    pub(crate) fn send(&mut self, from: NodeId, to: NodeId, message: PeerMessage) {
        let now = self.events.now();
        match &message {
            PeerMessage::LeaseAges(_) if self.loses_lease_ages() => return,
            PeerMessage::Raft(message) => {
                self.oracle.check_claim(&self.nodes.machines, message);
                self.note_message(message);
                self.trace.line(now, || message.to_string());
            }
            others => {
                let forwarded = match others {
                    PeerMessage::Forward { proposals, .. } => proposals.len(),
                    _ => 0,
                };
                self.marks.sometimes(Mark::ManyForwarded, forwarded >= 4);
                let is_refusal = matches!(others, PeerMessage::Refused { .. });
                self.marks.sometimes(Mark::ForwardRefused, is_refusal);
                self.trace.line(now, || format!("n{from} -> n{to} {others}"));
            }
        }
        let Some(process) = &mut self.machine(from).process else { return };
        if let Some(refusal) = process.streams.push(to, message) {
            let is_full = process.streams.is_open(to);
            self.marks.sometimes(Mark::QueueFull, is_full);
            self.marks.sometimes(Mark::ForwardNotSent, true);
            self.push(from, Input::NotSent(to, refusal));
        }
    }

    /// Returns whether the ages of leases are lost now. Where any message may be, most of these are,
    /// so that new leaders serve renewals for long before they have recovered.
    fn loses_lease_ages(&mut self) -> bool {
        let is_lossy = self.faults.is_active() && self.scenario.rate(Fault::Loss) > 0;
        self.network.drops_lease_ages || is_lossy && !self.faults.rng.one_in(4)
    }

    /// Sends the messages that wait for peers: at once, or frame by frame where a link is slow.
    pub(crate) fn empty_queues(&mut self, id: NodeId) {
        loop {
            let Some(process) = &mut self.machine(id).process else { return };
            let (boot, pace) = (process.boot, process.streams.pace);
            let ready = process.streams.ready();
            if ready.is_empty() {
                return;
            }
            for to in ready {
                let Some(process) = &mut self.machine(id).process else { return };
                let Some(frame) = process.streams.next(to) else { continue };
                let takes = pace * frame.bytes as Micros / 1024;
                if pace > 0 {
                    process.streams.set_busy(to, true);
                    self.events.add(1 + takes, Event::LinkFree(id, boot, to));
                }
                for message in frame.messages {
                    self.leave(id, to, message, takes);
                }
                self.marks.sometimes(Mark::PartArrives, frame.is_cut);
                let settings = &self.scenario.members;
                let between = settings.tick * u64::from(settings.heartbeat_ticks) / 4;
                let (sent, delay) = (self.sent_now(id, to), 1 + self.scenario.delay);
                let parts = (between..takes).step_by(between as usize);
                for after in parts.chain(frame.is_cut.then_some(takes)) {
                    self.events.add(after + delay, Event::ArrivePart((id, to), sent));
                }
                if frame.is_cut && self.faults.take_reset() {
                    self.marks.sometimes(Mark::LongMessageCut, true);
                    self.reset(id, to);
                }
            }
        }
    }

    pub(crate) fn on_link_free(&mut self, id: NodeId, boot: u64, to: NodeId) {
        if let Some(process) = self.machine(id).process(boot) {
            process.streams.set_busy(to, false);
            self.empty_queues(id);
        }
    }

    /// Sends a message over a link that carries its bytes for so long.
    fn leave(&mut self, from: NodeId, to: NodeId, message: PeerMessage, takes: Micros) {
        let may_change = self.faults.is_active() && self.scenario.rate(Fault::ChangedBytes) > 0;
        if may_change && self.changes_bytes((from, to), &message) {
            return self.reset(from, to);
        }
        let now = self.events.now() + takes;
        let sent = self.sent_now(from, to);
        let arrivals = self.network.arrivals(now, (from, to), &mut self.faults.counts);
        let in_time = arrivals.first().filter(|at| **at <= now + 4 * self.scenario.delay);
        if in_time.is_none() {
            self.disturb_until(arrivals.first().copied().unwrap_or(now));
        }
        if arrivals.is_empty() {
            self.note_lost((from, to), &message);
        }
        for at in arrivals {
            self.events.add_at(at, Event::Arrive((from, to), sent, Box::new(message.clone())));
        }
    }

    /// Notes a message that is lost, though its connection stays.
    fn note_lost(&mut self, (from, to): Link, message: &PeerMessage) {
        let by_and_to = match message {
            PeerMessage::Forward { .. } => (from, to),
            PeerMessage::Refused { .. } => (to, from),
            _ => return,
        };
        self.requests.lost_forwards.insert(by_and_to, self.events.now());
    }

    fn sent_now(&self, from: NodeId, to: NodeId) -> Sent {
        let at = self.events.now();
        Sent { at, since: self.process(from).map_or(at, |process| process.streams.since(to)) }
    }

    /// Sends a message as bytes. Whether they were changed on their delay: then its receiver ends the
    /// connection, and believes nothing that was not said.
    fn changes_bytes(&mut self, link: Link, message: &PeerMessage) -> bool {
        let incarnation =
            self.process(link.0).map(|process| process.published.logs.own).unwrap_or_default();
        let rng = self.faults.rng_of(Fault::ChangedBytes);
        let is_changed = rng.per_mille(self.scenario.rate(Fault::ChangedBytes));
        let mut bytes = frames::encode(message.clone());
        if is_changed {
            frames::change(&mut bytes, rng);
            self.faults.counts.count(Fault::ChangedBytes);
        }
        let (read, why) = frames::decode(&bytes, link, incarnation);
        let is_what_was_said = read.iter().all(|read| read == message);
        assert!(is_what_was_said, "{message:?} is read as {read:?} when bytes are changed");
        assert!(
            is_changed || (read.len() == 1 && why.is_none()),
            "{message:?} is not read: {why:?}"
        );
        is_changed
    }

    fn note_message(&mut self, message: &Message) {
        let refused = matches!(message.body, Body::PreVoteReply { granted: false });
        self.marks.sometimes(Mark::PreVoteRefused, refused);
        self.marks.sometimes(Mark::FollowerRead, matches!(message.body, Body::ReadReply { .. }));
        let needs =
            matches!(&message.body, Body::ReadReply { witnesses, .. } if witnesses.needed > 0);
        self.marks.sometimes(Mark::ReadNeedsWitnesses, needs);
        let promise = matches!(
            message.body,
            Body::Vote { .. } | Body::VoteReply { granted: true, .. } | Body::Appended { .. }
        );
        if promise {
            self.ambush(message.from, true);
        }
    }

    pub(crate) fn on_arrive(&mut self, link: Link, sent: Sent, message: PeerMessage) {
        let (from, to) = link;
        if self.is_connected(link, sent) {
            if let PeerMessage::Raft(message) = &message
                && self.has_node(to)
            {
                self.oracle.check_told(&self.nodes.machines, message);
            }
            self.tell_connected(to, from);
            self.push(to, Input::Peer(from, message));
        } else if self.network.is_cut(link) {
            self.note_lost(link, &message);
        }
    }
}

//! The network between members: when a message arrives, if it does.

use crate::faults::kind::{Fault, FaultCounts};
use crate::rng::Rng;
use crate::scenario::{Micros, SECOND, Scenario};
use raft::NodeId;
use std::collections::BTreeMap;

/// A direction between two members.
pub type Link = (NodeId, NodeId);

/// The network between members.
#[derive(Debug)]
pub struct Network {
    rng: Rng,
    delay: Micros,
    /// Chances in a thousand.
    loss: u64,
    copies: u64,
    long_delays: u64,
    stale_copies: u64,
    reordering: bool,
    /// Links that carry nothing, each with the cuts that say so, by number.
    cuts: BTreeMap<u64, Vec<Link>>,
    /// Links that carry nothing until a moment, and then all at once.
    clogs: BTreeMap<Link, Micros>,
    /// Arrival of the last message of each link: later messages arrive later, unless messages
    /// overtake each other.
    last: BTreeMap<Link, Micros>,
    /// Moments at which connections broke: messages sent until then are lost, unless they have
    /// arrived.
    resets: BTreeMap<Link, Micros>,
    /// The number of streams so far.
    streams: u64,
    /// The latest arrival of any message so far, including its wait for a paused member.
    pub last_arrival: Micros,
    /// Whether the ages of leases are lost, so that no new leader completes its recovery.
    pub drops_lease_ages: bool,
}

impl Network {
    /// Creates the network of this scenario.
    pub fn new(scenario: &Scenario, rng: Rng) -> Network {
        Network {
            rng,
            delay: scenario.delay,
            loss: scenario.rate(Fault::Loss),
            copies: scenario.rate(Fault::Copies),
            long_delays: scenario.rate(Fault::LongDelays),
            stale_copies: scenario.rate(Fault::StaleCopies),
            reordering: scenario.rate(Fault::Reordering) > 0,
            cuts: BTreeMap::new(),
            clogs: BTreeMap::new(),
            last: BTreeMap::new(),
            resets: BTreeMap::new(),
            streams: 0,
            last_arrival: 0,
            drops_lease_ages: false,
        }
    }

    /// Numbers a new stream between two members.
    pub fn next_stream(&mut self) -> u64 {
        self.streams += 1;
        self.streams
    }

    /// Sets the usual delay of messages.
    pub fn set_delay(&mut self, delay: Micros) {
        self.delay = delay;
    }

    /// Returns when a message sent now arrives: at no, one or several moments.
    pub fn arrivals(&mut self, now: Micros, link: Link, faults: &mut FaultCounts) -> Vec<Micros> {
        if self.is_cut(link) {
            return Vec::new();
        }
        let mut arrivals = Vec::new();
        if self.rng.per_mille(self.loss) {
            faults.count(Fault::Loss);
        } else {
            arrivals.push(self.arrival(now, link, faults));
        }
        if self.rng.per_mille(self.copies) {
            faults.count(Fault::Copies);
            arrivals.push(self.arrival(now, link, faults));
        }
        if self.rng.per_mille(self.stale_copies) {
            faults.count(Fault::StaleCopies);
            arrivals.push(now + self.rng.around(3 * SECOND));
        }
        self.last_arrival = arrivals.iter().copied().fold(self.last_arrival, Micros::max);
        arrivals
    }

    fn arrival(&mut self, now: Micros, link: Link, faults: &mut FaultCounts) -> Micros {
        let mut at = now + 1 + self.delay / 2 + self.rng.around(self.delay);
        if self.rng.per_mille(self.long_delays) {
            faults.count(Fault::LongDelays);
            at += self.rng.heavy_tailed(8 * self.delay, 5 * SECOND);
        }
        at = at.max(self.clogs.get(&link).copied().unwrap_or(0));
        let last = self.last.entry(link).or_default();
        if at < *last && self.reordering {
            faults.count(Fault::Reordering);
            return at;
        }
        at = at.max(*last);
        *last = at;
        at
    }

    /// Returns whether a link carries nothing.
    pub fn is_cut(&self, link: Link) -> bool {
        self.cuts.values().any(|links| links.contains(&link))
    }

    /// Cuts these links, until [`Network::heal_cut`] with the same number.
    pub fn cut(&mut self, number: u64, links: Vec<Link>) {
        self.cuts.insert(number, links);
    }

    /// Ends a cut.
    pub fn heal_cut(&mut self, number: u64) {
        self.cuts.remove(&number);
    }

    /// Loses what is under way.
    pub fn reset(&mut self, link: Link, now: Micros) {
        self.resets.insert(link, now);
    }

    /// Returns whether a message that was sent then was lost with its connection.
    pub fn is_lost(&self, link: Link, sent: Micros) -> bool {
        self.resets.get(&link).is_some_and(|reset| sent <= *reset)
    }

    /// Holds back all messages of a link until a moment.
    pub fn clog(&mut self, link: Link, until: Micros) {
        self.clogs.insert(link, until);
    }

    /// Ends all faults of the network, but for these links, which stay cut.
    pub fn heal_except(&mut self, cut: Vec<Link>) {
        (self.loss, self.copies, self.long_delays, self.stale_copies) = (0, 0, 0, 0);
        self.reordering = false;
        self.cuts = BTreeMap::from([(u64::MAX, cut)]);
        self.clogs.clear();
        self.last.clear();
    }
}

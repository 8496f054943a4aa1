//! The injected truth: the voters, the active faults, and the signals that must follow from them.
//! This model uses nothing that the product reports, except which member leads.

use std::fmt;

use super::site::name;

/// A fault at a machine, or between two.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// SIGKILL.
    Killed,
    /// SIGTERM, as a step of a procedure.
    Stopped,
    /// SIGKILL, and then a corrupt sector in the data directory.
    CorruptDisk,
    /// SIGSTOP.
    Paused,
    FrozenDisk,
    /// No free space, except for the member's reserve.
    FullDisk,
    /// All packets from the other machines are lost.
    InboundLoss,
    /// All packets to the other machines are lost.
    OutboundLoss,
    /// All packets to one other machine are lost. TCP then fails in both directions.
    LossTo(usize),
    /// The links to a follower carry half of what the clients write.
    Lagging,
    /// The member's links are slow, but suffice for the load.
    SlowLinks,
    /// The name server responds late, to all machines.
    SlowDns,
    /// The wall clock is wrong by this many seconds.
    SkewedClock(i64),
}

impl Fault {
    /// Whether the member has no process that responds.
    pub fn is_silent(self) -> bool {
        matches!(self, Fault::Killed | Fault::Stopped | Fault::CorruptDisk | Fault::Paused)
    }

    /// Whether the member cannot help to commit an entry in time.
    pub fn disables(self) -> bool {
        use Fault::{FrozenDisk, InboundLoss, Lagging, OutboundLoss};
        self.is_silent() || matches!(self, FrozenDisk | InboundLoss | OutboundLoss | Lagging)
    }

    /// Whether all signals must stay green.
    pub fn is_harmless(self) -> bool {
        matches!(self, Fault::SlowLinks | Fault::SlowDns | Fault::SkewedClock(_))
    }
}

/// A fault and the machine that it strikes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Injection {
    pub machine: usize,
    pub fault: Fault,
}

impl fmt::Debug for Injection {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.fault {
            Fault::LossTo(other) => write!(out, "{}: LossTo({})", name(self.machine), name(other)),
            Fault::SlowDns => write!(out, "SlowDns"),
            fault => write!(out, "{}: {fault:?}", name(self.machine)),
        }
    }
}

#[derive(Clone, Default)]
pub struct Truth {
    pub voters: Vec<usize>,
    pub injections: Vec<Injection>,
}

impl fmt::Display for Truth {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let voters: Vec<String> = self.voters.iter().copied().map(name).collect();
        write!(out, "voters {}; faults {:?}", voters.join(" "), self.injections)
    }
}

impl Truth {
    pub fn quorum(&self) -> usize {
        self.voters.len() / 2 + 1
    }

    /// Whether a machine has a fault of some kind.
    pub fn has(&self, machine: usize, is_wanted: impl Fn(Fault) -> bool) -> bool {
        self.injections.iter().any(|it| it.machine == machine && is_wanted(it.fault))
    }

    /// Whether any machine has a fault of some kind.
    pub fn any(&self, is_wanted: impl Fn(Fault) -> bool) -> bool {
        self.injections.iter().any(|it| is_wanted(it.fault))
    }

    /// Returns the voters whose processes respond to clients.
    pub fn responsive(&self) -> Vec<usize> {
        self.voters.iter().copied().filter(|n| !self.has(*n, Fault::is_silent)).collect()
    }

    /// Returns the voters that no fault disables.
    pub fn able(&self) -> Vec<usize> {
        self.voters.iter().copied().filter(|n| !self.has(*n, Fault::disables)).collect()
    }

    /// Returns the two able voters that do not reach each other. There is at most one such pair.
    pub fn broken_link(&self) -> Option<[usize; 2]> {
        let ends = self.injections.iter().find_map(|it| match it.fault {
            Fault::LossTo(other) => Some([it.machine, other]),
            _ => None,
        });
        ends.filter(|ends| ends.iter().all(|end| self.able().contains(end)))
    }

    /// Returns the able voters that reach all other able voters.
    pub fn connected(&self) -> Vec<usize> {
        let is_connected = |n: &usize| self.broken_link().is_none_or(|ends| !ends.contains(n));
        self.able().into_iter().filter(is_connected).collect()
    }

    /// Returns the number of further failures that leave a quorum; -1 if none works now.
    pub fn tolerated_failures(&self) -> i64 {
        let clique = self.able().len() - usize::from(self.broken_link().is_some());
        (clique as i64 - self.quorum() as i64).max(-1)
    }

    pub fn has_quorum(&self) -> bool {
        self.tolerated_failures() >= 0
    }

    /// Whether a voter is healthy while `leader` leads. At the end of a broken link that depends
    /// on the leader, so it is unknown without one.
    pub fn is_healthy(&self, machine: usize, leader: Option<usize>) -> Option<bool> {
        if !self.has_quorum() || !self.able().contains(&machine) {
            return Some(false);
        }
        match self.broken_link().filter(|ends| ends.contains(&machine)) {
            Some(ends) => leader.map(|leader| leader == machine || !ends.contains(&leader)),
            None => Some(true),
        }
    }

    /// Whether the other voters form a quorum in which all reach each other.
    pub fn can_stop(&self, machine: usize) -> bool {
        self.with(Injection { machine, fault: Fault::Stopped }).has_quorum()
    }

    /// Whether `member can-stop` must succeed. It counts only healthy voters, so it may refuse to
    /// stop a leader although the voter that is cut off from that leader would complete a quorum.
    pub fn must_allow_stop(&self, machine: usize, leader: Option<usize>) -> bool {
        let may_cut_off = self.broken_link().is_some_and(|ends| ends.contains(&machine))
            && leader.is_none_or(|leader| leader == machine);
        if may_cut_off { self.connected().len() >= self.quorum() } else { self.can_stop(machine) }
    }

    /// Whether the alarm NOSPACE is active. That is unknown if it needs a quorum that is missing,
    /// or the word of a member that may not reach the leader.
    pub fn has_space_alarm(&self) -> Option<bool> {
        match self.injections.iter().find(|it| it.fault == Fault::FullDisk) {
            Some(full) => (self.is_healthy(full.machine, None) == Some(true)).then_some(true),
            None => Some(false),
        }
    }

    /// Whether this model still predicts all signals after one more fault.
    pub fn admits(&self, new: Injection) -> bool {
        let after = self.with(new);
        let count =
            |kind: fn(Fault) -> bool| after.injections.iter().filter(|it| kind(it.fault)).count();
        let is_repeated = count(|fault| matches!(fault, Fault::LossTo(_))) > 1
            || count(|fault| fault == Fault::SlowDns) > 1
            || count(|fault| matches!(fault, Fault::SlowLinks | Fault::Lagging)) > 1
            || count(|fault| matches!(fault, Fault::FullDisk | Fault::Lagging)) > 1
            || count(|fault| fault == Fault::CorruptDisk) > 1;
        // Each packet filter has one owner, so that ending one fault does not end another.
        let filters = count(|it| matches!(it, Fault::InboundLoss | Fault::LossTo(_)));
        let shares_filter = filters > 0 && filters + count(|it| it == Fault::OutboundLoss) > 1;
        // A leader between the ends of a broken link would commit, if it can win an election.
        let needs_bridge = after.broken_link().is_some()
            && after.able().len() == after.quorum()
            && after.quorum() > 2;
        // A lagging member that the quorum needs slows the writers down, and then catches up.
        let needs_laggard = after.any(|fault| fault == Fault::Lagging)
            && (!after.has_quorum() || after.broken_link().is_some());
        let is_irreparable = new.fault == Fault::CorruptDisk && self.voters.len() == 1;
        let is_taken = self.has(new.machine, |old| {
            std::mem::discriminant(&old) == std::mem::discriminant(&new.fault)
                || !old.is_harmless() && !new.fault.is_harmless()
        });
        !(is_repeated
            || shares_filter
            || needs_bridge
            || needs_laggard
            || is_irreparable
            || is_taken)
    }

    fn with(&self, injection: Injection) -> Truth {
        let mut truth = self.clone();
        truth.injections.push(injection);
        truth
    }
}

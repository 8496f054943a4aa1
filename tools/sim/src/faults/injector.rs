//! The fault injector: which faults are active, and what they draw from.

use crate::faults::kind::{Fault, FaultCounts};
use crate::node::machine::Machine;
use crate::node::process::Death;
use crate::rng::Rng;
use crate::scenario::Micros;
use raft::{Index, NodeId};
use std::collections::{BTreeMap, BTreeSet};

/// The faults of a run: when they happen, and their state.
pub(crate) struct FaultInjector {
    pub(crate) rng: Rng,
    /// Faults so far, by kind.
    pub(crate) counts: FaultCounts,
    /// Random numbers of each kind of fault: to leave one out changes none of the others.
    pub(crate) of_fault: Vec<Rng>,
    pub(crate) is_active: bool,
    pub(crate) cuts: u64,
    /// Members that die in the middle of their next write.
    pub(crate) crash_on_write: BTreeMap<NodeId, Death>,
    /// A connection breaks at the next piece of a long message.
    pub(crate) resets: bool,
    /// Members that are not started.
    pub(crate) held_down: BTreeSet<NodeId>,
    /// Recoveries of each member that failed in a row.
    pub(crate) recoveries: BTreeMap<NodeId, u64>,
    /// Copies of META as they once were.
    pub(crate) old_meta: BTreeMap<NodeId, Vec<u8>>,
    /// How many members told a wrong digest of their state after each entry.
    pub(crate) wrong_digests: BTreeMap<Index, u64>,
    /// The moment until which a fault may delay or lose something.
    pub(crate) disturbed_until: Micros,
    /// Whether any disk has been full.
    pub(crate) has_filled_a_disk: bool,
    /// Whether any checkpoint has failed, so that values could not leave memory.
    pub(crate) has_failed_a_checkpoint: bool,
    /// The last moment at which a member that has died starts again.
    pub(crate) last_restart: Micros,
}

impl FaultInjector {
    pub(crate) fn new(rng: Rng) -> FaultInjector {
        let of_fault = (0..Fault::ALL.len()).map(|fault| rng.fork(fault as u64)).collect();
        FaultInjector {
            rng,
            counts: FaultCounts::default(),
            of_fault,
            is_active: true,
            cuts: 0,
            crash_on_write: BTreeMap::new(),
            resets: false,
            held_down: BTreeSet::new(),
            recoveries: BTreeMap::new(),
            old_meta: BTreeMap::new(),
            wrong_digests: BTreeMap::new(),
            disturbed_until: 0,
            has_filled_a_disk: false,
            has_failed_a_checkpoint: false,
            last_restart: 0,
        }
    }

    /// Returns whether faults happen.
    pub(crate) fn is_active(&self) -> bool {
        self.is_active
    }

    /// Ends all faults.
    pub(crate) fn end(&mut self) {
        self.is_active = false;
        self.crash_on_write.clear();
        self.resets = false;
    }

    /// Keeps these members from starting, and no others.
    pub(crate) fn hold_down(&mut self, members: BTreeSet<NodeId>) {
        self.held_down = members;
    }

    pub(crate) fn is_held_down(&self, id: NodeId) -> bool {
        self.held_down.contains(&id)
    }

    pub(crate) fn take_crash_on_write(&mut self, id: NodeId) -> Option<Death> {
        self.crash_on_write.remove(&id)
    }

    pub(crate) fn take_reset(&mut self) -> bool {
        std::mem::take(&mut self.resets)
    }

    pub(crate) fn crashed_in_recovery(&mut self, id: NodeId) -> u64 {
        let times = self.recoveries.entry(id).or_default();
        *times += 1;
        *times
    }

    pub(crate) fn recovered(&mut self, id: NodeId) {
        self.recoveries.remove(&id);
    }

    /// Damages up to three copies of META, or makes them old ones, while all four are the same.
    pub(crate) fn rot_meta(&mut self, machine: &Machine, rate: u64) {
        let name = |copy: u64| format!("META.{copy}");
        let Some(copy) = machine.disk.read(&name(0)).filter(|_| rate > 0) else { return };
        let unsynced = machine.disk.unsynced_files();
        let differs = |other| machine.disk.read(&name(other)).as_ref() != Some(&copy);
        // The one that is spared must be there for good.
        if (1..4).any(differs) || (0..4).any(|number| unsynced.contains(&name(number))) {
            return;
        }
        let old = self.old_meta.insert(machine.id, copy.clone());
        if !self.rng.per_mille(rate) {
            return;
        }
        self.counts.count(Fault::MetaRot);
        let spared = self.rng.below(4);
        for number in (0..4).filter(|number| *number != spared) {
            match (self.rng.below(4), &old) {
                (0, _) => {
                    let mut rotten = copy.clone();
                    rotten[self.rng.below(4096) as usize] ^= 1 << self.rng.below(8);
                    machine.disk.put(&name(number), rotten);
                }
                (1, Some(old)) => machine.disk.put(&name(number), old.clone()),
                (2, _) => {
                    machine.disk.take(&name(number));
                }
                _ => {}
            }
        }
    }

    /// Swaps the current random numbers with those of a fault; called again, swaps back.
    pub(crate) fn draw_from(&mut self, fault: Fault) {
        std::mem::swap(&mut self.rng, &mut self.of_fault[fault as usize]);
    }

    /// Returns the random numbers of a fault that happens to messages.
    pub(crate) fn rng_of(&mut self, fault: Fault) -> &mut Rng {
        &mut self.of_fault[fault as usize]
    }

    pub(crate) fn next_cut(&mut self) -> u64 {
        self.cuts += 1;
        self.cuts
    }

    /// Forgets the old copy of META of a member that gets another disk.
    pub(crate) fn forget_meta(&mut self, id: NodeId) {
        self.old_meta.remove(&id);
    }

    /// Returns all members in random order.
    pub(crate) fn shuffled(&mut self, ids: &[NodeId]) -> Vec<NodeId> {
        let mut ids = ids.to_vec();
        for last in (1..ids.len()).rev() {
            ids.swap(last, self.rng.below(last as u64 + 1) as usize);
        }
        ids
    }
}

/// The rate of the fastest clocks, in thousandths.
pub(crate) const CLOCK_RATE_MAX: u64 = 1500;

/// Draws a rate for a clock, in thousandths.
pub(crate) fn a_rate(rng: &mut Rng) -> u64 {
    rng.between(600, CLOCK_RATE_MAX)
}

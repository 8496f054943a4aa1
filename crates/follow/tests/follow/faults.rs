//! The faults of both clusters, and the trap that injects one into an operation.

use crate::cluster::MEMBERS;
use crate::world::{World, ms};
use std::rc::{Rc, Weak};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Crash(usize),
    /// The member loses its peers, but still reaches the source.
    Isolation(usize),
    QuorumLoss,
    LeaderChange,
    SourceRestart,
    /// This member of the source applies nothing, unless a linearizable read makes it.
    SourceLag(usize),
    /// The member cannot reach the source.
    Partition(usize),
    /// An operator's next request takes effect long after it has failed.
    LateRequest,
    /// Somebody lifts all fences of the source by hand.
    Disarm,
}

/// A fault that strikes at one of the interactions of operators with either cluster.
#[derive(Default)]
pub struct Trap {
    /// The interactions that are still to pass, the fault, and its duration in milliseconds.
    pub armed: Option<(u64, Fault, u64)>,
    /// Whether a promotion has begun its cutover.
    pub is_cutting_over: bool,
    /// Whether only the interactions of the cutover count.
    pub awaits_cutover: bool,
    pub delays_request: bool,
    world: Weak<World>,
}

impl World {
    /// Returns the faults that can interrupt a promotion, at these members.
    pub fn faults_at(members: &[usize]) -> Vec<Fault> {
        use Fault::*;
        let of_members = members.iter().flat_map(|it| [Crash(*it), Isolation(*it), Partition(*it)]);
        of_members.chain([QuorumLoss, LeaderChange, SourceRestart, LateRequest, Disarm]).collect()
    }

    /// Returns a duration in milliseconds, below or above the timeouts of cutovers and calls.
    pub fn fault_duration(&self) -> u64 {
        self.pick(&[20, 600, 600, 3500, 6000])
    }

    pub fn inject(self: &Rc<World>, fault: Fault, milliseconds: u64) {
        self.trace(format_args!("{fault:?} for {milliseconds} ms"));
        let members = &self.cluster.members;
        let end = || self.disturb(ms(milliseconds));
        match fault {
            Fault::Crash(member) => {
                members[member].down_until.set(end());
                members[member].set_leads(false);
                self.restart(member);
            }
            Fault::Isolation(member) => members[member].isolated_until.set(end()),
            Fault::QuorumLoss => members.iter().for_each(|it| it.isolated_until.set(end())),
            Fault::LeaderChange => {
                let old = self.cluster.leader().unwrap_or_default();
                members[old].set_leads(false);
                members[(old + 1 + self.below(2) as usize) % MEMBERS].set_leads(true);
            }
            Fault::SourceRestart => {
                let mut source = self.source.borrow_mut();
                (source.starts, source.unreachable_until) = (source.starts + 1, [end(); MEMBERS]);
            }
            Fault::SourceLag(member) => self.source.borrow_mut().lag(member, end()),
            Fault::Partition(member) => self.source.borrow_mut().unreachable_until[member] = end(),
            Fault::LateRequest => self.trap.borrow_mut().delays_request = true,
            Fault::Disarm => self.disarm(),
        }
        self.source_changed.notify_waiters();
    }

    /// Injects a fault after so many further interactions of operators.
    pub fn set_trap(self: &Rc<World>, armed: (u64, Fault, u64), awaits_cutover: bool) {
        let world = Rc::downgrade(self);
        self.trap.replace(Trap { armed: Some(armed), awaits_cutover, world, ..Trap::default() });
    }

    /// Counts the point before a request is sent, or a stream is read.
    pub fn interact(&self, is_operator: bool) {
        let mut trap = self.trap.borrow_mut();
        let counts = is_operator && (trap.is_cutting_over || !trap.awaits_cutover);
        match trap.armed.as_mut().filter(|_| counts) {
            Some(&mut (0, fault, milliseconds)) => {
                trap.armed = None;
                let world = trap.world.upgrade().unwrap();
                drop(trap);
                world.inject(fault, milliseconds);
            }
            Some((remaining, ..)) => *remaining -= 1,
            None => {}
        }
    }

    /// Counts the point between a request's effect and its response. Only a cutover's requests
    /// have effects that must be undone.
    pub fn interact_after_effect(&self, is_operator: bool) {
        let is_cutting_over = self.trap.borrow().is_cutting_over;
        self.interact(is_operator && is_cutting_over);
    }

    fn disarm(&self) {
        let fences = self.source.borrow().fences();
        for id in fences {
            self.rules.borrow_mut().note_disarmed(id);
            self.reach("fence is lifted by hand");
            self.set_fence(id, false);
        }
    }
}

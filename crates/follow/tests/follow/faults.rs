//! The faults of both clusters, and the trap that injects one into an operation.

use crate::cluster::{Entry, MEMBERS, Side};
use crate::host::SimHost;
use crate::world::{World, ms};
use std::rc::{Rc, Weak};
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// A status reports a copy that only lags after half a minute, which the rules do not wait for.
const STALL_MAX: Duration = Duration::from_secs(6);
/// The interactions of one instant that a trap counts. Further ones are calls of the same kind.
const CONCURRENT_MAX: u64 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    Crash(usize),
    /// The member loses its peers, but still reaches the source.
    Isolation(usize),
    QuorumLoss,
    /// All members crash.
    Outage,
    /// The member applies nothing, although it is connected.
    Stall(usize),
    LeaderChange,
    /// Restarts the modelled source.
    SourceRestart,
    /// This member of the modelled source applies nothing, unless a linearizable read makes it.
    SourceLag(usize),
    /// The member cannot reach the source.
    Partition(usize),
    /// No member can reach the other cluster, whose own calls still arrive.
    OneWayPartition,
    /// The other cluster cannot reach the member.
    Hiding(usize),
    /// No member has space for a temporary file.
    FullDisk,
    /// The cluster has the alarm NOSPACE.
    NoSpace,
    /// The password with which the other cluster logs in is changed, and later changed back.
    Denial,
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
    /// The cluster at which the fault strikes.
    pub side: Side,
    /// The time of the last interaction, and the number of interactions at that time.
    last: Option<(Instant, u64)>,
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

    /// Injects a fault at the follower of the modelled source.
    pub fn inject(self: &Rc<World>, fault: Fault, milliseconds: u64) {
        self.inject_at(Side::B, fault, milliseconds);
    }

    pub fn inject_at(self: &Rc<World>, side: Side, fault: Fault, milliseconds: u64) {
        self.trace(format_args!("{fault:?} at {side:?} for {milliseconds} ms"));
        let (cluster, end) = (self.cluster(side), self.disturb(ms(milliseconds)));
        let members = &cluster.members;
        let crash = |member: usize| {
            members[member].down.extend(end);
            members[member].set_leads(false);
            SimHost::at(self, side, member).restart();
        };
        match fault {
            Fault::Crash(member) => crash(member),
            Fault::Outage => (0..MEMBERS).for_each(crash),
            Fault::Isolation(member) => members[member].isolation.extend(end),
            Fault::QuorumLoss => members.iter().for_each(|it| it.isolation.extend(end)),
            Fault::Stall(member) => {
                members[member].stall.extend(end.min(Instant::now() + STALL_MAX))
            }
            Fault::LeaderChange => {
                let old = cluster.leader().unwrap_or_default();
                members[old].set_leads(false);
                members[(old + 1 + self.below(2) as usize) % MEMBERS].set_leads(true);
            }
            Fault::SourceRestart => {
                self.source.borrow_mut().restart();
                members.iter().for_each(|it| it.partition.set(end));
            }
            Fault::SourceLag(member) => self.source.borrow_mut().lag(member, end),
            Fault::Partition(member) => members[member].partition.extend(end),
            Fault::OneWayPartition => members.iter().for_each(|it| it.partition.extend(end)),
            Fault::Hiding(member) => members[member].hiding.extend(end),
            Fault::FullDisk => cluster.full_disk.extend(end),
            Fault::NoSpace => self.raise_no_space(side, end),
            Fault::Denial => {
                cluster.end_tokens();
                cluster.denial.extend(end);
            }
            Fault::LateRequest => self.trap.borrow_mut().delays_request = true,
            Fault::Disarm => self.disarm(),
        }
        self.note_changes(&[Instant::now(), end]);
        self.source_changed.notify_waiters();
    }

    fn raise_no_space(self: &Rc<World>, side: Side, end: Instant) {
        self.commit(side, Entry::NoSpace(true)).unwrap();
        let world = Rc::clone(self);
        self.spawn(async move {
            sleep_until(end).await;
            world.commit(side, Entry::NoSpace(false)).unwrap();
        });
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
        if counts {
            let (at, earlier) =
                trap.last.filter(|(at, _)| *at == Instant::now()).unwrap_or((Instant::now(), 0));
            trap.last = Some((at, earlier + 1));
            if earlier >= CONCURRENT_MAX {
                return;
            }
        }
        match trap.armed.as_mut().filter(|_| counts) {
            Some(&mut (0, fault, milliseconds)) => {
                trap.armed = None;
                let (world, side) = (trap.world.upgrade().unwrap(), trap.side);
                drop(trap);
                world.inject_at(side, fault, milliseconds);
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

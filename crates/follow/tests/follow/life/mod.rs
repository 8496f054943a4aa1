//! The life of two clusters: any sequence of switchovers, failovers, returns, restores, rehearsals and
//! faults.
//!
//! `episodes` chooses the events. `entries` checks each committed entry, `monitor` checks the
//! states that have lasted for a while, and `recovery` follows the advice of `follow status`. The two main
//! rules are:
//!
//! - Production serves and keeps its data, unless an operator has claimed it.
//! - Clusters that reach each other keep one primary, unless one is detached, a trial, or has withdrawn.

mod entries;
mod episodes;
mod monitor;
mod recovery;
mod rehearsals;
mod restores;
mod timeline;

use crate::cluster::{SIDES, Side};
use crate::machine::Machine;
use crate::operators::Order;
use crate::world::World;
use replica::{Following, Kinship};
use std::cell::RefMut;
use std::time::Duration;
use timeline::Timeline;
use tokio::time::Instant;

/// The facts that the rules know, without asking either cluster.
#[derive(Default)]
pub struct Life {
    /// The cluster that was promoted last; `None` if a restore has replaced it since.
    newest: Option<Side>,
    /// Whether both clusters may accept writes: one was promoted without the other or restored,
    /// and neither has yielded since.
    may_overlap: bool,
    /// Whether an operator has restored or promoted a cluster since the last cutover began.
    is_cutover_overruled: bool,
    /// The past and future times at which a fault or a cluster's role changes.
    changes: Vec<Instant>,
    /// The time of the last restore, while the two clusters may still differ because of it.
    restored_at: Option<Instant>,
    /// Whether a restore has lowered the highest generation, or erased the record of an abandoned
    /// one. Older backups may then outrank the primary, and no cluster can tell.
    is_rewound: bool,
    /// Whether a cluster was detached or has withdrawn, since one of them last began to follow.
    has_left: bool,
    /// The cluster that no operator claims, while the other is used for a rehearsal.
    production: Option<Side>,
    sides: [Record; 2],
}

/// The facts about one cluster.
#[derive(Default)]
struct Record {
    timeline: Timeline,
    backups: Vec<Backup>,
    /// The id of the cluster from which it was promoted, until it follows, stops or is restored.
    predecessor: Option<u64>,
    /// The commands since it last became primary.
    orders: Vec<Order>,
    /// The highest generation that it has known since it was founded or restored.
    known_generation: i64,
    /// Whether it has lowered its generation, by following a lower one or by a withdrawal, and has
    /// not failed over since. Only a promotion without the source exceeds the abandoned generation.
    has_abandoned_generation: bool,
    /// Whether an operator has promoted it or the cluster of its backup, and it has not withdrawn or
    /// followed since.
    has_claim: bool,
    /// Whether it was a detached copy at its last promotion, and so does not know how far the other
    /// cluster had followed it.
    was_promoted_as_copy: bool,
    /// The time of its last entry or restore before which that claim was in force.
    claimed_at: Option<Instant>,
}

struct Backup {
    machine: Machine,
    timeline: Timeline,
}

impl Life {
    fn side(&mut self, side: Side) -> &mut Record {
        &mut self.sides[side as usize]
    }
}

impl World {
    fn life(&self) -> RefMut<'_, Life> {
        RefMut::map(self.life.borrow_mut(), |life| life.as_mut().unwrap())
    }

    /// Notes the times at which a fault or a role changes.
    pub fn note_changes(&self, times: &[Instant]) {
        self.life.borrow_mut().iter_mut().for_each(|life| life.changes.extend(times));
    }

    pub fn note_order(&self, side: Side, order: Order) {
        self.life.borrow_mut().iter_mut().for_each(|life| life.side(side).orders.push(order));
    }

    /// Returns whether no fault and no role has changed, and no request has met a mishap, for so long.
    fn is_steady_for(&self, duration: Duration) -> bool {
        let is_recent = |at: &Instant| *at <= Instant::now() && at.elapsed() < duration;
        self.mishap_percent.get() == 0 && !self.life().changes.iter().any(is_recent)
    }

    /// Returns whether a cluster in this state has a claim that no operator's fence suspends.
    fn is_claiming(&self, side: Side, state: &Following) -> bool {
        self.life().side(side).has_claim
            && !(state.fences().contains(&0) && state.successor().is_none())
    }

    /// Returns whether an operator has separated the clusters. Only their timelines show whether a
    /// backup is from such a time.
    fn are_apart(&self) -> bool {
        let [one, other] = SIDES.map(|it| self.cluster(it).committed.borrow().ancestry.clone());
        let is_apart = [one.kinship(&other), other.kinship(&one)].contains(&Kinship::Apart);
        let life = self.life();
        life.has_left || life.restored_at.is_some() && is_apart
    }

    /// Returns whether a cluster with data is primary.
    fn accepts_writes(&self, side: Side) -> bool {
        let Machine { store, auth, following, .. } = &*self.cluster(side).committed.borrow();
        following.is_primary()
            && !following.is_unused(store.as_view(), auth, replica::FeatureLevel::FIRST)
    }
}

//! Reads of a follower in one round trip.
//!
//! A read is safe if a quorum was still in the leader's term after the read arrived. The follower's
//! request proves that of the follower, and the leader knows it of itself. If these two are no quorum,
//! the follower asks other voters while it asks the leader. These are the read's *witnesses*. Only
//! the leader knows for certain who the voters are, so its response says whose responses count.

use crate::admissions::Incarnation;
use crate::core_state::Core;
use crate::entry::{Index, NodeId};
use crate::message::Body;
use crate::reads::ReadId;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// How a follower's read is confirmed if the follower and the leader are no quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Proof {
    /// By a round of the leader.
    Round,
    /// By witnesses.
    Witnesses,
    /// By whichever is first, because the follower may not reach enough witnesses.
    Either,
}

/// The members that must confirm a read after the leader has responded. The default needs none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Witnesses {
    /// How many of them must respond.
    pub needed: usize,
    /// The other voters, each with the incarnation of its log that the leader counts.
    pub among: Vec<(NodeId, Incarnation)>,
}

/// The reads that a follower has asked its leader to confirm.
#[derive(Clone, Debug, Default, Hash)]
pub(crate) struct FollowerReads {
    by_token: BTreeMap<ReadId, PendingRead>,
    /// Whether a read had to be repeated since witnesses last confirmed one.
    lacks_witnesses: bool,
}

#[derive(Clone, Debug, Hash)]
struct PendingRead {
    id: ReadId,
    /// Ticks since the first request.
    ticks: u32,
    /// The leader's response, while it needs witnesses.
    response: Option<(Index, Witnesses)>,
    witnessed_by: BTreeSet<(NodeId, Incarnation)>,
}

impl FollowerReads {
    pub(crate) fn ask(&mut self, core: &mut Core, leader: NodeId, id: ReadId) {
        // A late answer for another read, perhaps from before a restart, must not confirm this one.
        let token = ReadId(core.random());
        let read = PendingRead { id, ticks: 0, response: None, witnessed_by: BTreeSet::new() };
        self.by_token.insert(token, read);
        request(core, leader, token, self.lacks_witnesses);
    }

    /// Repeats requests that got no answer within a heartbeat interval. The answer to any attempt
    /// counts, for all were made after the read had arrived; and where the way is long, each comes
    /// after the next attempt.
    pub(crate) fn on_tick(&mut self, core: &mut Core, leader: NodeId) {
        for (token, read) in &mut self.by_token {
            read.ticks += 1;
            if read.ticks.is_multiple_of(core.config.heartbeat_ticks + 1) {
                self.lacks_witnesses = true;
                request(core, leader, *token, true);
            }
        }
    }

    pub(crate) fn on_reply(
        &mut self,
        core: &mut Core,
        token: ReadId,
        response: (Index, Witnesses),
    ) {
        if let Some(read) = self.by_token.get_mut(&token) {
            read.response = Some(response);
            self.complete(core, token);
        }
    }

    pub(crate) fn on_witness(&mut self, core: &mut Core, token: ReadId, by: (NodeId, Incarnation)) {
        if let Some(read) = self.by_token.get_mut(&token) {
            read.witnessed_by.insert(by);
            self.complete(core, token);
        }
    }

    pub(crate) fn abandon(&mut self, core: &mut Core) {
        for read in std::mem::take(&mut self.by_token).into_values() {
            core.read_lost(read.id);
        }
    }

    /// Confirms a read if the leader and enough witnesses have responded.
    fn complete(&mut self, core: &mut Core, token: ReadId) {
        let read = &self.by_token[&token];
        let Some((index, Witnesses { needed, among })) = &read.response else { return };
        if read.witnessed_by.iter().filter(|witness| among.contains(witness)).count() >= *needed {
            self.lacks_witnesses &= *needed == 0;
            core.silence.note_round_trip(read.ticks);
            core.read_ready(read.id, *index);
            self.by_token.remove(&token);
        }
    }
}

/// Asks the leader for a read's index, and the other voters for their term if they are needed.
fn request(core: &mut Core, leader: NodeId, id: ReadId, lacks_witnesses: bool) {
    let pair = [core.config.id, leader];
    if !core.has_fast_paths || core.membership().is_quorum(|id| pair.contains(&id)) {
        return core.send(leader, Body::ReadRequest { id, proof: Proof::Round });
    }
    let proof = if lacks_witnesses { Proof::Either } else { Proof::Witnesses };
    core.send(leader, Body::ReadRequest { id, proof });
    let others: Vec<NodeId> = core.membership().voters().filter(|id| !pair.contains(id)).collect();
    for witness in others {
        core.send(witness, Body::WitnessRequest { id, leader });
    }
}

impl fmt::Display for Witnesses {
    /// Writes ` needs 1 of n3 n4`, or nothing.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.needed > 0 {
            write!(f, " needs {} of", self.needed)?;
        }
        self.among.iter().try_for_each(|(id, _)| write!(f, " n{id}"))
    }
}

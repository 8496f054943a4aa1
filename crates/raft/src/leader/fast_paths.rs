//! The messages of a leader with which a follower's clients wait for one round trip instead of two.
//!
//! Both rules count as the leader would count the follower's response. So they hold for every
//! membership, and need no clock. `docs/internals/raft.md` has the argument.

use super::Leader;
use crate::admissions::{AdmissionStatus, Incarnation};
use crate::core_state::Core;
use crate::entry::{Index, NodeId};
use crate::message::Body;
use crate::progress::Progress;
use crate::reads::{ReadId, Waiter};
use crate::transition::Transition;
use crate::witnesses::{Proof, Witnesses};

/// Reads wait for the entries that a follower may commit, so these must not take long to arrive. With
/// more in flight, the appends that follow carry the commit index anyway.
const CONDITIONAL_BYTES_MAX: usize = 256 << 10;

impl Leader {
    /// Returns an index that covers every entry which any member has applied in this term. A
    /// follower may have committed more than this leader.
    pub(crate) fn read_index(&self, core: &Core) -> Index {
        self.announced.values().copied().fold(core.log.committed(), Index::max)
    }

    /// Tells each peer the index that would be committed if its disk had what was sent to it. That
    /// takes the place of the commit index which would follow its acknowledgement.
    pub(super) fn announce_conditional_commits(&mut self, core: &mut Core) {
        let mut due = Vec::new();
        for (peer, progress) in &self.progress {
            let sent = progress.sent_within(CONDITIONAL_BYTES_MAX);
            let known = progress.commit_sent.max(progress.matched());
            // Reads would wait for the report of a peer that is silent.
            if sent <= known || !progress.is_alive() {
                continue;
            }
            let held = |id| if id == *peer { sent } else { self.held(core, id, Progress::matched) };
            let index = core.membership().quorum_index(held).min(sent);
            if index > known {
                due.extend(self.counted(core, *peer).map(|receiver| (*peer, index, receiver)));
            }
        }
        for (peer, index, receiver) in due {
            self.progress.entry(peer).and_modify(|progress| progress.commit_sent = index);
            if index > core.log.committed() {
                let announced = self.announced.entry((peer, receiver)).or_default();
                *announced = index.max(*announced);
            }
            let mark = core.log.lineage().at(index);
            core.send(peer, Body::CommitIfDurable { index, mark, receiver });
        }
    }

    /// Responds to a follower's read at once where that is possible, and otherwise after a round.
    /// `counts` says whether the follower's log is admitted.
    pub(crate) fn on_read_request(
        &mut self,
        core: &mut Core,
        (from, counts): (NodeId, bool),
        id: ReadId,
        proof: Proof,
    ) -> Transition {
        let confirms =
            |voter| voter == from && counts || voter == core.config.id && core.is_admitted();
        // Until an entry of this term is committed, earlier leaders may have committed more.
        let is_early = core.log.committed() < self.term_start;
        // The read index may not be committed for long, and a round can give a lower one.
        let is_stalled = self.stalled_ticks == core.config.heartbeat_ticks;
        let witnesses = if !core.has_fast_paths || is_early || is_stalled {
            None
        } else if core.membership().is_quorum(confirms) {
            Some(Witnesses::default())
        } else {
            self.witnesses(core, confirms).filter(|_| proof != Proof::Round)
        };
        if witnesses.as_ref().is_none_or(|it| it.needed > 0 && proof == Proof::Either) {
            self.reads.wait(Waiter { member: from, id });
        }
        if let Some(witnesses) = witnesses {
            self.reply_to_read(core, Waiter { member: from, id }, self.read_index(core), witnesses);
        }
        Transition::Stay
    }

    /// Returns the voters that can complete a quorum with those for which `confirms` is true. In a
    /// joint membership no single number says that.
    fn witnesses(&self, core: &Core, confirms: impl Fn(NodeId) -> bool) -> Option<Witnesses> {
        let members = Some(core.membership()).filter(|members| !members.is_joint())?;
        let (confirmed, others): (Vec<_>, Vec<_>) = members.voters().partition(|id| confirms(*id));
        let needed = (confirmed.len() + others.len()) / 2 + 1 - confirmed.len();
        let among = others.into_iter().filter_map(|id| Some((id, self.counted(core, id)?)));
        Some(Witnesses { needed, among: among.collect() }).filter(|it| it.among.len() >= needed)
    }

    /// Returns the incarnation of a peer's log that has last acknowledged entries, if it counts.
    fn counted(&self, core: &Core, peer: NodeId) -> Option<Incarnation> {
        let incarnation = self.progress.get(&peer)?.matched_by();
        (core.log.admission_status(peer, incarnation) == AdmissionStatus::Admitted)
            .then_some(incarnation)
    }
}

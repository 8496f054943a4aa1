//! Changes of members: joint consensus (section 6; thesis, section 4.3).
//!
//! Two rules keep a change safe. A membership counts from its append on. And a joint one is left for the
//! new voters only when it is committed, by a leader that has committed an entry of its own term: then
//! no leader of an earlier term can win or commit anything with the old voters alone.

use super::{Leader, Transfer};
use crate::core_state::Core;
use crate::entry::{EntryKind, NodeId, Position};
use crate::error::ChangeError;
use crate::membership::{Membership, encode_membership};
use crate::progress::Progress;

impl Leader {
    /// Begins to replace the members by `next`, which is not joint.
    pub(crate) fn change_members(
        &mut self,
        core: &mut Core,
        next: Membership,
    ) -> Result<Position, ChangeError> {
        if !next.is_valid() {
            return Err(ChangeError::Invalid);
        }
        if self.transfer.is_some() {
            return Err(ChangeError::Transferring);
        }
        if self.membership_before(core) == Some(&next) {
            return Ok(self.append_membership(core, next));
        }
        let now = core.membership();
        if now.is_joint() || !self.is_membership_committed(core) {
            return Err(ChangeError::InProgress);
        }
        if *now == next {
            return Err(ChangeError::Unchanged);
        }
        let keeps_up = |id| self.keeps_up(core, id);
        if let Some(id) = next.voters().find(|id| !now.is_voter(*id) && !keeps_up(*id)) {
            return Err(ChangeError::Behind(id));
        }
        if !next.is_quorum(keeps_up) {
            return Err(ChangeError::NoQuorum);
        }
        self.transfer_failed = false;
        let next = now.toward(next);
        Ok(self.append_membership(core, next))
    }

    /// Leaves a joint membership when it is committed. A leader that is no voter afterwards transfers
    /// leadership first, and the next leader goes on. If nobody takes it, this one completes the change
    /// and steps down.
    pub(super) fn leave_joint(&mut self, core: &mut Core) {
        let now = core.membership();
        if !now.is_joint() || self.transfer.is_some() || !self.is_membership_committed(core) {
            return;
        }
        if !now.is_incoming(core.config.id)
            && !self.transfer_failed
            && let Some(to) = self.most_caught_up(core)
        {
            self.transfer = Some(Transfer { to, elapsed: 0, timeout_now_sent: false });
            return;
        }
        let next = now.without_outgoing();
        self.append_membership(core, next);
    }

    /// Returns whether this leader is no voter any more, and that is committed.
    pub(crate) fn is_removed(&self, core: &Core) -> bool {
        !core.membership().is_voter(core.config.id) && self.is_membership_committed(core)
    }

    /// Gives up a change whose new voters are not heard, if the old ones are enough to go on. Else nobody
    /// could ever be elected again. Returns whether it did.
    pub(super) fn give_up_change(&mut self, core: &mut Core) -> bool {
        let before = self.membership_before(core).filter(|before| self.hears_quorum(core, before));
        let before = before.cloned();
        before.map(|before| self.append_membership(core, before)).is_some()
    }

    /// Sends committed entries to a former member that campaigns. It was away when it was removed, and
    /// will find that in the log.
    pub(crate) fn on_campaign(&mut self, core: &Core, peer: NodeId) {
        let was_admitted = core.log.admissions().latest(peer).is_some();
        if was_admitted || core.log.memberships().has_named(peer) {
            let last = core.log.committed();
            self.progress.entry(peer).or_insert_with(|| Progress::of_removed(last));
        }
    }

    /// Forgets removed peers that know of it, or are gone. Those that acknowledged the removal before the last
    /// check have got heartbeats since that say that it is committed.
    pub(super) fn forget_removed(&mut self, core: &Core) {
        let removal = core.log.memberships().latest_at().index;
        if !self.is_membership_committed(core) {
            return;
        }
        let knows = |progress: &Progress| progress.matched().min(self.checked_commit) >= removal;
        self.progress
            .retain(|_, progress| progress.is_member || progress.active && !knows(progress));
    }

    /// Returns the members before a change that is not committed. They may take over again, because
    /// the new voters decide nothing alone yet.
    fn membership_before<'a>(&self, core: &'a Core) -> Option<&'a Membership> {
        let memberships = core.log.memberships();
        let is_open = memberships.latest().is_joint() && !self.is_membership_committed(core);
        // A joint one of an earlier term is committed together with the first entry of this one.
        let index = memberships.latest_at().index;
        (is_open && index > self.term_start).then(|| memberships.before(index))
    }

    fn is_membership_committed(&self, core: &Core) -> bool {
        core.log.committed() >= core.log.memberships().latest_at().index.max(self.term_start)
    }

    /// Returns whether a member is alive, and lacks no more than the entries of an election timeout. One whose
    /// connection broke is probed until it answers again.
    pub(crate) fn keeps_up(&self, core: &Core, id: NodeId) -> bool {
        let holds = |progress: &Progress| {
            progress.is_alive()
                && !progress.is_probing()
                && progress.matched() >= self.checked_commit
        };
        match self.progress.get(&id) {
            Some(progress) => holds(progress),
            None => id == core.config.id && core.is_admitted(),
        }
    }

    /// Appends a membership, which counts at once.
    fn append_membership(&mut self, core: &mut Core, next: Membership) -> Position {
        let last = core.log.last().index;
        for (id, progress) in &mut self.progress {
            progress.is_member = next.contains(*id);
        }
        for id in next.members().filter(|id| *id != core.config.id) {
            self.progress.entry(id).or_insert_with(|| Progress::new(last));
        }
        core.append(EntryKind::Membership, encode_membership(&next))
    }
}

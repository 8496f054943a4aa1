//! The state that a member shows to its readers, and the log summary that it shows to its peers.

use super::Replica;
use crate::outbox::Outbox;
use crate::peer::log_summary::LogSummary;
use crate::peer::message::PeerMessage;
use crate::read_state::{LeaderContact, ReadState};
use raft::NodeId;
use std::sync::Arc;

impl Replica {
    pub(super) fn announce_log_summary(&mut self, outbox: &mut Outbox) {
        for peer in self.timelines.tick(&mut self.context) {
            outbox.peers.push((peer, PeerMessage::LogSummary(Box::new(self.log_summary(peer)))));
        }
    }

    /// Returns the log summary in the middle of a round, when the log may be ahead of the marks
    /// that were last published.
    pub(super) fn log_summary(&mut self, peer: NodeId) -> LogSummary {
        self.timelines.note_logs(&mut self.context);
        LogSummary::of(&self.read_state(), peer)
    }

    pub(super) fn publish(&mut self, outbox: &mut Outbox) {
        let (state, contact) = (&self.context.state, self.context.leader_contact());
        let now = (self.status(), state.revision(), state.is_sweeping(), contact);
        if contact == LeaderContact::Present {
            self.context.led_at = self.context.now;
        }
        self.timelines.note_logs(&mut self.context);
        if self.published == Some(now) && !self.context.has_news {
            return;
        }
        self.published = Some(now);
        self.context.has_news = false;
        self.date_applied();
        outbox.published = Some(self.read_state());
    }

    /// Returns the state as readers may see it now.
    pub fn read_state(&self) -> ReadState {
        let (state, whole) = (&self.context.state, self.context.state.whole_view());
        ReadState {
            view: whole.cloned().unwrap_or_else(|| state.view()),
            is_view_whole: whole.is_some(),
            partial_copy: state.cluster().following.partial().map(|_| Box::new(state.view())),
            status: self.status(),
            has_quorum: self.context.has_quorum(),
            leader_contact: self.context.leader_contact(),
            connected: Arc::clone(&self.timelines.connected),
            supports: Arc::clone(&self.timelines.supports),
            dated: self.time_records.dated,
            disk: self.space.disk.level(),
            shortage: self.space.shortage(&self.context, &self.checkpoints),
            history: self.space.history,
            planned_members: self.member_changes.planned,
            health: Arc::clone(&self.health.seen),
            repair_waits_for_archive: self.archiving.repair_waits,
            last_handover: self.health.last_handover,
            is_pacing: self.health.pacing.is_active(),
            exclusion: self.timelines.exclusion,
            cluster: Arc::clone(self.context.state.cluster()),
            known_members: self.context.known_members().clone(),
            membership: Arc::clone(&self.member_changes.counted),
            // A replay may pass an earlier time at which this member was alone.
            is_alone: self.context.node.is_alone_since(state.applied().index),
            logs: self.logs(),
        }
    }
}

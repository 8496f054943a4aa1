//! The alarms that the committed entries raise, and the commands that they refuse.

use raft::NodeId;
use replica::AlarmCause::{Disagreement, Disk, Outvoted, Quota};
use std::collections::BTreeMap;
use store::Command;
use wire::log::AlarmChange;

/// A model of the alarms that members raise by themselves.
#[derive(Debug, Default)]
pub(crate) struct AlarmModel {
    /// The number of each alarm's cause, by member and by whether it is about corruption.
    causes: BTreeMap<(NodeId, bool), u32>,
}

impl AlarmModel {
    pub(crate) fn is_empty(&self) -> bool {
        self.causes.is_empty()
    }

    /// Applies a committed change. Alarms of members that `is_removed` are ignored.
    pub(crate) fn apply(&mut self, change: AlarmChange, is_removed: impl Fn(u64) -> bool) {
        let alarm = change.alarm.expect("members name an alarm");
        let is_of_corruption = [Disagreement as u32, Outvoted as u32].contains(&alarm.cause);
        let key = (NodeId(alarm.member_id), is_of_corruption);
        if change.clears || is_removed(alarm.member_id) {
            self.causes.remove(&key);
        } else {
            self.causes.insert(key, alarm.cause);
        }
    }

    pub(crate) fn forget(&mut self, removed: NodeId) {
        self.causes.retain(|(member, _), _| *member != removed);
    }

    pub(crate) fn refuses_puts(&self) -> bool {
        self.causes.values().any(|cause| [Quota as u32, Disk as u32].contains(cause))
    }

    /// Returns whether a committed command has no effect.
    pub(crate) fn refuses(&self, command: &Command) -> bool {
        let is_corrupt = self.causes.values().any(|cause| *cause == Disagreement as u32);
        match command {
            Command::LeaseRevoke(_) => false,
            Command::Txn(txn) if txn.is_read_only() => false,
            _ => is_corrupt || self.refuses_puts() && command.quota_bytes() > 0,
        }
    }
}

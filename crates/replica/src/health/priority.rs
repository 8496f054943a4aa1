//! Decides when a leader hands over to a member of a higher rank, such as by `--leader-priority`.

use super::Times;
use raft::NodeId;
use std::collections::BTreeMap;
use std::time::Duration;

/// A transfer within this time of the last one to the same member waits twice as long.
const MEMORY: Duration = Duration::from_secs(600);
/// The wait doubles at most this often, so that it stays below [`MEMORY`].
const DOUBLINGS_MAX: u32 = 6;

/// A transfer that fails costs an election, so the wait doubles this often instead of once.
const FAILURE_DOUBLINGS: u32 = 4;

/// A leader's view of the members that should lead in its place.
#[derive(Debug, Default)]
pub(crate) struct Priorities {
    /// The tick since which each such member has been fit to take over, without a break.
    fit_since: BTreeMap<NodeId, u64>,
    /// The tick of the last transfer to each member, and the doublings of its wait.
    transfers: BTreeMap<NodeId, (u64, u32)>,
    /// The target of the last transfer, until it is seen to lead, and its doublings if it does.
    pending: Option<(NodeId, u32)>,
}

impl Priorities {
    /// Notes the current leader, which shows whether the last transfer has succeeded.
    pub(crate) fn note_leader(&mut self, leader: Option<NodeId>) {
        if let Some((to, doublings)) = self.pending.take_if(|(to, _)| Some(*to) == leader) {
            self.transfers.entry(to).and_modify(|transfer| transfer.1 = doublings);
        }
    }

    /// Returns the member that should get the leadership now. `fit` has the ranks of those
    /// that outrank this member and could take over, and is empty unless this member leads.
    /// `is_ready` must hold only at the transfer, because under load it lapses for a distant member.
    pub(crate) fn tick(
        &mut self,
        now: u64,
        times: Times,
        fit: &BTreeMap<NodeId, u64>,
        is_ready: impl Fn(NodeId) -> bool,
    ) -> Option<NodeId> {
        self.transfers.retain(|_, (at, _)| now < *at + times.ticks(MEMORY));
        self.fit_since.retain(|id, _| fit.contains_key(id));
        fit.keys().for_each(|id| _ = self.fit_since.entry(*id).or_insert(now));
        let recent = |id: &NodeId| self.transfers.get(id).map_or(0, |(_, count)| *count);
        let has_settled = |id: &NodeId| now >= self.fit_since[id] + (times.timeout << recent(id));
        let to = fit
            .keys()
            .copied()
            .filter(has_settled)
            .max_by_key(|id| fit[id])
            .filter(|id| is_ready(*id))?;
        self.pending = Some((to, (recent(&to) + 1).min(DOUBLINGS_MAX)));
        self.transfers.insert(to, (now, (recent(&to) + FAILURE_DOUBLINGS).min(DOUBLINGS_MAX)));
        self.fit_since.clear();
        Some(to)
    }
}

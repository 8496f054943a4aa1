//! The CORRUPT alarms. The leader raises them, because a member with wrong data exits.

use crate::checkpoint::coordinator::Checkpoints;
use crate::checkpoint::digests::Agreement;
use crate::context::Context;
use crate::reply::AlarmKind;
use crate::state::cluster::alarms::{Alarm, AlarmCause};
use raft::{Index, NodeId};
use std::collections::BTreeMap;
use wire::log::AlarmChange;

/// Election timeouts between two comparisons of the members' data while CORRUPT is active.
const RECHECK_ELECTIONS: u64 = 5;

/// The leader's decisions about the members' data.
#[derive(Debug, Default)]
pub(crate) struct Corruption {
    /// The newest checkpoint by which each member's alarm was decided. An operator's disarming
    /// therefore lasts until the next comparison.
    judged: BTreeMap<NodeId, Index>,
}

impl Corruption {
    /// Returns the next change that makes the alarms follow the newest digests.
    pub(crate) fn next_change(
        &mut self,
        context: &Context,
        checkpoints: &mut Checkpoints,
    ) -> Option<AlarmChange> {
        let alarms = context.alarms();
        let needs_recheck = |alarm: Alarm| {
            matches!(alarm.cause, AlarmCause::Disagreement | AlarmCause::Outvoted)
                && context.node.keeps_up(alarm.member)
        };
        if alarms.iter().any(needs_recheck) {
            checkpoints.request_after(RECHECK_ELECTIONS, context);
        }
        for (member, checkpoint, agreement) in checkpoints.agreements(context) {
            if self.judged.get(&member) >= Some(&checkpoint) {
                continue;
            }
            let active = alarms.get(member, AlarmKind::Corrupt);
            let cause = match agreement {
                Agreement::Majority => None,
                Agreement::Minority => Some(AlarmCause::Outvoted),
                Agreement::Undecided => Some(AlarmCause::Disagreement),
            };
            let is_manual = active.is_some_and(|alarm| alarm.cause.is_manual());
            if !is_manual && active.map(|alarm| alarm.cause) != cause {
                return cause
                    .map(|cause| Alarm::new(member, cause).raising())
                    .or(active.map(Alarm::clearing));
            }
            self.judged.insert(member, checkpoint);
        }
        None
    }
}

//! The report that each member sends to all of its peers several times a second.

use super::member::Ailment;
use raft::{Index, NodeId};
use std::collections::BTreeMap;
use wire::peer as pb;

/// A member's report on itself.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Vitals {
    /// The member's verdict on itself; `None` if it is healthy.
    pub ailment: Option<Ailment>,
    /// Whether the member has no leader, or one that cannot commit. Another ailment may hide that.
    pub lacks_quorum: bool,
    /// The last entry that the member has both applied and synced.
    pub reached: Index,
    /// The member's `--leader-priority`.
    pub priority: u32,
    /// The peers whose vitals the member receives, with the last `reached` of each.
    pub heard: BTreeMap<NodeId, Index>,
}

impl Vitals {
    /// Returns an upper bound of the encoded length.
    pub(crate) fn bytes(&self) -> usize {
        20 * self.heard.len() + 64
    }

    pub(crate) fn encode(self) -> pb::Vitals {
        let (heard, heard_reached) = self.heard.iter().map(|(id, index)| (id.0, index.0)).unzip();
        pb::Vitals {
            ailment: self.ailment.map_or(0, |ailment| ailment as u32),
            lacks_quorum: self.lacks_quorum,
            reached: self.reached.0,
            priority: self.priority,
            heard,
            heard_reached,
        }
    }

    pub(crate) fn decode(vitals: pb::Vitals) -> Vitals {
        let known = Ailment::OWN.into_iter().find(|ailment| *ailment as u32 == vitals.ailment);
        let heard = vitals.heard.into_iter().zip(vitals.heard_reached).take(crate::MEMBERS_MAX * 2);
        Vitals {
            ailment: (vitals.ailment != 0).then(|| known.unwrap_or(Ailment::Unknown)),
            lacks_quorum: vitals.lacks_quorum,
            reached: Index(vitals.reached),
            priority: vitals.priority,
            heard: heard.map(|(id, index)| (NodeId(id), Index(index))).collect(),
        }
    }
}

//! Changes of role.

use crate::entry::{NodeId, Term};

/// The change of role that a handler asks for. `Role::transition` carries it out.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Transition {
    Stay,
    Follow {
        term: Term,
        leader: Option<NodeId>,
    },
    /// Another member is in a later term. That alone does not restart the election timeout.
    NewTerm {
        term: Term,
    },
    PreCampaign,
    Campaign {
        transfer: bool,
    },
    Lead {
        /// The ticks that the winner's own vote took to reach the disk.
        write_ticks: u32,
    },
}

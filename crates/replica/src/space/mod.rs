//! A member's decisions about space: how full its disk is, when it compacts, and which alarms it
//! raises. `docs/decisions/0016-space-manages-itself.md` gives the reasons.

mod admitting;
mod compaction;
pub(crate) mod coordinator;
pub(crate) mod disk;
pub(crate) mod growth;
pub(crate) mod quota;
pub(crate) mod shortage;

//! The member's data directory: opening, writing, verifying and recovering it.

pub(crate) mod diagnosis;
pub(crate) mod log_write;
pub(crate) mod member_history;
pub(crate) mod new_cluster;
pub(crate) mod pieces;
pub(crate) mod queue;
pub(crate) mod release;
pub(crate) mod replay_log;
pub(crate) mod scrubber;
pub(crate) mod storage;

//! The deterministic side of backups: reading a member's files for the archive, replaying what was
//! archived, and founding a cluster from the result.

pub(crate) mod founding;
pub(crate) mod meeting;
pub(crate) mod replay;
pub(crate) mod source;

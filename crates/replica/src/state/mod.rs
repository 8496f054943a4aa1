//! The replicated state: everything that follows from the log, and the entries that change it.

pub(crate) mod auth;
pub(crate) mod cluster;
pub(crate) mod command;
pub(crate) mod committed;
pub(crate) mod entry;
pub(crate) mod feature_level;
pub(crate) mod frozen;
pub(crate) mod kind;
pub(crate) mod kv_hash;
pub(crate) mod machine;
pub(crate) mod revisions;
pub(crate) mod schedule;
pub(crate) mod unsupported;

//! Faults: their kinds, when they happen, and whom they hit.

pub(crate) mod clocks;
pub(crate) mod connections;
pub(crate) mod disks;
pub(crate) mod injector;
pub(crate) mod kind;
pub(crate) mod lost_disk;
pub(crate) mod processes;
pub(crate) mod recovery;
pub(crate) mod schedule;
pub(crate) mod wrong_digest;

//! Clients' reads and writes while they are pending at this member.

pub(crate) mod forwards;
pub(crate) mod proposals;
pub(crate) mod reads;
pub(crate) mod write_batching;

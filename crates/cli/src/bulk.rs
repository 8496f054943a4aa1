//! The steps of a command that writes many keys: preview, quota check, confirmation and batches.

pub(crate) mod confirmation;
mod group;
mod members;
mod space;
mod writer;

pub(crate) use confirmation::{confirm, refuse_pruning_all, require_terminal};
pub(crate) use group::{Group, count, count_changes};
pub(crate) use members::call_each;
pub(crate) use space::{Space, SpaceWait, check_prefix_quotas, needed_bytes, needed_bytes_at_once};
pub(crate) use writer::{Write, Writer};

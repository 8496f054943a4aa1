//! Members find each other, join, move and leave.

mod agreement;
pub mod changes;
mod discovery;
pub mod draining;
mod first_start;
mod joining;
mod members_file;
mod moving;
mod names;
mod registry;
mod unix_peers;

//! The problems of a cluster, with their remedies.
//!
//! A member applies these rules for the console, and `raft-kv status` applies them itself.

mod kind;
mod password;
mod rules;
mod space;
mod survey;

pub use kind::Kind;
pub use password::{PASSWORD_REMEDY, password_warning};
pub use rules::Findings;
pub use survey::{Member, Survey, backup_of, is_ca_flag};

//! Rules that every run is checked against.

pub(crate) mod alarms;
pub(crate) mod auth;
pub mod auth_model;
pub(crate) mod leases;
pub mod linearizability;
mod memberships;
pub mod oracle;
pub(crate) mod read_states;
pub(crate) mod watches;

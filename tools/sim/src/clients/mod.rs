//! Clients: what they ask, how that reaches members, and what they hear.

pub(crate) mod auth;
pub(crate) mod deadlines;
pub(crate) mod leasing;
pub(crate) mod locking;
pub(crate) mod pending;
pub(crate) mod quotas;
pub(crate) mod requests;
pub(crate) mod watching;
pub(crate) mod workload;

//! TLS, users and the audit log.

pub mod audit;
pub mod auth;
mod certificates;
pub mod client;
mod commands;
mod identities;
mod revocation_lists;
pub mod tls;

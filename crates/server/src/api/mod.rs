//! The API for clients: etcd's v3 API. Each service has a file, with a table of its methods.
//!
//! Handlers use only [`crate::rpc::call`], so they work over any transport.

mod access;
mod alarms;
mod auth;
mod backup;
mod certificates;
mod claims;
mod cluster;
mod cluster_health;
mod cluster_status;
pub mod dispatch;
mod downgrade;
mod election;
mod follow;
mod health;
pub mod http;
mod keep_alive;
mod keys;
mod kv;
mod lease;
mod lock;
mod maintenance;
mod member_status;
mod members;
mod monitor;
mod outcome;
mod overview;
mod own_part;
mod pages_ahead;
mod parts;
mod peer_port;
mod piece_turns;
mod piecewise;
mod range_pages;
mod reads;
mod relay;
mod renewal_intake;
mod reservation;
mod root_password;
mod router;
mod row;
mod sharing;
mod snapshot;
mod subjects;
#[cfg(test)]
mod tests;
mod upgrade;
mod values;
mod watch;
mod watch_access;
mod writes;

pub use router::{recorders, route};

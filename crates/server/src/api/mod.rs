//! The API for clients: etcd's v3 API. Each service has a file, with a table of its methods.

mod claims;
mod cluster;
mod election;
mod health;
mod kv;
mod lease;
mod lease_ids;
mod lock;
mod maintenance;
mod member_status;
mod members;
mod outcome;
mod range_pages;
mod reads;
mod router;
mod service;
mod watch;
mod writes;

pub use lease_ids::LeaseIds;
pub use router::{for_peers, serve};
pub use service::{API_VERSION, ApiService};

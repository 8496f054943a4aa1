//! The lowest layer: limits, the operating system, logging, metrics, and the names of members.

pub mod cluster;
pub mod fair_queue;
pub mod identity;
pub mod key_files;
pub mod limits;
pub mod logging;
pub mod metrics;
pub mod os;
pub mod p521;
pub mod time_shares;
pub mod urls;
pub mod version;
pub mod workers;

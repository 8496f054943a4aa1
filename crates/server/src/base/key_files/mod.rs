//! Files with keys and certificates, which an operator may replace while the member runs.

pub mod jwt_keys;
mod reloadable;
mod reloader;

pub use raft_kv_client::pem;
pub use reloadable::{Files, FromFiles, Reloadable};
pub use reloader::{Watched, start_reloader};

//! Files with keys and certificates, which an operator may replace while the member runs.

pub mod jwt_keys;
pub mod pem;
mod reloadable;
mod reloader;

pub use reloadable::{Files, FromFiles, Reloadable};
pub use reloader::{Watched, start_reloader};

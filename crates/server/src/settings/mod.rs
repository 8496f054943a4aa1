//! The configuration of a member, from flags, environment and configuration file.

pub(crate) mod auth;
pub(crate) mod backup;
mod config;
pub(crate) mod discovery;
pub(crate) mod error;
mod file;
mod flag_names;
pub mod flag_table;
pub mod flags;
mod http;
mod local_member;
pub mod memory;
pub(crate) mod monitoring;
pub(crate) mod registry;
mod space;
pub(crate) mod tls;
pub(crate) mod typed_values;

pub use config::Config;
pub(crate) use discovery::Discovery;
pub use error::ConfigError;
pub use http::HttpConfig;
pub(crate) use http::origin_of;
pub use local_member::LocalMember;
pub(crate) use registry::Registry;

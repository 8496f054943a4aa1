//! The configuration of a member, from flags, environment and configuration file.

pub(crate) mod auth;
pub(crate) mod backup;
pub(crate) mod bootstrap;
mod config;
mod discovery;
mod error;
mod file;
mod flag_help;
mod flag_names;
pub mod flag_table;
pub mod flags;
pub(crate) mod follow;
mod http;
mod local_member;
pub mod memory;
pub(crate) mod monitoring;
mod registry;
pub(crate) mod space;
pub(crate) mod tls;
mod typed_values;
mod value_type;

pub use config::Config;
pub(crate) use discovery::Discovery;
pub use error::ConfigError;
pub use http::HttpConfig;
pub(crate) use http::origin_of;
pub use local_member::LocalMember;
pub(crate) use registry::Registry;

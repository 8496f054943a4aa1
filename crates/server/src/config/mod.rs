//! The configuration of a member, from flags, environment, configuration file and data directory.

mod addresses;
pub(crate) mod backup;
pub mod cluster;
mod discovery;
mod error;
mod file;
mod flag_names;
pub mod flag_table;
pub mod flags;
mod http;
pub mod identity;
mod local_member;
mod membership;
pub mod memory;
pub(crate) mod monitoring;
pub(crate) mod rebuild;
mod registry;
mod settings;
mod space;
mod tls;
mod typed_values;
pub mod urls;

pub use addresses::PeerAddresses;
pub(crate) use discovery::Discovery;
pub use error::ConfigError;
pub use http::HttpConfig;
pub(crate) use http::origin_of;
pub use local_member::LocalMember;
pub(crate) use membership::founding_cluster;
pub(crate) use registry::Registry;
pub use settings::{Config, LogConfig, LogOutput};

//! This member's calls at the cluster that it follows, and its part in the crate `follow`.

mod connection;
mod host;
mod link;
mod relayed;
mod responses;
mod rights;

pub use connection::{Credentials, SourceConnection, SourceRequests, unread_bytes};
pub use host::FollowHost;
pub use link::Link;
pub use relayed::RelayedLately;
pub use responses::SourceResponses;
pub use rights::{INVALID_TOKEN, SourceRights, allow_lease_keys, lease_ids};

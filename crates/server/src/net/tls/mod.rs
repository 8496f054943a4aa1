//! TLS on the client, peer and metrics ports, and towards peers.

mod certificate;
mod credentials;
mod failures;
mod material;
mod revocations;
mod socket;
mod source_address;
mod trust;

pub use certificate::Certificate;
pub use credentials::{Credentials, Protocols};
pub use revocations::Revocations;
pub use socket::TlsSocket;

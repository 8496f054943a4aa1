//! TLS on the client, peer and metrics ports, and towards peers.

mod connected;
mod credentials;
mod expiry;
mod failures;
mod material;
mod peer_trust;
mod revocations;
mod server_names;
mod socket;
mod source_address;
mod trust;

pub use cert_path::Certificate;
pub use credentials::{Credentials, Protocols};
pub use expiry::{SourceCertificates, needs_renewal};
pub use peer_trust::{Chain, PeerTrust};
pub use revocations::Revocations;
pub use socket::TlsSocket;

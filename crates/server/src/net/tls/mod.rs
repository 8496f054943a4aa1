//! TLS on the client, peer and metrics ports, and towards peers.

mod connected;
mod credentials;
mod expiry;
mod failures;
mod material;
mod revocations;
mod server_names;
mod socket;
mod source_address;
mod trust;

pub use cert_path::Certificate;
pub use credentials::{Credentials, Protocols};
pub use expiry::{SourceCertificates, needs_renewal};
pub use revocations::Revocations;
pub use socket::TlsSocket;

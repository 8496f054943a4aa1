//! The parsers of tokens, certificates and key files, exposed for the fuzz targets.

pub use crate::base::key_files::pem::{certificates, private_key};
pub use crate::net::tls::{Certificate, Revocations};
pub use crate::rpc::auth::jwt::read_claims;
pub use crate::rpc::auth::simple_token::SimpleToken;

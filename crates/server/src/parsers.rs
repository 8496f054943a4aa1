//! The parsers of tokens, certificates and key files, exposed for the fuzz targets.

pub use crate::auth::jwt::read_claims;
pub use crate::auth::simple_token::SimpleToken;
pub use crate::key_files::pem::{certificates, private_key};
pub use crate::tls::{Certificate, Revocations};

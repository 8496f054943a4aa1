//! Sockets, TLS, and the addresses of peers.

pub mod addresses;
pub mod connections;
pub mod dialer;
pub mod key_material;
pub mod tls;

//! Decides whether a certificate chain is trusted, as etcd and its clients do.
//!
//! They use Go's verifier, so a cluster that moves brings certificates that only Go has checked.
//! AWS-LC validates each path: signatures, CA flags, path lengths, name constraints, policies and
//! critical extensions. This crate lists the paths, and adds the rules in which Go differs. Weak
//! keys and hashes are refused, although Go accepts some.
//!
//! This crate serves `raft-kv-client` and the server. Its API may change in any release.

mod authorities;
mod aws_lc;
mod certificate;
mod der;
pub mod handshake;
mod names;
mod refusal;
mod rules;

pub use authorities::Authorities;
pub use certificate::{Certificate, date};
pub use refusal::{Flaw, Refusal};

/// The end of a connection that presents a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presenter {
    /// The end that dialled.
    Client,
    /// The end that accepted.
    Server,
}

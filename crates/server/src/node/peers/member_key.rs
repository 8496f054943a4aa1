//! The secret by which members recognize each other where their certificates do not identify them.
//!
//! The leader draws it at feature level 21, and the log carries it to the others. A member proves it
//! in the calls that it makes. A member that lacks it, such as a new one, accepts every caller, so it
//! gets the log when the others dial its peer URL.

use crate::node::handle::MemberHandle;
use crate::rpc::auth::member_proof;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use bytes::Bytes;
use http::HeaderMap;
use http::request::Builder;

const HEADER: &str = "raft-kv-member-bin";

/// The reason why a caller without the key is refused.
pub const UNPROVED: &str = "the caller lacks the members' key, and has no certificate that \
    identifies a member. A new member gets the key once the leader reaches its peer URL";

/// The standing of a caller that may open a member's stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// The caller has the members' key, or a member's certificate.
    Member,
    /// The caller has an administrator's rights, as every client has without authentication.
    Administrator,
}

/// Adds the proof of a key to a request. An empty key proves nothing.
pub fn prove(request: Builder, key: &[u8]) -> Builder {
    request.header(HEADER, STANDARD_NO_PAD.encode(member_proof::of(key)))
}

/// Returns whether a member with this key takes the sender of a request for a member.
pub fn admits(key: &[u8], request: &HeaderMap) -> bool {
    let proof = request.get(HEADER).and_then(|it| STANDARD_NO_PAD.decode(it).ok());
    key.is_empty() || proof.is_some_and(|it| member_proof::is_valid(key, &it))
}

impl MemberHandle {
    /// Returns the members' key; empty if this member does not know one.
    pub fn member_key(&self) -> Bytes {
        let applied = self.published.load().cluster.member_key.clone();
        if applied.is_empty() { self.setup.member_key.clone() } else { applied }
    }
}

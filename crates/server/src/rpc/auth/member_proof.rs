//! Shows that the caller of a member's status is a member, on a peer port without certificates.
//!
//! A client's own credentials cannot serve for that, because a certificate cannot be passed on.

use aws_lc_rs::hmac::{self, HMAC_SHA256, Key};
use bytes::Bytes;

/// Shorter than any simple token, so that the proof cannot serve as a token's signature.
const TEXT: &[u8] = b"status";

/// Derives the proof from the cluster's key for tokens.
pub fn of(token_key: &[u8]) -> Bytes {
    Bytes::copy_from_slice(hmac::sign(&Key::new(HMAC_SHA256, token_key), TEXT).as_ref())
}

/// Checks a proof. An empty key, which a restored cluster has at first, verifies nothing.
pub fn is_valid(token_key: &[u8], proof: &[u8]) -> bool {
    !token_key.is_empty() && hmac::verify(&Key::new(HMAC_SHA256, token_key), TEXT, proof).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn member_proof_is_refused_with_another_or_an_empty_key() {
        assert!(is_valid(b"key", &of(b"key")));
        assert!(!is_valid(b"key", &of(b"other")) && !is_valid(b"key", b""));
        assert!(!is_valid(b"", &of(b"")));
    }
}

//! Simple tokens: a name and two numbers, signed with the cluster's replicated key.
//!
//! Every member can verify one, also after a restart, and a login writes nothing to the log.

use aws_lc_rs::hmac::{self, HMAC_SHA256, Key};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD as BASE64;
use bytes::Bytes;

const KEY_BYTES: usize = 32;

/// The contents of a token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SimpleToken {
    /// The user's name.
    pub name: Vec<u8>,
    /// The auth revision at which it was issued.
    pub revision: u64,
    /// The Unix time at which it was issued, in milliseconds.
    pub issued: u64,
}

impl SimpleToken {
    /// Generates the key of a cluster; `None` if the system has no random numbers.
    pub fn new_key() -> Option<Bytes> {
        let mut key = vec![0; KEY_BYTES];
        aws_lc_rs::rand::fill(&mut key).ok().map(|()| key.into())
    }

    /// Returns the token as clients hold it.
    pub fn sign(&self, key: &[u8]) -> String {
        let body =
            [&self.revision.to_le_bytes()[..], &self.issued.to_le_bytes(), &self.name].concat();
        let tag = hmac::sign(&Key::new(HMAC_SHA256, key), &body);
        format!("{}.{}", BASE64.encode(body), BASE64.encode(tag))
    }

    /// Returns the contents of a token that was signed with this key. An empty key, which a
    /// restored cluster has at first, verifies nothing.
    pub fn verify(key: &[u8], token: &[u8]) -> Option<SimpleToken> {
        key.first()?;
        let (body, tag) = std::str::from_utf8(token).ok()?.split_once('.')?;
        let (body, tag) = (BASE64.decode(body).ok()?, BASE64.decode(tag).ok()?);
        hmac::verify(&Key::new(HMAC_SHA256, key), &body, &tag).ok()?;
        let (revision, rest) = body.split_first_chunk()?;
        let (issued, name) = rest.split_first_chunk()?;
        let [revision, issued] = [*revision, *issued].map(u64::from_le_bytes);
        Some(SimpleToken { name: name.to_vec(), revision, issued })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_is_refused_with_another_key_or_any_changed_byte() {
        let token = SimpleToken { name: b"alice".to_vec(), revision: 3, issued: 4 };
        let signed = token.sign(b"key").into_bytes();
        assert_eq!(SimpleToken::verify(b"", token.sign(b"").as_bytes()), None);
        assert_eq!(SimpleToken::verify(b"key", &signed), Some(token));
        assert_eq!(SimpleToken::verify(b"other", &signed), None);
        for at in 0..signed.len() {
            let mut changed = signed.clone();
            changed[at] ^= 1;
            assert_eq!(SimpleToken::verify(b"key", &changed), None, "byte {at}");
        }
    }
}

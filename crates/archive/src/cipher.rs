//! The use of `age`, which brings a quarter of the binary's crates, and so is a feature.

use age::pq::{Identity, Recipient};
use age::secrecy::ExposeSecret as _;
use std::io::{self, Read as _, Write};

/// A post-quantum identity.
pub(crate) struct Secret {
    identity: Identity,
    recipient: Recipient,
}

/// Fails in a build without encryption.
pub(crate) fn require() -> Result<(), String> {
    Ok(())
}

impl Secret {
    /// Returns the text of a new one.
    pub(crate) fn generate() -> String {
        Identity::generate().to_string().expose_secret().to_owned()
    }

    pub(crate) fn parse(text: &str) -> Option<Secret> {
        let identity: Identity = text.parse().ok()?;
        Some(Secret { recipient: identity.to_public(), identity })
    }

    /// Returns the text of its public half.
    pub(crate) fn recipient(&self) -> String {
        self.recipient.to_string()
    }

    /// Appends to `body` the encryption of all that `write` writes.
    pub(crate) fn encrypt(
        &self,
        body: Vec<u8>,
        write: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<Vec<u8>> {
        let encryptor = age::Encryptor::with_recipients(std::iter::once(&self.recipient as _));
        let mut encrypted = encryptor.map_err(io::Error::other)?.wrap_output(body)?;
        write(&mut encrypted)?;
        encrypted.finish()
    }

    pub(crate) fn decrypt(&self, encrypted: &[u8]) -> io::Result<Vec<u8>> {
        let decryptor = age::Decryptor::new_buffered(encrypted).map_err(io::Error::other)?;
        let reader = decryptor.decrypt(std::iter::once(&self.identity as _));
        let mut plain = Vec::with_capacity(encrypted.len());
        reader.map_err(io::Error::other)?.read_to_end(&mut plain)?;
        Ok(plain)
    }
}

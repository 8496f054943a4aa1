//! The module `cipher` of a build without the feature `encryption`, in which no key can exist.

use std::io::{self, Write};

/// Never created. An empty enum would make the compiler warn of unreachable code in its callers.
pub(crate) struct Secret(Never);

enum Never {}

pub(crate) fn require() -> Result<(), String> {
    Err("this binary was built without the feature `encryption`; use a release, or build with the \
         default features"
        .to_owned())
}

impl Secret {
    pub(crate) fn generate() -> String {
        unreachable!("`require` comes first")
    }

    pub(crate) fn parse(_: &str) -> Option<Secret> {
        None
    }

    pub(crate) fn recipient(&self) -> String {
        match self.0 {}
    }

    pub(crate) fn encrypt(
        &self,
        _: Vec<u8>,
        _: impl FnOnce(&mut dyn Write) -> io::Result<()>,
    ) -> io::Result<Vec<u8>> {
        match self.0 {}
    }

    pub(crate) fn decrypt(&self, _: &[u8]) -> io::Result<Vec<u8>> {
        match self.0 {}
    }
}

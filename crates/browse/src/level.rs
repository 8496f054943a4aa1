//! One level of the tree that a separator makes of the keys.

use crate::page::Error;

/// Maximum length of a separator, in bytes.
const SEPARATOR_BYTES_MAX: usize = 64;

/// The entries directly below a prefix.
pub(crate) struct Level<'a> {
    prefix_len: usize,
    separator: &'a [u8],
}

impl<'a> Level<'a> {
    pub(crate) fn new(prefix: &[u8], separator: &'a [u8]) -> Result<Level<'a>, Error> {
        if separator.len() > SEPARATOR_BYTES_MAX {
            let why = format!("the separator is longer than {SEPARATOR_BYTES_MAX} bytes");
            return Err(Error::Invalid(why));
        }
        let separator = if separator.is_empty() { b"/" } else { separator };
        Ok(Level { prefix_len: prefix.len(), separator })
    }

    /// Returns the name of the entry of a key that has the prefix, and whether that is a folder.
    pub(crate) fn entry_of<'k>(&self, key: &'k [u8]) -> (&'k [u8], bool) {
        let mut parts = key[self.prefix_len..].windows(self.separator.len());
        match parts.position(|part| part[0] == self.separator[0] && part == self.separator) {
            Some(at) => (&key[..self.prefix_len + at + self.separator.len()], true),
            None => (key, false),
        }
    }
}

/// Returns the first key after all that begin with a prefix; `None` if no key follows them.
pub fn prefix_end(prefix: &[u8]) -> Option<Vec<u8>> {
    let last = prefix.iter().rposition(|byte| *byte < u8::MAX)?;
    Some([&prefix[..last], &[prefix[last] + 1]].concat())
}

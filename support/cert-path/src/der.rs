//! The little DER that this crate reads and writes by itself.

use x509_parser::asn1_rs::{Any, FromDer as _};

pub const BOOLEAN: u8 = 1;
pub const OBJECT_IDENTIFIER: u8 = 6;
pub const SEQUENCE: u8 = 0x30;

/// Splits bytes into their elements: the first byte of the tag, and the contents. Returns `None` if
/// any element is malformed, where the parsers of `x509_parser` skip some.
pub fn elements(mut bytes: &[u8]) -> Option<Vec<(u8, &[u8])>> {
    let mut found = Vec::new();
    while let Some(&tag) = bytes.first() {
        let (rest, element) = Any::from_der(bytes).ok()?;
        found.push((tag, element.data));
        bytes = rest;
    }
    Some(found)
}

/// Returns the elements of the one sequence that the bytes hold.
pub fn sequence(bytes: &[u8]) -> Option<Vec<(u8, &[u8])>> {
    match elements(bytes)?[..] {
        [(SEQUENCE, contents)] => elements(contents),
        _ => None,
    }
}

/// Encodes one element.
pub fn encode(tag: u8, contents: &[u8]) -> Vec<u8> {
    let len = contents.len().to_be_bytes();
    let len = &len[len.iter().take_while(|byte| **byte == 0).count()..];
    match contents.len() {
        short @ ..0x80 => [&[tag, short as u8], contents].concat(),
        _ => [&[tag, 0x80 | len.len() as u8], len, contents].concat(),
    }
}

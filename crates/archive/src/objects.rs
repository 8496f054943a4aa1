//! The frame of every object: a version, the content, and a SHA-256.

use aws_lc_rs::digest::{Context, Digest, SHA256};
use bytes::Bytes;
use object_store::PutPayload;
use std::io;

const MAGIC: &[u8; 12] = b"RKV-ARCHIVE\n";
const VERSION: u32 = 1;
const HEADER_BYTES: usize = MAGIC.len() + size_of::<u32>();
const HASH_BYTES: usize = 32;

/// Returns the object that has this content at this path within a history.
pub(crate) fn encode(path: &str, content: Bytes) -> PutPayload {
    let header = Bytes::from([&MAGIC[..], &VERSION.to_le_bytes()].concat());
    let hash = Bytes::copy_from_slice(hash(path, &header, &content).as_ref());
    [header, content, hash].into_iter().collect()
}

/// Returns the length of an object whose content has this length.
pub(crate) fn object_bytes(content_bytes: u64) -> u64 {
    content_bytes.saturating_add((HEADER_BYTES + HASH_BYTES) as u64)
}

/// Verifies an object, and returns its content.
pub(crate) fn decode(path: &str, mut object: Bytes) -> io::Result<Bytes> {
    if object.len() < HEADER_BYTES + HASH_BYTES {
        return Err(corrupt("it is truncated"));
    }
    let header = object.split_to(HEADER_BYTES);
    let stored = object.split_off(object.len() - HASH_BYTES);
    if hash(path, &header, &object).as_ref() != stored {
        return Err(corrupt("its SHA-256 does not match"));
    }
    if header.strip_prefix(MAGIC) != Some(&VERSION.to_le_bytes()) {
        let why = "the object has a newer format; use the release that wrote it";
        return Err(io::Error::new(io::ErrorKind::Unsupported, why));
    }
    Ok(object)
}

/// The hash covers the path, because the name is a part of the data.
fn hash(path: &str, header: &[u8], content: &[u8]) -> Digest {
    let mut context = Context::new(&SHA256);
    [path.as_bytes(), header, content].into_iter().for_each(|part| context.update(part));
    context.finish()
}

pub(crate) fn corrupt(why: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the object is corrupt: {why}"))
}

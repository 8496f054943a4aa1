//! The frame of every object: a version, the compressed and encrypted content, and a SHA-256.
//!
//! The hash is outside the encryption, so corruption is never taken for a wrong key.

use crate::keys::{KeyId, Keys, lacks_key};
use aws_lc_rs::digest::{Context, Digest, SHA256};
use bytes::Bytes;
use object_store::PutPayload;
use std::io::{self, Write as _};

const MAGIC: &[u8; 12] = b"RKV-ARCHIVE\n";
const HEADER_BYTES: usize = MAGIC.len() + size_of::<u32>();
const HASH_BYTES: usize = 32;

/// The versions of an object.
const PLAIN: u32 = 1;
const COMPRESSED: u32 = 2;
const ENCRYPTED: u32 = 3;

/// A fast level. Level 1 took a third of the CPU time of a backup, on data that it could not shrink.
const ZSTD_LEVEL: i32 = -3;

/// Maximum length of the content of an object.
const OBJECT_BYTES_MAX: u64 = 1 << 30;

/// A verified object.
pub(crate) struct Object {
    pub(crate) content: Bytes,
    pub(crate) key: Option<KeyId>,
}

/// Returns the object that has this content at this path within a history. An encrypted one is
/// always compressed.
pub(crate) fn encode(
    path: &str,
    content: Bytes,
    keys: &Keys,
    compresses: bool,
) -> io::Result<PutPayload> {
    let compress = |content: Bytes| zstd::bulk::compress(&content, ZSTD_LEVEL);
    let (version, body) = match keys.current() {
        None if !compresses => (PLAIN, content),
        None => (COMPRESSED, compress(content)?.into()),
        Some(key) => {
            let bytes_max = zstd::zstd_safe::compress_bound(content.len());
            // The header of age has 2 KiB, and each chunk of 64 KiB has a tag.
            let mut body = Vec::with_capacity(bytes_max + bytes_max / 4096 + 4096);
            body.extend(key.id.0);
            // Straight into the cipher, which saves a copy of the object in memory.
            let body = key.secret.encrypt(body, |encrypted| {
                let mut writer = zstd::Encoder::new(encrypted, ZSTD_LEVEL)?;
                writer.set_pledged_src_size(Some(content.len() as u64))?;
                writer.write_all(&content)?;
                writer.finish().map(drop)
            })?;
            (ENCRYPTED, body.into())
        }
    };
    let header = Bytes::from([&MAGIC[..], &version.to_le_bytes()].concat());
    let hash = Bytes::copy_from_slice(hash(path, &header, &body).as_ref());
    Ok([header, body, hash].into_iter().collect())
}

/// Verifies an object, and returns its content.
pub(crate) fn decode(path: &str, mut object: Bytes, keys: &Keys) -> io::Result<Object> {
    if object.len() < HEADER_BYTES + HASH_BYTES {
        return Err(corrupt("it is truncated"));
    }
    let body = {
        let (header, rest) = object.split_at(HEADER_BYTES);
        let (body, stored) = rest.split_at(rest.len() - HASH_BYTES);
        if hash(path, header, body).as_ref() != stored {
            return Err(corrupt("its SHA-256 does not match"));
        }
        HEADER_BYTES..HEADER_BYTES + body.len()
    };
    let version = object.strip_prefix(MAGIC).and_then(|it| it.first_chunk().copied());
    object = object.slice(body);
    match version.map(u32::from_le_bytes) {
        Some(PLAIN) => Ok(Object { content: object, key: None }),
        Some(COMPRESSED) => Ok(Object { content: decompress(&object)?, key: None }),
        Some(ENCRYPTED) => {
            let (key, compressed) = decrypt(object, keys)?;
            Ok(Object { content: decompress(&compressed)?, key: Some(key) })
        }
        _ => {
            let why = "the object has a newer format; use the release that wrote it";
            Err(io::Error::new(io::ErrorKind::Unsupported, why))
        }
    }
}

fn decrypt(body: Bytes, keys: &Keys) -> io::Result<(KeyId, Vec<u8>)> {
    let (id, encrypted) = body.split_first_chunk().ok_or_else(|| corrupt("it names no key"))?;
    let key = keys.find(KeyId(*id))?;
    Ok((key.id, key.secret.decrypt(encrypted).map_err(corrupt)?))
}

fn decompress(frame: &[u8]) -> io::Result<Bytes> {
    let len = zstd::zstd_safe::get_frame_content_size(frame).ok().flatten();
    let len = len
        .filter(|len| *len <= OBJECT_BYTES_MAX)
        .ok_or_else(|| corrupt("its length is invalid"))?;
    Ok(zstd::bulk::decompress(frame, len as usize).map_err(corrupt)?.into())
}

/// The hash covers the path, because the name is a part of the data.
fn hash(path: &str, header: &[u8], body: &[u8]) -> Digest {
    let mut context = Context::new(&SHA256);
    [path.as_bytes(), header, body].into_iter().for_each(|part| context.update(part));
    context.finish()
}

pub(crate) fn corrupt(why: impl std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("the object is corrupt: {why}"))
}

pub(crate) fn missing() -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, "the object is missing")
}

/// Returns whether an object is missing or corrupt, while the store itself works.
pub(crate) fn is_fault_of_object(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::InvalidData)
}

/// Returns `None` in place of a fault of the object.
pub(crate) fn if_intact<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if is_fault_of_object(&error) => Ok(None),
        read => read.map(Some),
    }
}

/// Also returns `None` for an object whose key is not known.
pub(crate) fn if_readable<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    if read.as_ref().is_err_and(lacks_key) { Ok(None) } else { if_intact(read) }
}

//! Computes the figures of `etcdutl snapshot status`.

use crate::bolt::Visitor;
use crate::error::Error;
use crate::file::{self, HashCheck, Source};
use crate::schema::{self, Bucket};
use crc32c::crc32c_append;
use std::collections::HashSet;

/// A summary of a snapshot, with the same values as etcdutl 3.6 and later.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The CRC-32C of the names, keys and values of all buckets.
    pub hash: u32,
    /// The revision of the last record; 0 if there is none.
    pub revision: i64,
    /// The number of live keys.
    pub keys: u64,
    /// The length of the database, in bytes.
    pub bytes: u64,
    /// etcd's storage version; empty in files of Raft-KV, and of etcd before 3.6.
    pub version: String,
}

#[derive(Default)]
struct Summary {
    bucket: Bucket,
    has_keys_bucket: bool,
    live_keys: HashSet<Box<[u8]>>,
    status: Status,
}

/// Summarizes a snapshot, and verifies its pages and, if it has one, its hash. Calls `progress`
/// with the bytes read and the total.
///
/// # Errors
/// When the file cannot be read or is invalid.
pub fn status(source: &dyn Source, progress: &mut dyn FnMut(u64, u64)) -> Result<Status, Error> {
    let mut summary = Summary::default();
    let bytes = file::read(source, HashCheck::IfPresent, &mut summary, progress)?;
    if !summary.has_keys_bucket {
        return Err(Error::NotASnapshot);
    }
    Ok(Status { keys: summary.live_keys.len() as u64, bytes, ..summary.status })
}

impl Visitor for Summary {
    fn bucket(&mut self, name: &[u8]) {
        self.bucket = Bucket::named(name);
        self.has_keys_bucket |= self.bucket == Bucket::Keys;
        self.status.hash = crc32c_append(self.status.hash, name);
    }

    fn record(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error> {
        self.status.hash = crc32c_append(crc32c_append(self.status.hash, key), value);
        if self.bucket == Bucket::Keys {
            let version = schema::decode_version(key, value)?;
            self.status.revision = version.mod_revision;
            // etcdutl counts the empty key that marks a bump.
            if version.version == 0 && !version.key.is_empty() {
                self.live_keys.remove(version.key);
            } else if !self.live_keys.contains(version.key) {
                self.live_keys.insert(version.key.into());
            }
        } else if (self.bucket, key) == (Bucket::Meta, schema::STORAGE_VERSION) {
            let is_version = value.iter().all(|byte| byte.is_ascii_digit() || *byte == b'.');
            if is_version {
                self.status.version = String::from_utf8_lossy(value).into_owned();
            }
        }
        Ok(())
    }
}

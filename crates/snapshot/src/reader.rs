//! Reads a snapshot in steps, for a caller that builds no store of it.

use crate::bolt::{Database, Pages, Tree};
use crate::error::Error;
use crate::file::Source;
use crate::metadata::Metadata;
use crate::schema::{self, Bucket};
use aws_lc_rs::digest::{Context, SHA256};
use replica::Auth;
use store::Version;

/// Verifies a snapshot while it arrives. Its last blob is the SHA-256 of the others.
pub struct Download {
    hash: Context,
    last: Vec<u8>,
}

/// A snapshot whose users and leases were read, and a cursor over its versions.
pub struct Reader<S> {
    /// The users and roles, without a token key.
    pub auth: Auth,
    /// The id and the time-to-live of each lease.
    pub leases: Vec<(i64, i64)>,
    /// The compacted revision, or -1. Versions that it discards may still be there.
    pub compacted: i64,
    /// The revision of the store.
    pub revision: i64,
    source: S,
    pages: Pages,
    keys: Tree,
}

impl Default for Download {
    fn default() -> Download {
        Download { hash: Context::new(&SHA256), last: Vec::new() }
    }
}

impl Download {
    /// Takes the next blob.
    pub fn add(&mut self, blob: &[u8]) {
        if !blob.is_empty() {
            self.hash.update(&self.last);
            blob.clone_into(&mut self.last);
        }
    }

    /// Checks the hash.
    ///
    /// # Errors
    /// [`Error::HashMismatch`].
    pub fn finish(self) -> Result<(), Error> {
        if self.hash.finish().as_ref() == self.last { Ok(()) } else { Err(Error::HashMismatch) }
    }
}

impl<S: Source> Reader<S> {
    /// Reads everything but the keys. The hash is not verified.
    ///
    /// # Errors
    /// When the file cannot be read, or that part of it is invalid.
    pub fn open(source: S) -> Result<Reader<S>, Error> {
        let database = Database::open(&source, source.bytes()?)?;
        let (mut pages, mut last_key) = (Pages::new(database), Vec::new());
        let (mut buckets, mut metadata, mut keys) =
            (pages.buckets(&source)?, Metadata::default(), None);
        while let Some((name, header)) = buckets.next(&mut pages, &source)? {
            let (bucket, mut records) = (Bucket::named(name), pages.bucket(header, &source)?);
            if bucket == Bucket::Keys {
                // With its own record of pages, because the cursor reads the same ones later.
                let mut path = Pages::new(database);
                last_key = path.bucket(header, &source)?.last_key(&mut path, &source)?;
                keys = Some(records);
                continue;
            }
            while let Some((key, value)) = records.next(&mut pages, &source)? {
                metadata.add(bucket, key, value)?;
            }
        }
        let Metadata { auth, leases, compacted, .. } = metadata;
        let (auth, keys) =
            (Auth::from_etcd(auth).map_err(Error::corrupt)?, keys.ok_or(Error::NotASnapshot)?);
        let last = if last_key.is_empty() { 1 } else { schema::decode_revision(&last_key)?.0 };
        let compacted = compacted.unwrap_or(-1);
        Ok(Reader { auth, leases, compacted, revision: last.max(compacted), source, pages, keys })
    }

    /// Returns the next version in history order. One without a key is the record of a bump.
    ///
    /// # Errors
    /// When the file cannot be read, or is invalid.
    pub fn next_version(&mut self) -> Result<Option<Version<'_>>, Error> {
        let record = self.keys.next(&mut self.pages, &self.source)?;
        record.map(|(key, value)| schema::decode_version(key, value)).transpose()
    }

    /// Returns the bytes that were read, and the length of the database.
    pub fn progress(&self) -> (u64, u64) {
        self.pages.progress()
    }
}

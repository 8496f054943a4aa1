//! Opens a snapshot file, and verifies its SHA-256 while its database is read.

use crate::bolt::{Database, Visitor};
use crate::error::Error;
use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

/// A database is a multiple of this length, so the remainder shows whether a hash follows.
const SECTOR_BYTES: u64 = 512;
/// The length of one read of the thread that hashes, in bytes.
const HASH_READ_BYTES: u64 = 256 << 10;

/// The bytes of a snapshot.
pub trait Source: Sync {
    /// Returns the length in bytes.
    ///
    /// # Errors
    /// Those of the file system.
    fn bytes(&self) -> io::Result<u64>;

    /// Fills the buffer with the bytes at an offset.
    ///
    /// # Errors
    /// Those of the file system, and [`io::ErrorKind::UnexpectedEof`].
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
}

/// The treatment of the SHA-256 at the end of a snapshot. etcd's own database file has none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HashCheck {
    /// The hash must be present and correct.
    Required,
    /// The hash must be correct if it is present.
    IfPresent,
    /// The hash is ignored.
    Skipped,
}

/// Opens a snapshot with a shared lock, which fails on the database of a running etcd.
///
/// # Errors
/// [`Error::Io`], [`Error::NotAFile`] or [`Error::InUse`].
pub fn open(path: &Path) -> Result<File, Error> {
    // Checked first, because opening a pipe blocks.
    if !fs::metadata(path)?.is_file() {
        return Err(Error::NotAFile);
    }
    let file = File::open(path)?;
    match file.try_lock_shared() {
        Err(TryLockError::WouldBlock) => Err(Error::InUse),
        // Some network file systems have no locks.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(file),
    }
}

/// Visits all records, while a second thread verifies the hash. Returns the database's length.
pub(crate) fn read(
    source: &dyn Source,
    check: HashCheck,
    visitor: &mut dyn Visitor,
    progress: &mut dyn FnMut(u64, u64),
) -> Result<u64, Error> {
    let len = source.bytes()?;
    let database = Database::open(source, len)?;
    let has_hash = len % SECTOR_BYTES == SHA256_OUTPUT_LEN as u64;
    if !has_hash && check == HashCheck::Required {
        return Err(Error::HashMissing);
    }
    if has_hash && check != HashCheck::Skipped {
        std::thread::scope(|scope| {
            let hashing =
                std::thread::Builder::new().spawn_scoped(scope, || verify(source, len))?;
            let walked = database.walk(source, visitor, progress);
            // A wrong hash is the cause of any other error, so it is reported first.
            hashing.join().expect("hashing does not panic").and(walked)
        })?;
    } else {
        database.walk(source, visitor, progress)?;
    }
    Ok(database.bytes())
}

fn verify(source: &dyn Source, len: u64) -> Result<(), Error> {
    let end = len - SHA256_OUTPUT_LEN as u64;
    let (mut hash, mut buffer) = (Context::new(&SHA256), vec![0; HASH_READ_BYTES as usize]);
    for offset in (0..end).step_by(buffer.len()) {
        let part = &mut buffer[..HASH_READ_BYTES.min(end - offset) as usize];
        source.read_at(part, offset)?;
        hash.update(part);
    }
    let mut stored = [0; SHA256_OUTPUT_LEN];
    source.read_at(&mut stored, end)?;
    if hash.finish().as_ref() == stored { Ok(()) } else { Err(Error::HashMismatch) }
}

impl Source for File {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.metadata()?.len())
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.read_exact_at(buffer, offset)
    }
}

impl Source for Vec<u8> {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let rest = usize::try_from(offset).ok().and_then(|offset| self.get(offset..));
        io::Read::read_exact(&mut rest.unwrap_or_default(), buffer)
    }
}

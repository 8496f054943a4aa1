//! The limits of one page.

use proto::mvccpb;
pub use store::IsWanted;
use store::{KeyValue, Refusal, VersionRef};

/// Number of entries of a page whose request has no limit.
const ENTRIES_DEFAULT: u32 = 1_000;
/// Maximum number of entries of a page.
const ENTRIES_MAX: u32 = 10_000;
/// Bytes of names and values in a response from which its page ends.
const RESPONSE_BYTES_MAX: usize = if cfg!(test) { 100 } else { 1 << 20 };
/// Number of examined versions from which a page ends: some 10 ms of work.
const WORK_MAX: usize = if cfg!(test) { 25 } else { 100_000 };
/// Examined bytes that count as much as one version.
const BYTES_PER_WORK: usize = 256;
/// Work between two checks for cancellation.
const CHECK_INTERVAL: usize = WORK_MAX / 25;

/// The reason why there is no page.
#[derive(Debug, PartialEq, Eq)]
pub enum Error {
    /// The store refuses the read.
    Refused(Refusal),
    /// The request cannot be used, for this reason.
    Invalid(String),
    /// The client no longer waits.
    Cancelled,
}

impl From<Refusal> for Error {
    fn from(refusal: Refusal) -> Error {
        Error::Refused(refusal)
    }
}

/// The work and the response bytes of a page so far.
pub(crate) struct Page<'a> {
    /// The most entries of the response.
    limit: usize,
    is_wanted: IsWanted<'a>,
    is_cancelled: bool,
    work: usize,
    checked_at: usize,
    response_bytes: usize,
}

impl<'a> Page<'a> {
    pub(crate) fn new(limit: u32, is_wanted: IsWanted<'a>) -> Page<'a> {
        let limit = if limit == 0 { ENTRIES_DEFAULT } else { limit.min(ENTRIES_MAX) } as usize;
        Page { limit, is_wanted, is_cancelled: false, work: 0, checked_at: 0, response_bytes: 0 }
    }

    /// Counts a version of which so many bytes are examined. Returns false once the client is gone.
    pub(crate) fn examine(&mut self, bytes: usize) -> bool {
        self.work += 1 + bytes / BYTES_PER_WORK;
        if self.work - self.checked_at >= CHECK_INTERVAL {
            self.checked_at = self.work;
            self.is_cancelled |= !(self.is_wanted)();
        }
        !self.is_cancelled
    }

    /// Counts bytes of the response.
    pub(crate) fn add_bytes(&mut self, bytes: usize) {
        self.response_bytes += bytes;
    }

    /// Returns whether the page must end, with this number of entries.
    pub(crate) fn is_full(&self, entries: usize) -> bool {
        !self.has_capacity(entries) || self.is_exhausted()
    }

    /// Returns whether a response with this number of entries may have another.
    pub(crate) fn has_capacity(&self, entries: usize) -> bool {
        entries < self.limit && self.response_bytes < RESPONSE_BYTES_MAX
    }

    /// Returns whether no more work may be begun.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.work >= WORK_MAX || self.is_cancelled
    }

    /// Returns the response, unless it is incomplete because the client is gone.
    pub(crate) fn finish<T>(self, response: T) -> Result<T, Error> {
        if self.is_cancelled { Err(Error::Cancelled) } else { Ok(response) }
    }
}

impl From<store::Unreadable> for Error {
    fn from(value: store::Unreadable) -> Error {
        Error::Refused(value.into())
    }
}

/// Converts a version to the API's type, without its value.
pub(crate) fn key_value(version: &VersionRef<'_>) -> mvccpb::KeyValue {
    let KeyValue { key, create_revision, mod_revision, version, lease, .. } =
        version.without_value();
    let (create_revision, mod_revision, lease) = (create_revision.0, mod_revision.0, lease.0);
    mvccpb::KeyValue { key, create_revision, mod_revision, version, lease, ..Default::default() }
}

//! Reads for browsing: keys in order, each with its earlier versions, and nothing copied.

use std::borrow::Cow;
use std::iter::successors;
use std::ops::ControlFlow;

use values::{Purpose, Unreadable};

use crate::command::{KeyValue, Refusal, Revision};
use crate::record::{Address, Record};
use crate::view::View;

/// One version of a key in a view: a put or a deletion.
#[derive(Clone, Copy, Debug)]
pub struct VersionRef<'a> {
    view: &'a View,
    record: Record<'a>,
}

/// A readable revision of a view, as a position in its history.
#[derive(Clone, Copy, Debug)]
pub struct RevisionEnd(Address);

impl View {
    /// Returns the end of a revision; `None` for the view's own, which 0 names too.
    ///
    /// # Errors
    /// [`Refusal::Compacted`] or [`Refusal::FutureRevision`].
    pub fn end_of(&self, revision: i64) -> Result<Option<RevisionEnd>, Refusal> {
        self.check_readable(revision)?;
        let is_past = 0 < revision && revision < self.revision;
        Ok(is_past.then(|| RevisionEnd(self.history.find(revision + 1))))
    }

    /// Counts the keys that exist in `[from, to)`, in O(log n).
    pub fn count_keys(&self, from: &[u8], to: Option<&[u8]>) -> u64 {
        self.tree.count_live(&self.history, from, to)
    }

    /// Returns the newest version of a key, which may be a deletion.
    pub fn newest_version(&self, key: &[u8]) -> Option<VersionRef<'_>> {
        let record = self.history.get(self.tree.get(&self.history, key)?.at())?;
        Some(VersionRef { view: self, record })
    }

    /// Visits the newest version of each key in `[from, to)`, in order, until `visit` breaks.
    pub fn scan_newest<'a>(
        &'a self,
        (from, to): (&[u8], Option<&[u8]>),
        includes_deleted: bool,
        visit: &mut dyn FnMut(VersionRef<'a>) -> ControlFlow<()>,
    ) {
        self.tree.scan(&self.history, from, to, !includes_deleted, &mut |newest| {
            let record = self.history.get(newest.at());
            record.map_or(ControlFlow::Continue(()), |record| {
                visit(VersionRef { view: self, record })
            })
        });
    }
}

impl<'a> VersionRef<'a> {
    /// Returns the key.
    pub fn key(&self) -> &'a [u8] {
        self.record.key
    }

    /// Returns the revision of the write.
    pub fn revision(&self) -> Revision {
        Revision(self.record.mod_revision)
    }

    /// Returns whether the write deleted the key.
    pub fn is_deletion(&self) -> bool {
        self.record.is_tombstone()
    }

    /// Returns the id of the key's lease; 0 without one.
    pub fn lease(&self) -> i64 {
        self.record.lease
    }

    /// Returns the length of the value in bytes, without reading it.
    pub fn value_len(&self) -> usize {
        self.record.value_len()
    }

    /// Reads the value. This may wait for the disk.
    ///
    /// # Errors
    /// When it cannot be read.
    pub fn value(&self) -> Result<Cow<'a, [u8]>, Unreadable> {
        self.record.read_value(Purpose::Scan)
    }

    /// Returns the version as a range of keys alone would, but with its lease.
    pub fn without_value(&self) -> KeyValue {
        self.record.without_value()
    }

    /// Returns the last version of the key up to a revision, in O(log versions). `None` stands for
    /// the view's revision.
    pub fn as_of(self, end: Option<RevisionEnd>) -> Option<VersionRef<'a>> {
        let Some(RevisionEnd(bound)) = end else { return Some(self) };
        let record = self.view.history.version_before(self.record.at, bound)?;
        Some(VersionRef { record, ..self })
    }

    /// Yields this version and the earlier ones, as far as reads can show them. So the result does
    /// not depend on how far the store has been swept.
    pub fn and_earlier(self) -> impl Iterator<Item = VersionRef<'a>> {
        let View { history, compacted, .. } = self.view;
        let earlier = move |version: &VersionRef<'a>| {
            let Record { mod_revision, mut link, .. } = version.record;
            loop {
                let record = history.get(link.filter(|_| mod_revision > *compacted)?.prev)?;
                // Of a key's changes at one revision, reads show only the last.
                if record.mod_revision < mod_revision {
                    return Some(VersionRef { record, ..self });
                }
                link = record.link;
            }
        };
        successors(Some(self), earlier)
            .filter(move |it| !it.is_deletion() || it.record.mod_revision > *compacted)
    }
}

//! The file `RESTORE`, which describes the restore with which a member's cluster began.
//!
//! It is no part of the replicated state, so that it works at every feature level. A member that joins
//! gets it with the response to its request.

use crate::datadir::text_files::{RESTORE, UNFINISHED_RESTORE, read, replace};
use proto::members as pb;
use replica::RestoredData;
use std::path::Path;
use std::{fs, io};

const TITLE: &str = "raft-kv restore 1\n";

/// The contents of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RestoreRecord {
    /// The data that was restored.
    pub data: RestoredData,
    /// See [`replica::Config::planned_members`]; `None` until the first start reads it from `--join`.
    pub planned: Option<usize>,
}

impl RestoreRecord {
    /// Reads the record; `None` if the cluster was not restored, or the file is corrupt.
    pub fn read(files: &Path) -> Option<RestoreRecord> {
        let text = String::from_utf8(read(files, RESTORE).ok()?).ok()?;
        let mut words = text.strip_prefix(TITLE)?.lines().map(|it| it.split(' ').nth(1));
        let revision = words.next()??.parse().ok()?;
        let digest = u64::from_str_radix(words.next()??, 16).ok()?;
        let planned = words.next().flatten().map(str::parse).transpose().ok()?;
        Some(RestoreRecord { data: RestoredData { revision, digest }, planned })
    }

    /// Replaces the record, durably and atomically.
    ///
    /// # Errors
    /// The system's error.
    pub fn write(self, files: &Path) -> io::Result<()> {
        let RestoredData { revision, digest } = self.data;
        let planned = self.planned.map(|it| format!("members {it}\n")).unwrap_or_default();
        let text = format!("{TITLE}revision {revision}\ndigest {digest:x}\n{planned}");
        replace(files, (RESTORE, UNFINISHED_RESTORE), &text)
    }

    /// Removes the record, durably.
    ///
    /// # Errors
    /// The system's error.
    pub fn remove(files: &Path) -> io::Result<()> {
        match fs::remove_file(files.join(RESTORE)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            removed => removed.and_then(|()| whole_files::sync_directory(files)),
        }
    }

    /// Returns the form for other members, with the number that is still `planned`.
    pub fn encode(self, planned: usize) -> pb::Restore {
        let RestoredData { revision, digest } = self.data;
        pb::Restore { revision, digest, planned_members: planned as u32 }
    }

    /// Reads that form.
    pub fn decode(pb::Restore { revision, digest, planned_members }: pb::Restore) -> RestoreRecord {
        let planned = Some(planned_members as usize);
        RestoreRecord { data: RestoredData { revision, digest }, planned }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_read_as_it_was_written_until_it_is_removed() {
        let folder = tempfile::tempdir().unwrap();
        for planned in [None, Some(0), Some(3)] {
            let data = RestoredData { revision: 7, digest: u64::MAX };
            let record = RestoreRecord { data, planned };
            record.write(folder.path()).unwrap();
            assert_eq!(RestoreRecord::read(folder.path()), Some(record));
        }
        (0..2).for_each(|_| RestoreRecord::remove(folder.path()).unwrap());
        assert_eq!(RestoreRecord::read(folder.path()), None);
    }
}

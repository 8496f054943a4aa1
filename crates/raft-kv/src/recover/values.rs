//! Replaces the data files with corrupt values by those of other directories. A data file is named by
//! its content, so an intact one of the same name has the same values.

use replica::CorruptValues;
use std::io;
use wal::{CheckedWriter, Disk as _, FileDisk, read_checked_file};

/// A name that a member removes if it is left behind.
const UNFINISHED: &str = "data.tmp";

/// Describes the corrupt values that no directory has a file for, if there are any.
pub(super) fn lost(corrupt: &[CorruptValues], others: &[FileDisk]) -> Option<String> {
    let lost = corrupt.iter().filter(|it| intact_content(&it.file, others).is_none());
    let count: usize = lost.map(|it| it.versions.len()).sum();
    (count > 0).then(|| {
        format!(
            "{count} of its values are corrupt, and no other directory has their files intact; \
             `raft-kv doctor` lists them. Pass the directories of more members, or leave this one \
             out. To accept the loss, add --discard-readable-data."
        )
    })
}

/// Copies each of the corrupt files that another directory has intact.
pub(super) fn restore(
    corrupt: &[CorruptValues],
    disk: &FileDisk,
    others: &[FileDisk],
    print: &dyn Fn(String),
) -> io::Result<()> {
    for CorruptValues { file, .. } in corrupt {
        if let Some(content) = intact_content(file, others) {
            let mut writer = CheckedWriter::new(disk.create(UNFINISHED)?);
            writer.write(&content)?;
            writer.finish()?;
            disk.rename(UNFINISHED, file)?;
            disk.sync_directory()?;
            print(format!("restored {file}"));
        }
    }
    Ok(())
}

fn intact_content(name: &str, disks: &[FileDisk]) -> Option<Vec<u8>> {
    disks.iter().find_map(|disk| {
        let mut content = Vec::new();
        let id = read_checked_file(&disk.open(name).ok()?, &mut content).ok()?;
        name.starts_with(&format!("{:016x}", id.digest)).then_some(content)
    })
}

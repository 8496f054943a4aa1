//! Looking at checkpoints without changing them, damaged or not.

use crate::checkpoint::files::compression::plain_len;
use crate::checkpoint::files::manifest;
use crate::checkpoint::files::names::data_name;
use crate::checkpoint::files::reading::{check_file, readable_manifests};
use crate::checkpoint::files::value_files::{check_blocks, stored_versions};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use store::{Purpose, ValueRef};
use wal::{Disk, Fact, Finding};
use wire::checkpoint::{DataFile, Manifest, Store};

/// A data file from which a member can start, and whose long values are not all intact.
#[derive(Debug)]
pub struct CorruptValues {
    /// The name of the file.
    pub file: String,
    /// The key and the revision of each version that cannot be read. There may be none.
    pub versions: Vec<(Bytes, i64)>,
}

/// Verifies the long values, which a start does not read, in the checkpoint that it would use.
/// Calls `progress` with the bytes that were read, and their total.
///
/// # Errors
/// When the directory or its META cannot be read.
pub fn corrupt_values<D: Disk>(
    disk: &D,
    progress: &mut dyn FnMut(u64, u64),
) -> io::Result<Vec<CorruptValues>> {
    corrupt_values_of(disk, wal::owner(disk).map_err(io::Error::other)?.cluster, progress)
}

pub(super) fn corrupt_values_of<D: Disk>(
    disk: &D,
    cluster: u64,
    progress: &mut dyn FnMut(u64, u64),
) -> io::Result<Vec<CorruptValues>> {
    let Manifest { files, store, index, .. } = manifest_of_start(disk, cluster)?;
    let (mut buffer, mut corrupt) = (Vec::new(), Vec::new());
    let (mut done, total) = (0_u64, files.iter().fold(0, |sum, file| file.len.saturating_add(sum)));
    for file in &files {
        done = done.saturating_add(file.len);
        progress(done, total);
        let name = data_name(file.digest);
        if file.blocks_len > 0
            && (!file.lost.is_empty() || check_file(disk, &name, &mut buffer).is_err())
            && let Ok(mut versions) = stored_versions(disk, file, Some(&file.reachable))
        {
            let is_readable = |value: &ValueRef| value.read(Purpose::Rewrite).is_ok();
            versions.retain(|(value, _)| !is_readable(value));
            // A member reads lost values from their origins again.
            for old in file.origins.iter().filter_map(|it| stored_versions(disk, it, None).ok()) {
                let intact = old.iter().map(|(value, _)| value).filter(|it| is_readable(it));
                let intact: BTreeSet<u64> = intact.map(|value| value.address).collect();
                versions.retain(|(value, _)| !intact.contains(&value.address));
            }
            let versions =
                versions.into_iter().map(|(value, revision)| (value.key, revision)).collect();
            corrupt.push(CorruptValues { file: name, versions });
        }
    }
    if let Some(store) = store.filter(|store| !store.lost.is_empty()) {
        let versions = manifest::remainder(&store).lost_versions();
        corrupt.push(CorruptValues { file: manifest::name(raft::Index(index)), versions });
    }
    Ok(corrupt)
}

/// Returns the newest manifest that is not set aside and whose blocks are intact. Without one, a
/// repair would complete the newest that can be read.
fn manifest_of_start<D: Disk>(disk: &D, cluster: u64) -> io::Result<Manifest> {
    let mut buffer = Vec::new();
    let is_usable = |it: &Manifest| {
        disk.open(&manifest::name(raft::Index(it.index))).is_ok()
            && it.files.iter().all(|file| check_blocks(disk, file, &mut buffer).is_ok())
    };
    let usable = readable_manifests(disk, cluster)?.find(is_usable);
    Ok(usable.or(readable_manifests(disk, cluster)?.next()).unwrap_or_default())
}

/// Reports the checkpoints in a member's directory and their data files, and what is damaged. Returns whether
/// all are intact.
///
/// # Errors
/// When the directory or `report` fails. Damage is reported.
pub fn inspect_checkpoints<D: Disk>(
    disk: &D,
    mut report: impl FnMut(Finding) -> io::Result<()>,
) -> io::Result<bool> {
    let mut names = disk.names()?;
    names.sort_unstable();
    let mut buffer = Vec::new();
    let mut damaged = Vec::new();
    let mut files: BTreeMap<u64, DataFile> = BTreeMap::new();
    for name in names.iter().filter(|name| manifest::is_name(name)) {
        match check_file(disk, name, &mut buffer).and_then(|_| manifest::decode(&buffer)) {
            Ok(manifest) => {
                report(of_manifest(name, &manifest))?;
                files.extend(manifest.files.into_iter().map(|file| (file.digest, file)));
            }
            Err(error) => damaged.push((name.clone(), error)),
        }
    }
    for file in files.into_values() {
        let name = data_name(file.digest);
        match check_file(disk, &name, &mut buffer) {
            Ok(_) if !file.lost.is_empty() => {
                damaged
                    .push((name, io::Error::other(format!("{} values are lost", file.lost.len()))));
            }
            Ok(_) => report(of_data_file(&name, &file))?,
            Err(error) => damaged.push((name, error)),
        }
    }
    for (name, error) in &damaged {
        let facts =
            vec![("file", Fact::Text(name.clone())), ("why", Fact::Text(error.to_string()))];
        report(Finding { what: "damage", facts })?;
    }
    Ok(damaged.is_empty())
}

fn of_manifest(name: &str, manifest: &Manifest) -> Finding {
    let Store { revision, compacted, .. } = manifest.store.clone().unwrap_or_default();
    let bytes = manifest.files.iter().map(|file| file.len).sum();
    let facts = vec![
        ("file", Fact::Text(name.to_owned())),
        ("last", Fact::Text(manifest::position(manifest).to_string())),
        ("revision", Fact::Number(revision as u64)),
        ("compacted", Fact::Number(compacted.max(0) as u64)),
        ("members", Fact::Number(manifest.members.len() as u64)),
        ("data_files", Fact::Number(manifest.files.len() as u64)),
        ("bytes", Fact::Number(bytes)),
    ];
    Finding { what: "checkpoint", facts }
}

fn of_data_file(name: &str, file: &DataFile) -> Finding {
    let facts = vec![
        ("file", Fact::Text(name.to_owned())),
        ("bytes", Fact::Number(file.len)),
        ("blocks", Fact::Number(file.blocks.len() as u64)),
        ("uncompressed_bytes", Fact::Number(plain_len(file))),
    ];
    Finding { what: "data", facts }
}

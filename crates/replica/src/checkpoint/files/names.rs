//! The names of the files of checkpoints.

use crate::checkpoint::files::manifest;
use raft::Index;
use wal::Disk;
use wire::checkpoint::Manifest;

pub(super) const DATA_SUFFIX: &str = ".data";
/// Added to the name of a manifest that a start could not use.
pub(super) const SET_ASIDE: &str = ".damaged";
/// Name of the file that is arriving.
pub(super) const ARRIVING: &str = "arriving.tmp";
/// Names of files that are being written.
pub(super) const UNFINISHED: [&str; 3] = ["checkpoint.tmp", "data.tmp", ARRIVING];
/// Name of an empty file that is there from when a majority contradicts the member's state until its log has begun anew.
pub(super) const OUTVOTED: &str = "OUTVOTED";
/// Name of an empty file that is there from when a member removes its checkpoints to make space for a
/// peer's, until it has a checkpoint or a new log.
pub(super) const OBSOLETE: &str = "OBSOLETE";

/// Returns whether a file with this name is read, replaced or removed as part of a checkpoint.
pub fn is_checkpoint_file(name: &str) -> bool {
    manifest::is_name(name)
        || is_set_aside(name)
        || is_numbered(name, DATA_SUFFIX)
        || UNFINISHED.contains(&name)
        || is_marker(name)
}

/// Returns whether none of these files is the manifest of this entry or a later one. An outvoted or obsolete member has removed them itself.
pub(super) fn lacks_checkpoint_from(index: Index, names: &[String]) -> bool {
    let oldest = manifest::name(index);
    !names.iter().any(|name| is_marker(name) || manifest::is_name(name) && *name >= oldest)
}

/// Returns whether a majority has contradicted the state in this directory.
pub(crate) fn is_outvoted<D: Disk>(disk: &D) -> bool {
    disk.open(OUTVOTED).is_ok()
}

/// Returns whether the member has removed its checkpoints to make space for a peer's.
pub(crate) fn is_obsolete<D: Disk>(disk: &D) -> bool {
    disk.open(OBSOLETE).is_ok()
}

fn is_marker(name: &str) -> bool {
    [OUTVOTED, OBSOLETE].contains(&name)
}

/// Returns whether a name is 16 hexadecimal digits and `suffix`. Other files are not a member's.
pub(super) fn is_numbered(name: &str, suffix: &str) -> bool {
    let is_digit = |byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    name.strip_suffix(suffix).is_some_and(|stem| stem.len() == 16 && stem.bytes().all(is_digit))
}

pub(super) fn is_set_aside(name: &str) -> bool {
    name.strip_suffix(SET_ASIDE).is_some_and(manifest::is_name)
}

pub(super) fn data_names(manifest: &Manifest) -> impl Iterator<Item = String> {
    manifest.files.iter().map(|file| data_name(file.digest))
}

pub(super) fn data_name(digest: u64) -> String {
    format!("{digest:016x}{DATA_SUFFIX}")
}

/// Returns the digest of the first data file that a line names, as `in_file` and `missing` do.
pub(crate) fn data_file_in(line: &str) -> Option<u64> {
    let name = line.split([' ', ':']).find(|word| is_numbered(word, DATA_SUFFIX))?;
    u64::from_str_radix(name.strip_suffix(DATA_SUFFIX)?, 16).ok()
}

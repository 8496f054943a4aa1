//! Faults of a member's files that need no privileges.

use std::fs::{self, File, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::Path;
use std::process::Command;

use splitmix64::SplitMix64;

use super::cluster::Member;

pub const SECTOR: usize = 512;

/// Changes a sector that was written. Returns what it did.
pub fn damage(dir: &Path, rng: &mut SplitMix64) -> String {
    loop {
        let entries = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path());
        let mut files: Vec<_> =
            entries.filter(|path| path.is_file() && !path.ends_with("LOCK")).collect();
        files.sort();
        let path = rng.pick(&files);
        let file: File = OpenOptions::new().read(true).write(true).open(path).unwrap();
        let len = file.metadata().unwrap().len();
        let at = rng.below(len.div_ceil(SECTOR as u64).max(1)) * SECTOR as u64;
        let mut sector = vec![0; SECTOR.min((len - at) as usize)];
        file.read_exact_at(&mut sector, at).unwrap();
        if sector.iter().all(|byte| *byte == 0) {
            continue;
        }
        let what = match rng.below(3) {
            0 => {
                let byte = rng.below(sector.len() as u64) as usize;
                sector[byte] ^= 1 << rng.below(8);
                "a flipped bit"
            }
            1 => {
                sector.fill(0);
                "zeros"
            }
            _ => {
                sector.iter_mut().for_each(|byte| *byte = rng.next() as u8);
                "noise"
            }
        };
        file.write_all_at(&sector, at).unwrap();
        return format!("{what} at {at} of {}", path.file_name().unwrap().display());
    }
}

/// Stalls the disk's thread of an idle member without root: its next probe opens a named pipe.
pub fn freeze(member: &Member) {
    let (lock, pipe) = (member.files_dir().join("LOCK"), member.folder.join("pipe"));
    assert!(Command::new("mkfifo").arg(&pipe).status().unwrap().success());
    fs::rename(pipe, lock).unwrap();
}

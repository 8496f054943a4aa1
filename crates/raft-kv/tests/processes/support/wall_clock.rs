//! A wall clock that only one process sees, and that a test can set. Needs libfaketime.

use std::path::{Path, PathBuf};

/// The offset of a process's wall clock, in a file. The monotonic clock is not affected.
pub struct WallClock(PathBuf);

impl WallClock {
    /// Creates a clock that shows the right time.
    pub fn new(folder: &Path) -> WallClock {
        let clock = WallClock(folder.join("clock"));
        clock.set_offset(0);
        clock
    }

    /// Makes the clock jump. A running process notices that within two seconds.
    pub fn set_offset(&self, seconds: i64) {
        let draft = self.0.with_extension("new");
        std::fs::write(&draft, format!("{seconds:+}\n")).unwrap();
        std::fs::rename(draft, &self.0).unwrap();
    }

    /// Returns the variables, as `NAME=value`, with which a process uses this clock.
    pub fn variables(&self) -> Vec<String> {
        let folders = std::fs::read_dir("/usr/lib").unwrap().map(|entry| entry.unwrap().path());
        let mut paths = folders.map(|folder| folder.join("faketime/libfaketimeMT.so.1"));
        let library = paths.find(|path| path.exists()).expect("this test needs libfaketime");
        vec![
            format!("LD_PRELOAD={}", library.display()),
            format!("FAKETIME_TIMESTAMP_FILE={}", self.0.display()),
            "FAKETIME_CACHE_DURATION=1".to_owned(),
            "FAKETIME_DONT_FAKE_MONOTONIC=1".to_owned(),
            "NO_FAKE_STAT=1".to_owned(),
        ]
    }

    /// Removes the files that libfaketime has created for the children of a running process. A
    /// member would leave them behind.
    pub fn remove_shared_files(process_id: u32) {
        for name in ["faketime_shm", "sem.faketime_sem"] {
            let _ = std::fs::remove_file(format!("/dev/shm/{name}_{process_id}"));
        }
    }
}

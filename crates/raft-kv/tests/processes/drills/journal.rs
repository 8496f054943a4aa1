//! The record of a drill's steps.

use std::fmt::Display;
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use time::OffsetDateTime;

use crate::support::print_note;

/// The file `drill.log`, beside the members' folders. It is printed if the drill fails.
pub struct Journal {
    seed: u64,
    path: PathBuf,
    file: File,
}

impl Journal {
    pub fn create(seed: u64, folder: &Path) -> Journal {
        let path = folder.join("drill.log");
        Journal { seed, file: File::create(&path).unwrap(), path }
    }

    /// Records a step with the time in UTC, as in the members' logs. `--nocapture` shows it too.
    pub fn note(&self, step: impl Display) {
        let (hour, minute, second, milli) = OffsetDateTime::now_utc().to_hms_milli();
        let line = format!("{hour:02}:{minute:02}:{second:02}.{milli:03} {step}");
        println!("drill {}: {line}", self.seed);
        writeln!(&self.file, "{line}").unwrap();
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let steps = std::fs::read_to_string(&self.path).unwrap_or_default();
            print_note(format!(
                "--- steps of drill {}, in {}\n{steps}",
                self.seed,
                self.path.display()
            ));
        }
    }
}

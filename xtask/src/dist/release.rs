//! The version and the time of the packages.

use super::architecture::Architecture;
use super::system::{Result, output};
use std::path::Path;
use std::process::Command;

/// The identity of a build.
pub struct Release {
    /// Such as `0.1.0+20260131120000.g0123abc`. Releases are commits, so the time orders them.
    pub version: String,
    /// The time of every file, in seconds since 1970.
    pub time: u64,
}

impl Release {
    /// Reads the binary's version and commit. The time is `SOURCE_DATE_EPOCH`, or else the commit's.
    pub fn of(binary: &Path, architecture: Architecture) -> Result<Release> {
        let text = output(architecture.run(binary).arg("--version"))?;
        let field = |prefix| text.lines().find_map(|line| line.strip_prefix(prefix));
        let number = field("raft-kv ")
            .ok_or_else(|| format!("{} is not a raft-kv binary", binary.display()))?;
        let commit = field("commit: ");
        let time = match std::env::var("SOURCE_DATE_EPOCH") {
            Ok(time) => time,
            Err(_) => commit.and_then(commit_time).ok_or(
                "git does not know the binary's commit; set SOURCE_DATE_EPOCH to the time of its \
                 sources",
            )?,
        };
        let time = (time.trim().parse())
            .map_err(|_| format!("SOURCE_DATE_EPOCH {time:?}: expected seconds since 1970"))?;
        let commit = commit.map(|commit| format!(".g{commit:.7}")).unwrap_or_default();
        Ok(Release { version: format!("{number}+{}{commit}", date(time, "+%Y%m%d%H%M%S")?), time })
    }

    /// Returns the time as a Debian changelog has it.
    pub fn changelog_date(&self) -> Result<String> {
        date(self.time, "--rfc-email")
    }
}

fn commit_time(commit: &str) -> Option<String> {
    let words = ["show", "--no-patch", "--no-show-signature", "--format=%ct", commit];
    output(Command::new("git").args(words).current_dir(xtask::root())).ok()
}

fn date(time: u64, format: &str) -> Result<String> {
    let text = output(Command::new("date").args(["--utc", &format!("--date=@{time}"), format]))?;
    Ok(text.trim().to_owned())
}

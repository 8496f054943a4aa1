//! The revisions that clients may have seen: those in old data directories, and in the archive.

use std::path::{Path, PathBuf};
use wal::Identity;

/// The highest revision that was found in a place.
#[derive(Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Used {
    pub revision: i64,
    /// The data directory; `None` for the archive.
    pub directory: Option<PathBuf>,
}

impl Used {
    /// Takes the archive's highest revision. An archive that cannot be listed must not prevent a
    /// restore from other data, so that is only reported.
    pub fn in_archive(highest: Result<i64, String>) -> Used {
        let revision = highest.unwrap_or_else(|error| {
            warn(&server::old_directories::unchecked_revision(&format!("the archive's ({error})")));
            0
        });
        Used { revision, directory: None }
    }

    /// Names the place in a sentence.
    pub fn place(&self) -> String {
        let member = self.directory.as_ref().map(|it| format!("the member in {}", it.display()));
        member.unwrap_or_else(|| "a history in the archive".to_owned())
    }
}

/// Returns the highest revision in the archive and in all data directories [`near`] one.
pub fn highest(data_dir: &Path, archived: Result<i64, String>) -> i64 {
    Used::in_archive(archived).revision.max(near(data_dir, |_| true).unwrap_or_default().revision)
}

/// Returns the highest revision in the data directories beside and within one, as far as their owner
/// `counts`.
pub fn near(data_dir: &Path, counts: impl Fn(Identity) -> bool) -> Option<Used> {
    let (revision, directory) = server::old_directories::near(data_dir, counts, warn)?;
    Some(Used { revision, directory: Some(directory) })
}

fn warn(text: &str) {
    cli::print_error(format_args!("Warning: {text}."));
}

//! The thread that looks for changed key files.

use crate::base::limits::KEY_FILE_CHECK_INTERVAL;
use std::io;
use std::sync::Arc;
use tokio::signal::unix::{SignalKind, signal};

/// A set of files that is checked for changes.
pub trait Watched: Send + Sync {
    /// Uses changed files if they are valid. Unless an operator `is_requested` it, they must have
    /// been the same at the previous check.
    fn check(&self, is_requested: bool);
}

/// Checks the files periodically and at SIGHUP, for as long as the process lives. Compares their
/// contents, because tools replace files through links and may preserve their times.
///
/// # Errors
/// When the system provides no thread.
pub fn start_reloader(watched: Vec<Arc<dyn Watched>>) -> io::Result<()> {
    if watched.is_empty() {
        return Ok(());
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut hangup = tasks::block_on(&runtime, async { signal(SignalKind::hangup()) })?;
    tasks::spawn_thread("reload", move || {
        tasks::block_on(&runtime, async {
            let mut is_requested = false;
            loop {
                watched.iter().for_each(|files| files.check(is_requested));
                is_requested =
                    tokio::time::timeout(KEY_FILE_CHECK_INTERVAL, hangup.recv()).await.is_ok();
            }
        });
    })?;
    Ok(())
}

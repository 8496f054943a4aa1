//! The check of the data directory before a clean stop. The data is still in memory then, so files
//! that were deleted, truncated or replaced can be rewritten.

use crate::base::limits::{
    DRAIN_TIMEOUT, PROGRESS_INTERVAL, STOP_CHECK_TIMEOUT, STOP_REPAIR_TIMEOUT,
};
use crate::node::threads::inbox::NodeInbox;
use replica::{FileCheck, Input, NodeEvent};
use std::sync::mpsc::{Receiver, sync_channel};
use std::time::{Duration, Instant};
use std::{io, thread};
use tracing::{info, warn};
use wal::FileDisk;

/// The time between two checks while a repair runs.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The result of one check.
enum Found {
    Intact,
    /// The directory was replaced, or wiped as by `rm -r member/*`.
    Gone,
    Error(io::Error),
}

/// Checks the files, and has the node thread repair them if necessary. Files that an operator has
/// wiped stay wiped.
///
/// # Errors
/// The corruption that remains after [`STOP_REPAIR_TIMEOUT`], as one line.
pub fn check_and_repair(check: FileCheck<FileDisk>, inbox: &NodeInbox) -> Result<(), String> {
    let results = check_repeatedly(check);
    let mut damage = match results.recv_timeout(STOP_CHECK_TIMEOUT) {
        Ok(Found::Intact) => return Ok(()),
        Ok(Found::Gone) => {
            warn!("the data directory is gone, so its files are not rewritten before stopping");
            return Ok(());
        }
        Ok(Found::Error(error)) if wal::is_damage(&error) => error.to_string(),
        Ok(Found::Error(error)) => {
            warn!(%error, "cannot check the data directory before stopping; run `raft-kv doctor`");
            return Ok(());
        }
        Err(_) => {
            info!("stopping before the check of the data directory is complete; the disk is slow");
            return Ok(());
        }
    };
    let deadline = Instant::now() + STOP_REPAIR_TIMEOUT;
    let mut due = Instant::now();
    while Instant::now() < deadline {
        if Instant::now() >= due {
            due = Instant::now() + PROGRESS_INTERVAL;
            info!(error = %damage, "waiting for the repair of the data directory before stopping");
            // Repeated, because a repair that is in flight may have passed this file already.
            let _ = inbox.send(NodeEvent::Inputs(vec![Input::Damaged(damage.clone())]).into());
        }
        match results.recv_timeout(DRAIN_TIMEOUT) {
            Ok(Found::Intact | Found::Gone) => return Ok(()),
            Ok(Found::Error(error)) => damage = error.to_string(),
            Err(_) => {}
        }
    }
    Err(damage)
}

/// Runs the check until the receiver is dropped, on a thread of its own because the disk may hang.
fn check_repeatedly(check: FileCheck<FileDisk>) -> Receiver<Found> {
    let (sender, results) = sync_channel(1);
    let on_failure = sender.clone();
    let spawned = tasks::spawn_thread("check", move || {
        let run = || match check.run() {
            Ok(()) => Found::Intact,
            Err(_) if check.disk().own_path().is_err() => Found::Gone,
            Err(error) => Found::Error(error),
        };
        while sender.send(run()).is_ok() {
            thread::sleep(POLL_INTERVAL);
        }
    });
    if let Err(error) = spawned {
        let _ = on_failure.send(Found::Error(error));
    }
    results
}

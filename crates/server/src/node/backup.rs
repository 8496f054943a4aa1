//! The state that the backup's thread shares with the API.

use archive::UploadStatus;
use raft::Index;
use std::sync::atomic::{AtomicU64, Ordering};
use tokio::sync::watch;

/// The uploader's last report, and an operator's pending request to it.
#[derive(Default)]
pub struct Backup {
    upload: watch::Sender<UploadStatus>,
    /// The entry after which an operator wants a full base; 0 for none.
    base_request: AtomicU64,
}

impl Backup {
    /// Publishes the uploader's state.
    pub fn report(&self, status: UploadStatus) {
        self.upload.send_replace(status);
    }

    /// Returns the last state that it has published.
    pub fn upload(&self) -> UploadStatus {
        self.upload.borrow().clone()
    }

    /// Requests a full base of a state after this entry.
    pub fn request_base(&self, after: Index) {
        self.base_request.fetch_max(after.0, Ordering::Relaxed);
    }

    /// Takes the latest such request.
    pub fn take_base_request(&self) -> Option<Index> {
        Some(Index(self.base_request.swap(0, Ordering::Relaxed))).filter(|it| it.0 > 0)
    }
}

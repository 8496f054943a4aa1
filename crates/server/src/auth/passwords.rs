//! bcrypt, on threads of its own and at a low priority, so that logins delay no other request.

use crate::call::status;
use crate::limits::{PASSWORD_BYTES_MAX, PASSWORD_QUEUE_MAX};
use crate::os::priority;
use bytes::Bytes;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use tokio::sync::oneshot;
use tonic::Status;

type Work = Box<dyn FnOnce() + Send>;

/// The queue of the threads that hash passwords. They start with the first one, and end when this
/// is dropped.
#[derive(Default)]
pub struct Passwords {
    queue: OnceLock<SyncSender<Work>>,
}

impl Passwords {
    /// Hashes a new password.
    ///
    /// # Errors
    /// When it is too long, or the queue is full.
    pub async fn hash(&self, password: String, cost: u32) -> Result<Bytes, Status> {
        if password.len() > PASSWORD_BYTES_MAX {
            return Err(Status::unknown("bcrypt: password length exceeds 72 bytes"));
        }
        let hashed = self.run(move || bcrypt::hash_with_result(password, cost)).await?;
        let hashed = hashed.map_err(|_| Status::internal("cannot hash the password"))?;
        Ok(hashed.format_for_version(bcrypt::Version::TwoA).into())
    }

    /// Returns whether a password has this hash.
    ///
    /// # Errors
    /// When the queue is full.
    pub async fn verify(&self, password: String, hash: Bytes) -> Result<bool, Status> {
        // bcrypt ignores the rest, which would only occupy the queue.
        let password = password.as_bytes()[..password.len().min(PASSWORD_BYTES_MAX)].to_vec();
        self.run(move || bcrypt::verify(password, &String::from_utf8_lossy(&hash)).unwrap_or(false))
            .await
    }

    /// Runs `work` on one of the threads, unless the future is dropped before its turn.
    async fn run<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let (done, result) = oneshot::channel();
        let work = move || {
            if !done.is_closed() {
                let _ = done.send(work());
            }
        };
        self.queue.get_or_init(start).try_send(Box::new(work)).map_err(|_| status::busy())?;
        result.await.map_err(|_| status::busy())
    }
}

fn start() -> SyncSender<Work> {
    let (sender, queue) = sync_channel(PASSWORD_QUEUE_MAX);
    // Locked by the thread that waits for the next work.
    let queue: Arc<Mutex<Receiver<Work>>> = Arc::new(Mutex::new(queue));
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    for number in 0..(cores / 2).clamp(1, 8) {
        let queue = Arc::clone(&queue);
        let next = move || queue.lock().unwrap_or_else(PoisonError::into_inner).recv().ok();
        // Without any thread the queue is closed, and logins are refused as too many.
        let _ = std::thread::Builder::new().name(format!("bcrypt-{number}")).spawn(move || {
            priority::lower_for_this_thread();
            std::iter::from_fn(next).for_each(|work| work());
        });
    }
    sender
}

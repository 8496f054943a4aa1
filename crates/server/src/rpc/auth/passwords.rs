//! bcrypt, on threads of its own and at a low priority, so that logins delay no other request.

use crate::base::limits::{PASSWORD_BYTES_MAX, PASSWORD_QUEUE_MAX, SESSIONS_MAX};
use crate::base::os::priority;
use crate::rpc::call::status;
use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use bytes::Bytes;
use std::collections::HashSet;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use tokio::sync::oneshot;
use tonic::Status;

type Work = Box<dyn FnOnce() + Send>;

/// The queue of the threads that hash passwords. They start with the first one, and end when this
/// is dropped.
#[derive(Default)]
pub struct Passwords {
    queue: OnceLock<SyncSender<Work>>,
    accepted: Arc<Accepted>,
}

/// Keyed digests of the passwords that bcrypt has accepted, each with its hash. Hundreds of clients
/// of one user, which all log in after a restart, then cost one check instead of minutes.
struct Accepted {
    /// Random, and only in this process; `None` if the system has no random bytes.
    key: Option<hmac::Key>,
    /// Locked for a look-up or an insertion.
    digests: Mutex<HashSet<Vec<u8>>>,
}

impl Default for Accepted {
    fn default() -> Accepted {
        let key = hmac::Key::generate(hmac::HMAC_SHA256, &SystemRandom::new()).ok();
        Accepted { key, digests: Mutex::default() }
    }
}

impl Accepted {
    fn digest(&self, password: &[u8], hash: &[u8]) -> Option<Vec<u8>> {
        let message = [&hash.len().to_le_bytes()[..], hash, password].concat();
        Some(hmac::sign(self.key.as_ref()?, &message).as_ref().to_vec())
    }

    fn contains(&self, password: &[u8], hash: &[u8]) -> bool {
        self.digest(password, hash).is_some_and(|digest| self.lock().contains(&digest))
    }

    fn insert(&self, password: &[u8], hash: &[u8]) {
        let (digest, mut digests) = (self.digest(password, hash), self.lock());
        if digests.len() >= SESSIONS_MAX {
            digests.clear();
        }
        digests.extend(digest);
    }

    fn lock(&self) -> MutexGuard<'_, HashSet<Vec<u8>>> {
        self.digests.lock().unwrap_or_else(PoisonError::into_inner)
    }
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
        if self.accepted.contains(&password, &hash) {
            return Ok(true);
        }
        let accepted = Arc::clone(&self.accepted);
        let verify = move || {
            let is_right = accepted.contains(&password, &hash)
                || bcrypt::verify(&password, &String::from_utf8_lossy(&hash)).unwrap_or(false);
            if is_right {
                accepted.insert(&password, &hash);
            }
            is_right
        };
        self.run(verify).await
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

//! bcrypt, on threads of its own, so that logins block no other request.

use crate::base::fair_queue::{Holder, Largest};
use crate::base::limits::{PASSWORD_BYTES_MAX, PASSWORD_QUEUE_MAX, SESSIONS_MAX};
use crate::base::workers::{Length, Workers};
use crate::rpc::call::status;
use aws_lc_rs::hmac;
use aws_lc_rs::rand::SystemRandom;
use bytes::Bytes;
use std::collections::HashSet;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use tonic::Status;

/// The threads that hash passwords. They start with the first one, and end when this
/// is dropped.
#[derive(Default)]
pub struct Passwords {
    /// `None` if the system gave no thread.
    workers: OnceLock<Option<Workers>>,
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
        let hashed =
            self.run(Holder::default(), move || bcrypt::hash_with_result(password, cost)).await?;
        let hashed = hashed.map_err(|_| Status::internal("cannot hash the password"))?;
        Ok(hashed.format_for_version(bcrypt::Version::TwoA).into())
    }

    /// Returns whether a password has this hash.
    ///
    /// # Errors
    /// When the queue is full.
    pub async fn verify(
        &self,
        holder: Holder,
        password: &str,
        hash: Bytes,
    ) -> Result<bool, Status> {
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
        self.run(holder, verify).await
    }

    /// Returns the number of passwords that wait, and the holder of the most.
    pub fn waiting(&self) -> Option<(usize, Largest)> {
        self.workers.get()?.as_ref()?.waiting()
    }

    /// Runs `work` on one of the threads, unless the future is dropped before its turn.
    async fn run<T: Send + 'static>(
        &self,
        holder: Holder,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, Status> {
        let workers = self.workers.get_or_init(|| Workers::for_passwords().ok()).as_ref();
        let bound = (Length::Long, PASSWORD_QUEUE_MAX);
        let done = workers.ok_or_else(status::busy)?.run_bounded(holder, bound, |_| work());
        done.await.ok_or_else(status::busy)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// bcrypt would ignore the rest, so a prefix of the password would be accepted too.
    #[tokio::test]
    async fn new_password_beyond_72_bytes_is_refused() {
        let passwords = Passwords::default();
        for (len, is_hashed) in [(72, true), (73, false)] {
            assert_eq!(passwords.hash("p".repeat(len), 4).await.is_ok(), is_hashed, "{len}");
        }
    }
}

//! The certificates of the connected clients, so that their expiry can be announced.

use crate::base::limits::CLIENT_CERTIFICATE_LIFETIME_MIN;
use cert_path::Certificate;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// The end and the beginning of a certificate's validity, and its subject.
type Key = (i64, i64, String);

/// The number of connections with each certificate. Locked for one change or a copy.
#[derive(Debug, Default)]
pub(super) struct Connected(Mutex<BTreeMap<Key, usize>>);

/// Counts one connection until it is dropped.
pub(super) struct Counted(Arc<Connected>, Key);

impl Connected {
    /// Counts a connection, unless its certificate is so short-lived that a tool renews it. Such a
    /// connection may outlast its certificate without harm.
    pub(super) fn count(self: &Arc<Self>, certificate: &Certificate) -> Option<Counted> {
        let (from, until) = certificate.valid;
        if until.saturating_sub(from) < CLIENT_CERTIFICATE_LIFETIME_MIN.as_secs().cast_signed() {
            return None;
        }
        let key = (until, from, certificate.subject.clone());
        *self.lock().entry(key.clone()).or_default() += 1;
        Some(Counted(Arc::clone(self), key))
    }

    /// Returns the certificates that expire first, with only their subjects and dates.
    pub(super) fn earliest(&self, count: usize) -> Vec<Certificate> {
        let described = |(until, from, subject): &Key| {
            let mut certificate = Certificate::default();
            (certificate.subject, certificate.valid) = (subject.clone(), (*from, *until));
            certificate
        };
        self.lock().keys().take(count).map(described).collect()
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Key, usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        let mut all = self.0.lock();
        let Some(count) = all.get_mut(&self.1) else { return };
        *count -= 1;
        if *count == 0 {
            all.remove(&self.1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lived_certificate_is_listed_until_its_last_connection_ends() {
        let (connected, year) = (Arc::new(Connected::default()), 365 * 86_400);
        let [first, second, later, _short] = [year, year, 2 * year, 90 * 86_400].map(|until| {
            let mut certificate = Certificate::default();
            certificate.valid = (0, until);
            connected.count(&certificate)
        });
        let listed = || Vec::from_iter(connected.earliest(9).iter().map(|it| it.valid.1));
        drop(first);
        assert_eq!(listed(), [year, 2 * year]);
        drop((second, later));
        assert_eq!(listed(), [0; 0]);
    }
}

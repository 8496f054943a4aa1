//! Warnings about certificates that expire.

use crate::base::key_files::{Files, FromFiles, pem};
use crate::base::limits::{
    CA_WARNING_TIME, CERTIFICATE_WARNING_INTERVAL, CERTIFICATE_WARNING_TIME,
};
use cert_path::{Certificate, date};
use rustls::pki_types::{CertificateDer, UnixTime};
use std::path::PathBuf;
use std::sync::atomic::{AtomicI64, Ordering};
use tracing::warn;

/// The certificates whose expiry is announced.
pub struct Expiring {
    /// Each certificate, with its flag.
    pub certificates: Vec<(&'static str, Certificate)>,
    /// The Unix time from which the next warning may be logged.
    warn_from: AtomicI64,
}

/// The files of `--follow-cert` and `--follow-cacert`, by flag. Each new connection to the source reads
/// them itself, so they are watched only for the status.
pub struct SourceCertificates(pub Vec<(&'static str, PathBuf)>);

/// The content of those files.
pub struct OfSource {
    pub expiring: Expiring,
    /// The certificates in `--follow-cert`.
    pub chain: Vec<CertificateDer<'static>>,
}

impl Expiring {
    /// Lists the certificates in the files of these flags.
    pub(super) fn of(files: &Files, flags: impl Iterator<Item = &'static str>) -> Expiring {
        let of_flag = |flag| {
            let all = files.parse(flag, pem::certificates).ok().flatten().unwrap_or_default();
            all.into_iter().filter_map(move |der| Some((flag, Certificate::parse(&der).ok()?)))
        };
        Expiring { certificates: flags.flat_map(of_flag).collect(), warn_from: AtomicI64::new(0) }
    }

    /// Logs the certificates that are invalid or about to expire, unless that was done lately.
    pub(super) fn warn(&self) {
        let now = UnixTime::now().as_secs().cast_signed();
        if now < self.warn_from.load(Ordering::Relaxed) {
            return;
        }
        for (flag, certificate) in &self.certificates {
            let Certificate { subject, valid: (_, until), .. } = certificate;
            match certificate.check_validity(now) {
                Err(why) => warn!("--{flag}: {why}"),
                Ok(()) if !needs_renewal(flag, certificate) => continue,
                Ok(()) => warn!(
                    "--{flag}: the certificate {subject:?} expires at {}; replace the file, which \
                     needs no restart",
                    date(*until)
                ),
            }
            let interval = CERTIFICATE_WARNING_INTERVAL.as_secs().cast_signed();
            self.warn_from.store(now + interval, Ordering::Relaxed);
        }
    }
}

/// Returns whether a certificate in the file of a flag is invalid now, or about to expire. A
/// client's has no flag.
pub fn needs_renewal(flag: &str, certificate: &Certificate) -> bool {
    let ((from, until), now) = (certificate.valid, UnixTime::now().as_secs().cast_signed());
    let longest =
        if findings::is_ca_flag(flag) { CA_WARNING_TIME } else { CERTIFICATE_WARNING_TIME };
    // Tools that renew certificates do so with a third of the lifetime left.
    let notice = ((until - from) / 5).min(longest.as_secs().cast_signed());
    now < from || until - now <= notice
}

impl FromFiles for SourceCertificates {
    type Value = OfSource;
    const WHAT: &str = "certificates for the source";

    fn paths(&self) -> Vec<(String, PathBuf)> {
        self.0.iter().map(|(flag, path)| ((*flag).to_owned(), path.clone())).collect()
    }

    fn build(&self, files: &Files, _: Option<&OfSource>) -> Result<OfSource, String> {
        self.0.iter().try_for_each(|(flag, _)| files.parse(flag, pem::certificates).map(drop))?;
        Ok(OfSource {
            expiring: Expiring::of(files, self.0.iter().map(|(flag, _)| *flag)),
            chain: files.parse("follow-cert", pem::certificates)?.unwrap_or_default(),
        })
    }

    fn warn(&self, current: &OfSource) {
        current.expiring.warn();
    }
}

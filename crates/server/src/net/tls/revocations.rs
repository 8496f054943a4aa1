//! Certificate revocation lists.

use crate::base::identity::summary;
use crate::base::key_files::pem;
use cert_path::{Authorities, Certificate};
use rustls::pki_types::CertificateRevocationListDer;
use std::collections::{BTreeMap, BTreeSet};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _};

/// The serial numbers of revoked certificates, by issuer.
///
/// As in etcd, a list counts because the operator installed it: its signature and its dates are
/// not checked, so an outdated list still revokes. Unlike in etcd, the list of a known CA spares the
/// certificates that are not below that CA, because many CAs count from the same serial number.
#[derive(Debug, Default)]
pub struct Revocations(BTreeMap<String, BTreeSet<Vec<u8>>>);

impl Revocations {
    /// Reads one or more lists, in PEM or DER.
    ///
    /// # Errors
    /// When the file has no list, or a malformed one.
    pub fn parse(file: &[u8]) -> Result<Revocations, String> {
        let lists: Vec<CertificateRevocationListDer<'_>> = pem::sections(file)?;
        let from_pem: Vec<u8> = lists.iter().flat_map(|list| list.iter().copied()).collect();
        let mut rest = if lists.is_empty() { file } else { &from_pem };
        let mut revocations = Revocations::default();
        loop {
            let (after, list) = CertificateRevocationList::from_der(rest)
                .map_err(|_| "the file is not a certificate revocation list in PEM or DER")?;
            let serials = list.iter_revoked_certificates().map(|it| it.serial().to_bytes_be());
            revocations.0.entry(list.issuer().to_string()).or_default().extend(serials);
            if after.trim_ascii().is_empty() {
                return Ok(revocations);
            }
            rest = after;
        }
    }

    /// Iterates over the serial numbers of all lists.
    pub fn serials(&self) -> impl Iterator<Item = &[u8]> {
        self.0.values().flatten().map(Vec::as_slice)
    }

    /// Returns whether any list has this serial number.
    pub fn has(&self, serial: &[u8]) -> bool {
        self.0.values().any(|serials| serials.contains(serial))
    }

    /// Describes the serial numbers, which stay the same when a list is only signed again.
    pub fn summary(&self) -> String {
        summary(self.serials().map(Vec::from), "revoked")
    }

    /// Fails if a list names a certificate of a chain, or an intermediate CA above it in the bundle.
    pub(super) fn check_chain(
        &self,
        sent: Vec<Certificate>,
        authorities: &Authorities,
    ) -> Result<(), String> {
        // A root cannot revoke itself, and may share its serial number with a certificate that it has revoked.
        let bundled = authorities.fields().filter(|it| it.subject != it.issuer);
        let chain = with_issuers(sent.iter().collect(), bundled.collect());
        for (place, certificate) in chain.iter().enumerate() {
            let Certificate { subject, serial, .. } = certificate;
            let is_ca = chain.iter().any(|it| it.issuer == *subject);
            let applies = |list: &str| {
                let above = with_issuers(vec![certificate], chain.clone());
                let is_known = is_ca && names(list, subject)
                    || authorities.fields().any(|it| names(list, &it.subject));
                !is_known && place < sent.len() || above.iter().any(|it| names(list, &it.issuer))
            };
            if self.0.iter().any(|(list, serials)| serials.contains(serial) && applies(list)) {
                return Err(revoked(certificate));
            }
        }
        Ok(())
    }
}

/// Returns the reason for refusing a revoked certificate.
pub(super) fn revoked(Certificate { subject, serial, .. }: &Certificate) -> String {
    let serial: String = serial.iter().map(|byte| format!("{byte:02X}")).collect();
    format!("the certificate {subject:?} with serial {serial} is revoked")
}

/// Adds those of the candidates that are above the certificates, by their names.
fn with_issuers<'a>(
    mut chain: Vec<&'a Certificate>,
    mut candidates: Vec<&'a Certificate>,
) -> Vec<&'a Certificate> {
    let mut next = 0;
    while let Some(certificate) = chain.get(next).copied() {
        chain.extend(candidates.extract_if(.., |it| it.subject == certificate.issuer));
        next += 1;
    }
    chain
}

/// Returns whether the issuer of a list may be this CA. Go, and so cfssl, drops some attributes of the
/// CA's name, and reorders the others.
fn names(list: &str, authority: &str) -> bool {
    list.split(", ").all(|attribute| authority.split(", ").any(|it| it == attribute))
}

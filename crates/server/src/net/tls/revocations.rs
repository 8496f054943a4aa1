//! Certificate revocation lists.

use crate::base::key_files::pem;
use cert_path::{Authorities, Certificate};
use rustls::pki_types::CertificateRevocationListDer;
use std::collections::{BTreeMap, BTreeSet};
use x509_parser::prelude::{CertificateRevocationList, FromDer as _};

/// The serial numbers of revoked certificates, by issuer.
///
/// As in etcd, a list counts because the operator installed it: its signature and its dates are
/// not checked, so an outdated list still revokes.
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

    /// Fails if a list names a certificate of a chain, or an intermediate CA above it in the bundle.
    pub(super) fn check_chain(
        &self,
        mut chain: Vec<Certificate>,
        authorities: &Authorities,
    ) -> Result<(), String> {
        // A root cannot revoke itself, and may share its serial number with a certificate that it has revoked.
        let mut intermediates: Vec<_> =
            authorities.fields().filter(|it| it.subject != it.issuer).collect();
        while let Some(certificate) = chain.pop() {
            self.check(&certificate)?;
            chain.extend(
                intermediates.extract_if(.., |it| it.subject == certificate.issuer).cloned(),
            );
        }
        Ok(())
    }

    fn check(&self, certificate: &Certificate) -> Result<(), String> {
        let Certificate { subject, issuer, serial, .. } = certificate;
        if self.0.get(issuer).is_some_and(|serials| serials.contains(serial)) {
            let serial: String = serial.iter().map(|byte| format!("{byte:02X}")).collect();
            return Err(format!("the certificate {subject:?} with serial {serial} is revoked"));
        }
        Ok(())
    }
}

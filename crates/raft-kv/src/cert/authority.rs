//! A certificate authority: creates or loads its key, and signs certificates.

use cert_path::{Authorities, Certificate, Presenter};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, DnValue, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    RevokedCertParams,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use time::{Duration, OffsetDateTime};
use x509_parser::asn1_rs::Tag;
use x509_parser::extensions::ParsedExtension;
use x509_parser::parse_x509_certificate;
use x509_parser::x509::X509Name;

use super::subject::{MEMBER_CN, Subject};

const CA_VALIDITY: Duration = Duration::days(3650);
/// Certificates are valid from this long ago, because the clock of another machine may be behind.
const CLOCK_SKEW: Duration = Duration::hours(1);

/// A certificate and its private key, in PEM.
#[derive(Clone)]
pub struct Pair {
    pub certificate: String,
    pub key: String,
}

impl Pair {
    /// Returns whether the certificate can be parsed, and is valid now.
    pub fn is_valid(&self) -> bool {
        let now = OffsetDateTime::now_utc().unix_timestamp();
        self.fields().is_some_and(|it| it.check_validity(now).is_ok())
    }

    /// Returns whether the certificate can be parsed, and ends no earlier than its issuer in this PEM
    /// text. Other CAs do not count, because clients may not trust them yet.
    pub fn lasts_as_long_as(&self, ca: &str) -> bool {
        let Some(own) = self.fields() else { return false };
        let all = CertificateDer::pem_slice_iter(ca.as_bytes()).flatten();
        let mut all = all.flat_map(|der| Certificate::parse(&der));
        all.all(|it| it.subject != own.issuer || it.valid.1 <= own.valid.1)
    }

    /// Returns the fields of the certificate, if it can be parsed.
    pub fn fields(&self) -> Option<Certificate> {
        Certificate::parse(&CertificateDer::from_pem_slice(self.certificate.as_bytes()).ok()?).ok()
    }

    /// Returns whether a CA in this PEM text has signed the certificate. Ignores the dates.
    pub fn is_trusted_by(&self, ca: &str) -> bool {
        let trusted = Authorities::new(CertificateDer::pem_slice_iter(ca.as_bytes()).flatten());
        CertificateDer::from_pem_slice(self.certificate.as_bytes())
            .is_ok_and(|der| trusted.verify((&der, &[]), Presenter::Client, None).is_ok())
    }
}

/// A CA that can sign.
pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
    /// The CA's subject in DER, which the issuer field of its certificates must equal.
    subject: Vec<u8>,
    not_after: OffsetDateTime,
}

impl Authority {
    /// Generates the certificate and key of a new CA.
    pub fn generate() -> Result<Pair, String> {
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        // A unique name lets an old and a new CA share a bundle during a rotation.
        let suffix: String =
            key.public_key_raw()[1..5].iter().map(|byte| format!("{byte:02x}")).collect();
        let mut params = CertificateParams::default();
        fill(&mut params, &format!("Raft-KV CA {suffix}"), OffsetDateTime::now_utc() + CA_VALIDITY);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let certificate = params.self_signed(&key).map_err(failed)?.pem();
        Ok(Pair { certificate, key: key.serialize_pem() })
    }

    /// Loads a CA. The certificate file may be a bundle; the certificate of the key is used.
    pub fn load(pair: &Pair) -> Result<Authority, String> {
        let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).ok();
        let key = key.and_then(|key| KeyPair::try_from(&key).ok());
        let key = key.ok_or("ca.key has no unencrypted PEM private key of a supported type")?;
        let bundle: Vec<_> =
            CertificateDer::pem_slice_iter(pair.certificate.as_bytes()).flatten().collect();
        let (_, ca) = bundle
            .iter()
            .flat_map(|der| parse_x509_certificate(der))
            .find(|(_, ca)| *ca.public_key().subject_public_key.data == *key.public_key_raw())
            .ok_or("ca.crt has no PEM certificate that matches ca.key")?;
        let not_after = ca.validity().not_after.to_datetime();
        if !ca.is_ca() {
            return Err("ca.crt is not a CA certificate".into());
        }
        if not_after <= OffsetDateTime::now_utc() {
            return Err(format!("ca.crt expired on {}", not_after.date()));
        }
        let mut params = CertificateParams::default();
        params.distinguished_name = distinguished_name(ca.subject()).ok_or(UNUSUAL_SUBJECT)?;
        for extension in ca.extensions() {
            if let ParsedExtension::SubjectKeyIdentifier(id) = extension.parsed_extension() {
                params.key_identifier_method = KeyIdMethod::PreSpecified(id.0.to_vec());
            }
        }
        Ok(Authority {
            issuer: Issuer::new(params, key),
            subject: ca.subject().as_raw().to_vec(),
            not_after,
        })
    }

    /// Generates a key, and a certificate for it that expires with the CA, or earlier after `days`.
    pub fn issue(&self, subject: &Subject, days: Option<u16>) -> Result<Pair, String> {
        use ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
        let (name, hosts, usages) = match subject {
            Subject::Member { hosts, .. } => {
                (MEMBER_CN, hosts.clone(), vec![ServerAuth, ClientAuth])
            }
            Subject::Client { user } => (user.as_str(), Vec::new(), vec![ClientAuth]),
        };
        let mut params = CertificateParams::new(hosts).map_err(failed)?;
        let wanted = days.map(|days| OffsetDateTime::now_utc() + Duration::days(days.into()));
        fill(&mut params, name, wanted.map_or(self.not_after, |it| it.min(self.not_after)));
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = usages;
        params.use_authority_key_identifier_extension = true;
        let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let certificate = params.signed_by(&key, &self.issuer).map_err(failed)?;
        match parse_x509_certificate(certificate.der()) {
            Ok((_, parsed)) if parsed.issuer().as_raw() == self.subject => {
                Ok(Pair { certificate: certificate.pem(), key: key.serialize_pem() })
            }
            _ => Err(UNUSUAL_SUBJECT.into()),
        }
    }
}

/// Returns a revocation list in PEM.
///
/// Members check no list's signature, and apply that of an unknown issuer to the certificates of all
/// CAs. So this one has an issuer of its own: it needs no `ca.key`, and outlasts a change of the CA.
/// The serial numbers of [`Authority::issue`] are hashes of the keys, so none is used twice.
pub fn revocation_list(serials: &[Vec<u8>]) -> Result<String, String> {
    let (now, mut issuer) = (OffsetDateTime::now_utc(), CertificateParams::default());
    fill(&mut issuer, "Raft-KV revocations", now + CA_VALIDITY);
    let key = KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).map_err(failed)?;
    let revoked = |serial: &Vec<u8>| RevokedCertParams {
        serial_number: serial.clone().into(),
        revocation_time: now,
        reason_code: None,
        invalidity_date: None,
    };
    let list = CertificateRevocationListParams {
        this_update: now,
        next_update: now + CA_VALIDITY,
        crl_number: now.unix_timestamp().unsigned_abs().into(),
        issuing_distribution_point: None,
        revoked_certs: serials.iter().map(revoked).collect(),
        key_identifier_method: KeyIdMethod::Sha256,
    };
    list.signed_by(&Issuer::new(issuer, key)).and_then(|it| it.pem()).map_err(failed)
}

const UNUSUAL_SUBJECT: &str = "the subject of ca.crt has a repeated attribute or an unusual \
                               encoding; sign with the tool that created this CA";

fn fill(params: &mut CertificateParams, common_name: &str, not_after: OffsetDateTime) {
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params.not_before = OffsetDateTime::now_utc() - CLOCK_SKEW;
    params.not_after = not_after;
}

/// Converts a parsed name. rcgen's own conversion needs a feature that turns on the default
/// features of aws-lc-rs.
fn distinguished_name(name: &X509Name<'_>) -> Option<DistinguishedName> {
    let mut converted = DistinguishedName::new();
    for attribute in name.iter_attributes() {
        let oid: Vec<u64> = attribute.attr_type().iter()?.collect();
        let text = attribute.as_str().ok()?;
        let value = match attribute.attr_value().tag() {
            Tag::PrintableString => DnValue::PrintableString(text.try_into().ok()?),
            Tag::Ia5String => DnValue::Ia5String(text.try_into().ok()?),
            _ => DnValue::Utf8String(text.to_owned()),
        };
        converted.push(DnType::from_oid(&oid), value);
    }
    Some(converted)
}

fn failed(error: rcgen::Error) -> String {
    format!("cannot generate a certificate: {error}")
}

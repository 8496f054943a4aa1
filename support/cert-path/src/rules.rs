//! The checks that Go makes and AWS-LC does not, and the refusal of weak keys and hashes.

use crate::refusal::Flaw;
use crate::{Presenter, certificate, der, names};
use rustls::pki_types::alg_id;
use std::collections::BTreeSet;
use x509_parser::asn1_rs::Oid;
use x509_parser::prelude::{X509Certificate, X509Extension};
use x509_parser::public_key::PublicKey;
use x509_parser::signature_algorithm::RsaSsaPssParams;

// Object identifiers of extensions, in DER.
pub const KEY_USAGE: &[u8] = &[85, 29, 15];
pub const ALTERNATIVE_NAMES: &[u8] = &[85, 29, 17];
pub const BASIC_CONSTRAINTS: &[u8] = &[85, 29, 19];
pub const NAME_CONSTRAINTS: &[u8] = &[85, 29, 30];
const REVOCATION_LISTS: &[u8] = &[85, 29, 31];
const POLICIES: &[u8] = &[85, 29, 32];
const AUTHORITY_KEY: &[u8] = &[85, 29, 35];
pub const POLICY_CONSTRAINTS: &[u8] = &[85, 29, 36];
const EXTENDED_KEY_USAGE: &[u8] = &[85, 29, 37];
const AUTHORITY_ACCESS: &[u8] = &[43, 6, 1, 5, 5, 7, 1, 1];
const NETSCAPE_TYPE: &[u8] = &[96, 134, 72, 1, 134, 248, 66, 1, 1];

/// Returns the extension with this object identifier.
pub fn extension<'a>(
    certificate: &'a X509Certificate<'a>,
    id: &[u8],
) -> Option<&'a X509Extension<'a>> {
    certificate.extensions().iter().find(|extension| extension.oid.as_bytes() == id)
}

/// Returns the value of an extension, unless it has no element or no bit, which Go takes for none.
pub fn unless_empty(certificate: &X509Certificate<'_>, id: &[u8]) -> Option<Vec<u8>> {
    let value = extension(certificate, id)?.value;
    // The first byte of a bit string counts its unused bits.
    let contents = value.get(if id == KEY_USAGE { 3 } else { 2 }..).unwrap_or_default();
    contents.iter().any(|byte| *byte != 0).then(|| value.to_vec())
}

/// Encodes the policies without their qualifiers, which Go does not read; `None` if there are none.
pub fn policies(certificate: &X509Certificate<'_>) -> Result<Option<Vec<u8>>, Flaw> {
    let Some(extension) = extension(certificate, POLICIES) else { return Ok(None) };
    let without_qualifiers = |(tag, policy)| {
        let (id_tag, id) = *der::elements(policy)?.first()?;
        Some(der::encode(tag, &der::encode(id_tag, id)))
    };
    let list = der::sequence(extension.value);
    let list: Option<Vec<_>> = list.and_then(|it| it.into_iter().map(without_qualifiers).collect());
    let list = list.ok_or(Flaw::Malformed("policy"))?.concat();
    Ok((!list.is_empty()).then(|| der::encode(der::SEQUENCE, &list)))
}

/// Refuses what Go's parser refuses, even in a certificate that no path needs.
pub fn check_syntax(certificate: &X509Certificate<'_>) -> Result<(), Flaw> {
    if certificate.raw_serial().first().is_none_or(|first| *first >= 0x80) {
        return Err(Flaw::Malformed("serial number, which is negative"));
    }
    let mut seen = BTreeSet::new();
    for extension in certificate.extensions() {
        let id = extension.oid.as_bytes();
        if !seen.insert(id) || !is_well_formed(extension) {
            return Err(Flaw::Malformed("or repeated extension"));
        }
        if extension.critical && id == AUTHORITY_KEY {
            return Err(Flaw::CriticalExtension);
        }
    }
    let names = [certificate.subject(), certificate.issuer()];
    if !names
        .iter()
        .flat_map(|it| it.iter_attributes())
        .all(|it| certificate::text(it.attr_value()).is_some())
    {
        return Err(Flaw::Malformed("subject or issuer"));
    }
    names::check_syntax(certificate)
}

/// Checks the extensions that AWS-LC reads more leniently than Go, or does not get to see.
fn is_well_formed(extension: &X509Extension<'_>) -> bool {
    let all = |is_valid: fn((u8, &[u8])) -> bool| {
        der::sequence(extension.value).is_some_and(|list| list.into_iter().all(is_valid))
    };
    let is_parsed = extension.parsed_extension().error().is_none();
    match extension.oid.as_bytes() {
        KEY_USAGE => is_parsed,
        EXTENDED_KEY_USAGE => all(|(tag, _)| tag == der::OBJECT_IDENTIFIER),
        BASIC_CONSTRAINTS => all(|(tag, value)| tag != der::BOOLEAN || matches!(value, [0 | 0xff])),
        REVOCATION_LISTS | AUTHORITY_ACCESS => all(|(tag, _)| tag == der::SEQUENCE),
        AUTHORITY_KEY => all(|_| true),
        _ => true,
    }
}

/// Checks the certificate at a depth of a path, where 0 is the leaf.
pub fn check(
    path: &[&X509Certificate<'_>],
    depth: usize,
    presenter: Presenter,
    now: Option<i64>,
) -> Result<(), Flaw> {
    let (certificate, above) = (path[depth], &path[depth + 1..]);
    if let Some(now) = now {
        certificate::check_dates(certificate::dates(certificate), now)?;
    }
    if !has_strong_key(certificate) {
        return Err(Flaw::Key);
    }
    // The signature of the anchor is never verified.
    if !above.is_empty() && !has_strong_signature(certificate) {
        return Err(Flaw::Signature);
    }
    if !allows(certificate, presenter) {
        return Err(Flaw::Usage(presenter));
    }
    if extension(certificate, NETSCAPE_TYPE).is_some_and(|it| it.critical) {
        return Err(Flaw::CriticalExtension);
    }
    names::check(certificate, above)
}

/// Unlike AWS-LC, Go accepts the usage "any", and ignores the key usage of a leaf.
fn allows(certificate: &X509Certificate<'_>, presenter: Presenter) -> bool {
    const ANY: &[u8] = &[85, 29, 37, 0];
    let wanted = [43, 6, 1, 5, 5, 7, 3, if presenter == Presenter::Server { 1 } else { 2 }];
    let usages = extension(certificate, EXTENDED_KEY_USAGE).and_then(|it| der::sequence(it.value));
    let usages = usages.unwrap_or_default();
    usages.is_empty() || usages.iter().any(|(_, usage)| *usage == ANY || *usage == wanted)
}

/// Returns the contents of the algorithm identifier of a certificate's key.
pub fn key_algorithm<'a>(certificate: &X509Certificate<'a>) -> Option<&'a [u8]> {
    Some(der::sequence(certificate.tbs_certificate.subject_pki.raw)?.first()?.1)
}

fn has_strong_key(certificate: &X509Certificate<'_>) -> bool {
    let (algorithm, key) = (key_algorithm(certificate), certificate.public_key());
    let curves = [alg_id::ECDSA_P256, alg_id::ECDSA_P384, alg_id::ECDSA_P521];
    if curves.iter().any(|curve| algorithm == Some(curve)) {
        // Go reads no compressed point.
        return key.subject_public_key.data.first() == Some(&4);
    }
    match key.parsed() {
        Ok(PublicKey::RSA(rsa)) if algorithm == Some(&alg_id::RSA_ENCRYPTION) => {
            let zeros = rsa.modulus.iter().take_while(|byte| **byte == 0).count();
            (2048 / 8..=8192 / 8).contains(&(rsa.modulus.len() - zeros))
        }
        _ => algorithm == Some(&alg_id::ED25519),
    }
}

fn has_strong_signature(certificate: &X509Certificate<'_>) -> bool {
    let algorithm = &certificate.signature_algorithm;
    match algorithm.algorithm.to_id_string().as_str() {
        // RSA, then ECDSA, with SHA-256, SHA-384 and SHA-512; Ed25519.
        "1.2.840.113549.1.1.11" | "1.2.840.113549.1.1.12" | "1.2.840.113549.1.1.13" => true,
        "1.2.840.10045.4.3.2" | "1.2.840.10045.4.3.3" | "1.2.840.10045.4.3.4" => true,
        "1.3.101.112" => true,
        // Go reads RSA-PSS only with one hash throughout, and with a salt of that length.
        "1.2.840.113549.1.1.10" => {
            let parameters = algorithm.parameters.as_ref().map(RsaSsaPssParams::try_from);
            let Some(Ok(parameters)) = parameters else { return false };
            let hash = parameters.hash_algorithm_oid();
            digest_bytes(hash) == Some(parameters.salt_length())
                && parameters.mask_gen_algorithm().is_ok_and(|mask| mask.hash == *hash)
        }
        _ => false,
    }
}

fn digest_bytes(hash: &Oid<'_>) -> Option<u32> {
    match hash.to_id_string().strip_prefix("2.16.840.1.101.3.4.2.")? {
        "1" => Some(32),
        "2" => Some(48),
        "3" => Some(64),
        _ => None,
    }
}

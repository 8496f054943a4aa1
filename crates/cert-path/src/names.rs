//! Alternative names and name constraints, as Go reads them.

use crate::der::{self, SEQUENCE};
use crate::refusal::Flaw;
use crate::rules::{ALTERNATIVE_NAMES, NAME_CONSTRAINTS, extension};
use std::net::IpAddr;
use x509_parser::prelude::X509Certificate;

// The tags of the kinds of name that Go knows.
const EMAIL: u8 = 0x81;
const DNS: u8 = 0x82;
const URI: u8 = 0x86;
const ADDRESS: u8 = 0x87;
// The tags of the two lists of constraints.
const PERMITTED: u8 = 0xa0;
const EXCLUDED: u8 = 0xa1;

const MALFORMED_NAME: Flaw = Flaw::Malformed("alternative name");
const MALFORMED_CONSTRAINT: Flaw = Flaw::Malformed("name constraint");

/// A name or a constraint: its tag, and its contents.
type Name<'a> = (u8, &'a [u8]);

/// Refuses the names and constraints that Go's parser refuses.
pub fn check_syntax(certificate: &X509Certificate<'_>) -> Result<(), Flaw> {
    let is_valid = |(tag, name): Name<'_>| match tag {
        ADDRESS => matches!(name.len(), 4 | 16),
        URI => name.is_ascii() && (host(name).is_empty() || is_domain(host(name))),
        _ => name.is_ascii(),
    };
    if !alternative_names(certificate)?.into_iter().all(is_valid) {
        return Err(MALFORMED_NAME);
    }
    let is_valid = |(_, (tag, base)): (u8, Name<'_>)| match tag {
        ADDRESS => matches!(base.len(), 8 | 32) && is_mask(&base[base.len() / 2..]),
        URI if is_address(base) => false,
        EMAIL | DNS | URI => base.is_empty() || is_domain(base.strip_prefix(b".").unwrap_or(base)),
        _ => true,
    };
    constraints(certificate)?.into_iter().all(is_valid).then_some(()).ok_or(MALFORMED_CONSTRAINT)
}

/// Refuses a critical extension with names that Go does not know. Below any constraint, Go also
/// refuses a name that it could not match, whatever the kind of the constraint.
pub fn check(
    certificate: &X509Certificate<'_>,
    above: &[&X509Certificate<'_>],
) -> Result<(), Flaw> {
    let names = alternative_names(certificate)?;
    let is_critical = |id| extension(certificate, id).is_some_and(|it| it.critical);
    if is_critical(ALTERNATIVE_NAMES) && names.is_empty()
        || is_critical(NAME_CONSTRAINTS)
            && !constraints(certificate)?.iter().all(|it| is_known(it.1))
    {
        return Err(Flaw::CriticalExtension);
    }
    let can_match = |(tag, name): Name<'_>| match tag {
        DNS => is_domain(name),
        EMAIL => matches!(name.split(|it| *it == b'@').collect::<Vec<_>>()[..],
            [local, domain] if !local.is_empty() && is_domain(domain)),
        URI => !host(name).is_empty() && !is_address(host(name)),
        _ => true,
    };
    let is_constraining = |ca| extension(ca, NAME_CONSTRAINTS).is_some();
    match above.iter().copied().any(is_constraining) && !names.into_iter().all(can_match) {
        true => Err(Flaw::ForbiddenName),
        false => Ok(()),
    }
}

/// Encodes name constraints that mean to AWS-LC what the certificate's own mean to Go: other kinds
/// of name are left out, and the domain of a URI or a mailbox includes its subdomains. Returns
/// `None` if no constraint remains.
pub fn translate_constraints(certificate: &X509Certificate<'_>) -> Result<Option<Vec<u8>>, Flaw> {
    let (constraints, mut lists) = (constraints(certificate)?, Vec::new());
    for list in [PERMITTED, EXCLUDED] {
        let mut subtrees = Vec::new();
        for &(_, (tag, base)) in constraints.iter().filter(|it| it.0 == list && is_known(it.1)) {
            subtrees.extend(der::encode(SEQUENCE, &der::encode(tag, base)));
            if matches!(tag, EMAIL | URI) && is_domain(base) && !base.contains(&b'@') {
                subtrees.extend(der::encode(SEQUENCE, &der::encode(tag, &[b".", base].concat())));
            }
        }
        if !subtrees.is_empty() {
            lists.extend(der::encode(list, &subtrees));
        }
    }
    Ok((!lists.is_empty()).then(|| der::encode(SEQUENCE, &lists)))
}

/// Encodes the alternative names that Go matches against constraints; `None` if there are none.
/// A URI is cut after its host, because AWS-LC takes a colon in its path for that of a port.
pub fn translate_names(certificate: &X509Certificate<'_>) -> Result<Option<Vec<u8>>, Flaw> {
    let encode = |(tag, name): Name<'_>| match tag {
        URI => der::encode(tag, &[b"uri://", host(name)].concat()),
        _ => der::encode(tag, name),
    };
    let names: Vec<u8> = alternative_names(certificate)?.into_iter().flat_map(encode).collect();
    Ok((!names.is_empty()).then(|| der::encode(SEQUENCE, &names)))
}

/// Returns the alternative names of the kinds that Go knows.
fn alternative_names<'a>(certificate: &'a X509Certificate<'a>) -> Result<Vec<Name<'a>>, Flaw> {
    let Some(extension) = extension(certificate, ALTERNATIVE_NAMES) else { return Ok(Vec::new()) };
    let names = der::sequence(extension.value).ok_or(MALFORMED_NAME)?;
    Ok(names.into_iter().filter(|name| is_known(*name)).collect())
}

/// Returns all constraints, each with the tag of its list.
fn constraints<'a>(certificate: &'a X509Certificate<'a>) -> Result<Vec<(u8, Name<'a>)>, Flaw> {
    let Some(extension) = extension(certificate, NAME_CONSTRAINTS) else { return Ok(Vec::new()) };
    let read = || {
        let (lists, mut found) = (der::sequence(extension.value)?, Vec::new());
        let tags: Vec<u8> = lists.iter().map(|(tag, _)| *tag).collect();
        matches!(tags[..], [PERMITTED] | [EXCLUDED] | [PERMITTED, EXCLUDED]).then_some(())?;
        for (list, subtrees) in lists {
            for (tag, subtree) in der::elements(subtrees)? {
                found.push((list, *der::elements(subtree)?.first().filter(|_| tag == SEQUENCE)?));
            }
        }
        (!found.is_empty()).then_some(found)
    };
    read().ok_or(MALFORMED_CONSTRAINT)
}

fn is_known((tag, _): Name<'_>) -> bool {
    matches!(tag, EMAIL | DNS | URI | ADDRESS)
}

fn is_domain(name: &[u8]) -> bool {
    name.split(|byte| *byte == b'.').all(|it| !it.is_empty() && it.iter().all(u8::is_ascii_graphic))
}

/// Returns the host and the port of a URI; empty if it has none.
fn host(uri: &[u8]) -> &[u8] {
    let after_scheme = uri.splitn(2, |byte| *byte == b':').nth(1);
    let Some(rest) = after_scheme.and_then(|it| it.strip_prefix(b"//")) else { return &[] };
    let authority = rest.split(|byte| b"/?#".contains(byte)).next().unwrap_or_default();
    authority.rsplit(|byte| *byte == b'@').next().unwrap_or_default()
}

/// Returns whether a host, with or without a port, is an IP address.
fn is_address(host: &[u8]) -> bool {
    let host = String::from_utf8_lossy(host);
    let parses = |text: &str| text.parse::<IpAddr>().is_ok();
    host.starts_with('[') || parses(&host) || host.split_once(':').is_some_and(|it| parses(it.0))
}

fn is_mask(mask: &[u8]) -> bool {
    let bits = mask.iter().flat_map(|byte| (0..8).rev().map(move |bit| byte >> bit & 1 == 1));
    !bits.skip_while(|is_set| *is_set).any(|is_set| is_set)
}

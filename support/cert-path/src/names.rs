//! Alternative names and name constraints, as Go reads them.

use crate::der::{self, SEQUENCE};
use crate::refusal::Flaw;
use crate::rules::{ALTERNATIVE_NAMES, NAME_CONSTRAINTS, extension};
use std::net::IpAddr;
use x509_parser::prelude::X509Certificate;

// The tags of the kinds of name that Go knows.
const EMAIL: u8 = 0x81;
pub const DNS: u8 = 0x82;
const URI: u8 = 0x86;
pub const ADDRESS: u8 = 0x87;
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
        URI => is_uri(name),
        _ => name.is_ascii(),
    };
    if !alternative_names(certificate)?.into_iter().all(is_valid) {
        return Err(MALFORMED_NAME);
    }
    let is_valid = |(_, (tag, base)): (u8, Name<'_>)| match tag {
        ADDRESS => matches!(base.len(), 8 | 32) && is_mask(&base[base.len() / 2..]),
        URI if is_address(base) => false,
        EMAIL if base.contains(&b'@') => is_mailbox(base),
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
    let excludes_mailboxes =
        |ca| constraints(ca).is_ok_and(|it| it.contains(&(EXCLUDED, (EMAIL, b""))));
    let can_match = |(tag, name): Name<'_>| match tag {
        DNS => name.is_empty() || is_domain(name),
        EMAIL => is_mailbox(name) && !above.iter().copied().any(excludes_mailboxes),
        URI => !host(name).is_empty() && !is_address(host(name)),
        _ => true,
    };
    let is_constraining = |ca| extension(ca, NAME_CONSTRAINTS).is_some();
    match above.iter().copied().any(is_constraining) && !names.into_iter().all(can_match) {
        true => Err(Flaw::ForbiddenName),
        false => Ok(()),
    }
}

/// Encodes name constraints that mean to AWS-LC what the certificate's own mean to Go. Other kinds of
/// name are left out. Returns `None` if no constraint remains.
///
/// Go matches the hosts of URIs as host names. So both become host names, each kind below a top-level
/// domain of its own. The domain of a mailbox includes its subdomains.
pub fn translate_constraints(certificate: &X509Certificate<'_>) -> Result<Option<Vec<u8>>, Flaw> {
    let (constraints, mut lists) = (constraints(certificate)?, Vec::new());
    for list in [PERMITTED, EXCLUDED] {
        let own = constraints.iter().filter(|it| it.0 == list && is_known(it.1));
        let mut bases: Vec<Name<'_>> = own.map(|it| it.1).collect();
        for kind in [DNS, URI].into_iter().filter(|_| list == PERMITTED) {
            if !bases.iter().any(|(tag, _)| *tag == kind) {
                bases.push((kind, b""));
            }
        }
        // An empty constraint matches every mailbox; `check` applies such an exclusion.
        if bases.contains(&(EMAIL, b"")) {
            bases.retain(|(tag, _)| *tag != EMAIL);
        }
        let subtree = |(tag, base): Name<'_>| {
            let mut subtrees = der::encode(SEQUENCE, &as_host((tag, base)));
            if tag == EMAIL && is_domain(base) && !base.contains(&b'@') {
                subtrees.extend(der::encode(SEQUENCE, &der::encode(tag, &[b".", base].concat())));
            }
            subtrees
        };
        let subtrees: Vec<u8> = bases.into_iter().flat_map(subtree).collect();
        if !subtrees.is_empty() {
            lists.extend(der::encode(list, &subtrees));
        }
    }
    Ok((!constraints.is_empty()).then(|| der::encode(SEQUENCE, &lists)))
}

/// Encodes the alternative names for those constraints; `None` if there are none.
pub fn translate_names(certificate: &X509Certificate<'_>) -> Result<Option<Vec<u8>>, Flaw> {
    let encode = |(tag, name): Name<'_>| match tag {
        URI => as_host((tag, host(name).split(|byte| *byte == b':').next().unwrap_or_default())),
        _ => as_host((tag, name)),
    };
    let names: Vec<u8> = alternative_names(certificate)?.into_iter().flat_map(encode).collect();
    Ok((!names.is_empty()).then(|| der::encode(SEQUENCE, &names)))
}

/// Encodes a name or a constraint as a host name, unless it is an IP address or a mailbox.
fn as_host((tag, name): Name<'_>) -> Vec<u8> {
    let top = format!("kind{tag}").into_bytes();
    match tag {
        ADDRESS | EMAIL => der::encode(tag, name),
        _ if name.is_empty() => der::encode(DNS, &top),
        _ => der::encode(DNS, &[name, b".", &top].concat()),
    }
}

/// Returns the alternative names of the kinds that Go knows.
pub fn alternative_names<'a>(certificate: &'a X509Certificate<'a>) -> Result<Vec<Name<'a>>, Flaw> {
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

fn is_mailbox(name: &[u8]) -> bool {
    let parts: Vec<_> = name.split(|byte| *byte == b'@').collect();
    matches!(parts[..], [local, domain] if !local.is_empty() && is_domain(domain))
}

/// Returns whether Go can parse a URI: its scheme, its escapes, its host and its port.
fn is_uri(uri: &[u8]) -> bool {
    let before = |end: &[u8]| uri.split(|byte| end.contains(byte)).next().unwrap_or_default();
    let (scheme, host) = (before(b":/?#"), host(uri));
    let is_scheme = scheme.first().is_some_and(u8::is_ascii_alphabetic)
        && scheme.iter().all(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(byte));
    let is_escape = |it: &[u8]| it.get(..2).is_some_and(|it| it.iter().all(u8::is_ascii_hexdigit));
    let port = host.rsplitn(2, |byte| *byte == b':').next().filter(|it| it.len() < host.len());
    uri.iter().all(|byte| (b' '..0x7f).contains(byte))
        && (is_scheme || uri.get(scheme.len()) != Some(&b':'))
        && before(b"?").split(|byte| *byte == b'%').skip(1).all(is_escape)
        && (host.is_empty() || is_domain(host))
        && port.is_none_or(|port| host.ends_with(b"]") || port.iter().all(u8::is_ascii_digit))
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

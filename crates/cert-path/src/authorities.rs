//! A CA bundle, and the search for a valid path to it.

use crate::aws_lc::{self, Failure};
use crate::certificate::{Certificate, parse};
use crate::refusal::{Flaw, Refusal};
use crate::{Presenter, rules};
use rustls::DistinguishedName;
use rustls::pki_types::{CertificateDer, UnixTime};
use std::collections::BTreeSet;
use x509_parser::prelude::X509Certificate;

/// Maximum number of issuers that are tried for one chain. Go has the same limit.
const ISSUERS_MAX: usize = 100;
/// Maximum number of intermediates in a path, which bounds the work that a stranger can cause.
const INTERMEDIATES_MAX: usize = 10;
/// Maximum bytes of the names in a handshake. Java refuses a message beyond 32 KiB.
const NAMES_BYTES_MAX: usize = 30_000;

/// The certificates of a CA bundle. Each is trusted, whether it is self-signed or not.
#[derive(Debug)]
pub struct Authorities {
    anchors: Vec<Anchor>,
    names: Vec<DistinguishedName>,
}

#[derive(Debug)]
struct Anchor {
    der: CertificateDer<'static>,
    /// In DER.
    subject: Vec<u8>,
    fields: Certificate,
}

impl Authorities {
    /// Trusts all certificates that can be parsed.
    pub fn new(certificates: impl IntoIterator<Item = CertificateDer<'static>>) -> Authorities {
        let (mut anchors, mut names) = (Vec::new(), BTreeSet::new());
        for der in certificates {
            let (Ok(parsed), Ok(fields)) = (parse(&der), Certificate::parse(&der)) else {
                continue;
            };
            let subject = parsed.subject().as_raw().to_vec();
            names.insert(subject.clone());
            // A client looks for the issuer of its certificate, even if that certificate is trusted.
            names.extend((!parsed.is_ca()).then(|| parsed.issuer().as_raw().to_vec()));
            anchors.push(Anchor { der, subject, fields });
        }
        if names.iter().map(|name| name.len() + 2).sum::<usize>() > NAMES_BYTES_MAX {
            names.clear();
        }
        Authorities { anchors, names: names.into_iter().map(DistinguishedName::from).collect() }
    }

    /// Returns the fields of the trusted certificates.
    pub fn fields(&self) -> impl ExactSizeIterator<Item = &Certificate> {
        self.anchors.iter().map(|anchor| &anchor.fields)
    }

    fn certificates(&self) -> impl Iterator<Item = &CertificateDer<'static>> {
        self.anchors.iter().map(|anchor| &anchor.der)
    }

    /// Returns the names by which a client chooses its certificate; none if they are too many.
    pub fn names(&self) -> &[DistinguishedName] {
        &self.names
    }

    /// Returns whether this bundle has a CA of `other` or its issuer, and so trusts what it signs.
    pub fn covers_any_of(&self, other: &Authorities) -> bool {
        let own: Vec<_> = self.certificates().filter_map(|der| parse(der).ok()).collect();
        other.certificates().any(|der| {
            parse(der).is_ok_and(|ca| own.iter().any(|it| is_same_entity(it, &ca)))
                || self.verify((der, &[]), Presenter::Client, None).is_ok()
        })
    }

    /// Checks that a valid path leads from a leaf, through any of the intermediates, to this bundle.
    /// Without a time, the dates are not checked.
    ///
    /// # Errors
    /// The flaw of the first path that has valid signatures, if there is one.
    pub fn verify(
        &self,
        (leaf, intermediates): (&CertificateDer<'_>, &[CertificateDer<'_>]),
        presenter: Presenter,
        now: Option<UnixTime>,
    ) -> Result<(), Refusal> {
        let presented = std::iter::once(leaf).chain(intermediates).map(|der| {
            let parsed = parse(der)?;
            rules::check_syntax(&parsed).map_err(|flaw| blame(&parsed, false, flaw))?;
            Ok(parsed)
        });
        let presented = presented.collect::<Result<Vec<_>, Refusal>>()?;
        let now = now.map(|now| now.as_secs().cast_signed());
        if self.certificates().any(|der| der[..] == leaf[..]) {
            return validate(&[&presented[0]], presenter, now);
        }
        let issuers: BTreeSet<_> = presented.iter().map(|it| it.issuer().as_raw()).collect();
        let anchors = self.anchors.iter().filter(|it| issuers.contains(&it.subject[..]));
        let anchors: Vec<_> = anchors.filter_map(|it| parse(&it.der).ok()).collect();
        let mut refusal = Refusal::Untrusted;
        for path in paths(&presented, &anchors) {
            match validate(&path, presenter, now) {
                Ok(()) => return Ok(()),
                Err(why) if refusal == Refusal::Untrusted => refusal = why,
                Err(_) => {}
            }
        }
        Err(refusal)
    }
}

/// Lists the paths from the first presented certificate to an anchor, by names alone and the
/// shortest first. AWS-LC would try only one, although two CAs have the same name during a rotation.
fn paths<'a>(
    presented: &'a [X509Certificate<'a>],
    anchors: &'a [X509Certificate<'a>],
) -> Vec<Vec<&'a X509Certificate<'a>>> {
    let (mut complete, mut partial, mut next) = (Vec::new(), vec![vec![&presented[0]]], 0);
    while let Some(path) = partial.get(next).cloned() {
        next += 1;
        let is_issuer = |it: &&X509Certificate<'_>| {
            it.subject().as_raw() == path[path.len() - 1].issuer().as_raw()
                && !path.iter().any(|below| is_same_entity(below, it))
        };
        let extended = |issuer| [&path[..], &[issuer]].concat();
        let left = ISSUERS_MAX.saturating_sub(complete.len() + partial.len());
        complete.extend(anchors.iter().filter(is_issuer).take(left).map(extended));
        if path.len() <= INTERMEDIATES_MAX {
            let left = ISSUERS_MAX.saturating_sub(complete.len() + partial.len());
            partial.extend(presented[1..].iter().filter(is_issuer).take(left).map(extended));
        }
    }
    complete
}

fn is_same_entity(one: &X509Certificate<'_>, other: &X509Certificate<'_>) -> bool {
    let names = |it: &X509Certificate<'_>| {
        rules::extension(it, rules::ALTERNATIVE_NAMES).map(|names| names.value.to_vec())
    };
    one.subject().as_raw() == other.subject().as_raw()
        && one.public_key().raw == other.public_key().raw
        && names(one) == names(other)
}

/// Validates a path from a leaf to its anchor.
fn validate(
    path: &[&X509Certificate<'_>],
    presenter: Presenter,
    now: Option<i64>,
) -> Result<(), Refusal> {
    let anchor = path.len() - 1;
    let blame = |depth: usize, flaw| blame(path[depth.min(anchor)], depth >= anchor, flaw);
    let check = |depth| rules::check(path, depth, presenter, now).map_err(|it| blame(depth, it));
    (0..anchor).try_for_each(check)?;
    let validated = match aws_lc::validate(path) {
        // Before the flaws of the anchor, which may be another CA of the same name.
        Err(Failure::Signature) => return Err(Refusal::Untrusted),
        Err(Failure::Flawed(depth, flaw)) => Err(blame(depth, flaw)),
        Ok(()) => Ok(()),
    };
    rules::check_syntax(path[anchor]).map_err(|flaw| blame(anchor, flaw))?;
    check(anchor).and(validated)
}

fn blame(certificate: &X509Certificate<'_>, is_in_bundle: bool, flaw: Flaw) -> Refusal {
    Refusal::Flawed { subject: certificate.subject().to_string(), is_in_bundle, flaw }
}

//! The fields of an X.509 certificate that are used beyond the validation of its chain.

use crate::names::{self, ADDRESS, DNS};
use crate::refusal::{Flaw, Refusal};
use std::net::IpAddr;
use x509_parser::asn1_rs::{Any, Tag};
use x509_parser::prelude::{ASN1Time, FromDer as _, X509Certificate};

/// The fields of a certificate.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Certificate {
    /// The last common name of the subject, as Go reads it; empty if there is none.
    pub common_name: String,
    /// The subject, as text.
    pub subject: String,
    /// The issuer, as text.
    pub issuer: String,
    /// The serial number, big endian and without leading zeros.
    pub serial: Vec<u8>,
    /// The first and the last second of its validity, in Unix time.
    pub valid: (i64, i64),
    /// The host names among its alternative names, in lower case.
    pub dns_names: Vec<String>,
    /// The IP addresses among its alternative names.
    pub addresses: Vec<IpAddr>,
}

impl Certificate {
    /// Reads a certificate in DER. Verifies nothing.
    ///
    /// # Errors
    /// When the bytes are no certificate.
    pub fn parse(der: &[u8]) -> Result<Certificate, Refusal> {
        let parsed = parse(der)?;
        let common_name = parsed.subject().iter_common_name().last();
        let mut certificate = Certificate {
            common_name: common_name.and_then(|name| text(name.attr_value())).unwrap_or_default(),
            subject: parsed.subject().to_string(),
            issuer: parsed.issuer().to_string(),
            serial: parsed.serial.to_bytes_be(),
            valid: dates(&parsed),
            ..Certificate::default()
        };
        let alternatives = names::alternative_names(&parsed);
        for (tag, name) in alternatives.map_err(|flaw| Refusal::Unreadable(format!("it {flaw}")))? {
            match tag {
                DNS => certificate.dns_names.push(String::from_utf8_lossy(name).to_lowercase()),
                ADDRESS => certificate.addresses.extend(address(name)),
                _ => {}
            }
        }
        Ok(certificate)
    }

    /// Returns whether an alternative name covers this host name or IP address.
    pub fn covers(&self, host: &str) -> bool {
        if let Ok(address) = host.parse::<IpAddr>() {
            return self.addresses.contains(&address.to_canonical());
        }
        let host = host.trim_end_matches('.').to_lowercase();
        let parent = host.split_once('.').map(|(_, parent)| parent);
        let covers_parent = |name: &str| parent.is_some() && name.strip_prefix("*.") == parent;
        self.dns_names.iter().any(|name| *name == host || covers_parent(name))
    }

    /// Lists the alternative names, for a message.
    pub fn hosts(&self) -> Vec<String> {
        self.dns_names.iter().cloned().chain(self.addresses.iter().map(IpAddr::to_string)).collect()
    }

    /// Checks that the certificate is valid at a Unix time.
    ///
    /// # Errors
    /// When it has expired, or is not valid yet.
    pub fn check_validity(&self, now: i64) -> Result<(), Refusal> {
        let subject = self.subject.clone();
        let refusal = |flaw| Refusal::Flawed { subject, is_in_bundle: false, flaw };
        check_dates(self.valid, now).map_err(refusal)
    }
}

pub(crate) fn parse(der: &[u8]) -> Result<X509Certificate<'_>, Refusal> {
    match X509Certificate::from_der(der) {
        Ok(([], parsed)) => Ok(parsed),
        Ok(_) => Err(Refusal::Unreadable("other bytes follow it".to_owned())),
        Err(error) => Err(Refusal::Unreadable(error.to_string())),
    }
}

pub(crate) fn dates(certificate: &X509Certificate<'_>) -> (i64, i64) {
    (certificate.validity().not_before.timestamp(), certificate.validity().not_after.timestamp())
}

pub(crate) fn check_dates((from, until): (i64, i64), now: i64) -> Result<(), Flaw> {
    match now {
        _ if now > until => Err(Flaw::Expired(until)),
        _ if now < from => Err(Flaw::NotYetValid(from)),
        _ => Ok(()),
    }
}

/// Decodes the value of an attribute, if Go can. Older tools write Latin-1 and UTF-16.
pub(crate) fn text(value: &Any<'_>) -> Option<String> {
    let of = |is_allowed: fn(&u8) -> bool| {
        String::from_utf8(value.data.to_vec()).ok().filter(|_| value.data.iter().all(is_allowed))
    };
    match value.tag() {
        Tag::T61String => Some(value.data.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let units = value.data.as_chunks().0.iter().copied().map(u16::from_be_bytes);
            char::decode_utf16(units).collect::<Result<_, _>>().ok()
        }
        Tag::Utf8String => of(|_| true),
        Tag::Ia5String => of(u8::is_ascii),
        Tag::PrintableString => {
            of(|it| it.is_ascii_alphanumeric() || b" '()+,-./:=?*&".contains(it))
        }
        Tag::NumericString => of(|it| it.is_ascii_digit() || *it == b' '),
        _ => None,
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_canonical())
}

/// Formats a Unix time, to the minute.
pub fn date(unix_time: i64) -> String {
    match ASN1Time::from_timestamp(unix_time).map(|time| time.to_datetime()) {
        Ok(at) => format!("{} {:02}:{:02} UTC", at.date(), at.hour(), at.minute()),
        Err(_) => format!("Unix time {unix_time}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alternative_names_cover_hosts_and_one_label_below_a_wildcard() {
        let names = ["DB.example", "*.pods.example", "10.0.0.1"].map(String::from);
        let made = rcgen::generate_simple_self_signed(names).unwrap();
        let certificate = Certificate::parse(made.cert.der()).unwrap();
        for host in ["db.example.", "a.pods.example", "10.0.0.1", "::ffff:10.0.0.1"] {
            assert!(certificate.covers(host), "{host}");
        }
        for host in ["example", "pods.example", "a.b.pods.example", "10.0.0.2", ""] {
            assert!(!certificate.covers(host), "{host}");
        }
    }
}

//! The fields of an X.509 certificate that a member uses beyond the verification of its chain.

use std::net::IpAddr;
use x509_parser::prelude::{FromDer as _, GeneralName, X509Certificate, X509Version};

/// The explanation for a certificate that the TLS library does not read.
pub(super) const VERSION_1: &str = "the certificate is X.509 version 1, which is not supported; \
    issue it again with an extension (`openssl x509 -extfile`), or with `raft-kv cert`";

/// The fields of a certificate.
#[derive(Clone, Debug, Default)]
pub struct Certificate {
    /// The last common name of the subject, as Go reads it; empty if there is none.
    pub common_name: String,
    pub(super) subject: String,
    pub(super) issuer: String,
    /// The serial number, big endian and without leading zeros.
    pub(super) serial: Vec<u8>,
    /// The first and the last second of its validity, in Unix time.
    pub(super) valid: (i64, i64),
    pub(super) is_version_3: bool,
    pub(super) dns_names: Vec<String>,
    pub(super) addresses: Vec<IpAddr>,
}

impl Certificate {
    /// Reads a certificate in DER. Verifies nothing.
    ///
    /// # Errors
    /// When the bytes are no certificate.
    pub fn parse(der: &[u8]) -> Result<Certificate, String> {
        let (_, parsed) = X509Certificate::from_der(der)
            .map_err(|error| format!("a certificate is malformed: {error}"))?;
        let common_name = parsed.subject().iter_common_name().last();
        let validity = parsed.validity();
        let mut certificate = Certificate {
            common_name: common_name.and_then(|name| name.as_str().ok()).unwrap_or("").to_owned(),
            subject: parsed.subject().to_string(),
            issuer: parsed.issuer().to_string(),
            serial: parsed.serial.to_bytes_be(),
            valid: (validity.not_before.timestamp(), validity.not_after.timestamp()),
            is_version_3: parsed.version() == X509Version::V3,
            ..Certificate::default()
        };
        let alternatives = parsed.subject_alternative_name().ok().flatten();
        for name in alternatives.iter().flat_map(|extension| &extension.value.general_names) {
            match name {
                GeneralName::DNSName(name) => certificate.dns_names.push(name.to_lowercase()),
                GeneralName::IPAddress(bytes) => certificate.addresses.extend(address(bytes)),
                _ => {}
            }
        }
        Ok(certificate)
    }

    /// Returns whether an alternative name covers this host name or IP address.
    pub(super) fn covers(&self, host: &str) -> bool {
        if let Ok(address) = host.parse::<IpAddr>() {
            return self.addresses.contains(&address.to_canonical());
        }
        let host = host.trim_end_matches('.').to_lowercase();
        let parent = host.split_once('.').map(|(_, parent)| parent);
        let covers_parent = |name: &str| parent.is_some() && name.strip_prefix("*.") == parent;
        self.dns_names.iter().any(|name| *name == host || covers_parent(name))
    }

    /// Lists the alternative names, for a message.
    pub(super) fn hosts(&self) -> Vec<String> {
        self.dns_names.iter().cloned().chain(self.addresses.iter().map(IpAddr::to_string)).collect()
    }

    /// Checks that the certificate is valid at a Unix time.
    pub(super) fn check_validity(&self, now: i64) -> Result<(), String> {
        let Certificate { subject, valid: (from, until), .. } = self;
        if now > *until {
            Err(format!("the certificate {subject:?} expired at {}; renew it", date(*until)))
        } else if now < *from {
            let from = date(*from);
            Err(format!("the certificate {subject:?} is not valid before {from}; check the clocks"))
        } else {
            Ok(())
        }
    }
}

fn address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
    Some(v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_canonical())
}

/// Formats a Unix time, to the minute.
pub(super) fn date(unix_time: i64) -> String {
    match time::OffsetDateTime::from_unix_timestamp(unix_time) {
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

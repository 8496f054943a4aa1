//! Checks the certificate with which the command connects. No member announces its expiry.

use std::fs;
use std::path::PathBuf;
use std::time::UNIX_EPOCH;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use cert_path::Certificate;

use super::survey::NOTICE_SECONDS_MAX;
use crate::arguments::SecurityFlags;
use crate::environment::{self, Environment};

/// Returns the certificates in `--cert` that are due for renewal, by the members' rule.
pub(super) fn expiring(flags: &SecurityFlags) -> Vec<Certificate> {
    let variable = Environment::read().get(environment::CERT).map(PathBuf::from);
    // A pipe cannot be read a second time.
    let path = flags.cert.clone().or(variable).filter(|it| it.is_file());
    let bytes = path.and_then(|it| fs::read(it).ok()).unwrap_or_default();
    let text = String::from_utf8_lossy(&bytes);
    text.split("-----BEGIN CERTIFICATE-----").skip(1).filter_map(parse).filter(is_due).collect()
}

fn parse(block: &str) -> Option<Certificate> {
    let encoded: String = block.split_once("-----END")?.0.split_whitespace().collect();
    Certificate::parse(&STANDARD.decode(encoded).ok()?).ok()
}

fn is_due(certificate: &Certificate) -> bool {
    let (from, until) = certificate.valid;
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs().cast_signed();
    until - now <= ((until - from) / 5).min(NOTICE_SECONDS_MAX)
}

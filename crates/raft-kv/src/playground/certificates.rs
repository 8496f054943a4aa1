//! The certificates of a secure playground.

use std::path::Path;

use super::error::{Error, Result};
use crate::cert::{DAYS, Directory, Subject};

/// Returns the certificate directory if the playground uses TLS: because `is_wanted`, or because it
/// did in an earlier run. `has_data` tells whether a member has run before.
pub fn open(data_dir: &Path, is_wanted: bool, has_data: bool) -> Result<Option<Directory>> {
    let directory = Directory::new(&data_dir.join("certs")).map_err(Error)?;
    if !directory.has_ca() {
        if !is_wanted {
            return Ok(None);
        }
        if has_data {
            return Err(Error(format!(
                "{} holds a playground without TLS; omit --secure, or choose another --data-dir",
                data_dir.display()
            )));
        }
    }
    issue_if_missing(&directory, Subject::root())?;
    Ok(Some(directory))
}

/// Converts the flags of a member to mutual TLS. Creates its certificate if it has none.
pub fn secure_flags(directory: &Directory, name: &str, flags: &[String]) -> Result<Vec<String>> {
    let member = Subject::member(name).map_err(Error)?;
    let tls = directory.server_flags(&member);
    issue_if_missing(directory, member)?;
    Ok(flags.iter().map(|flag| flag.replace("=http://", "=https://")).chain(tls).collect())
}

fn issue_if_missing(directory: &Directory, subject: Subject) -> Result {
    if !directory.has(&subject) {
        directory.issue(&[subject], DAYS).map_err(Error)?;
    }
    Ok(())
}

//! Finds the certificates of a `setup` cluster that end before their CA, as those of release 0.4.0
//! do. They are only notes until they are due, so that `status` does not fail during an upgrade.

use std::collections::BTreeSet;

use findings::{Findings, Survey, is_ca_flag};

use crate::moment::local_time;

/// Adds a note for each member and each connected client that has such a certificate.
pub(super) fn note(survey: &Survey, findings: &mut Findings) {
    let mut notes = BTreeSet::new();
    let mut add = |owner: String, second: i64, step: &str| {
        notes.insert(format!(
            "The certificate of {owner} ends at {}, before its CA. Run `raft-kv setup renew`, and {step}",
            local_time(second.try_into().unwrap_or(0))
        ));
    };
    for member in &survey.members {
        let all = || member.part.overview.iter().flat_map(|it| &it.certificates);
        let first_end = |is_ca| {
            all().filter(|it| is_ca_flag(&it.flag) == is_ca).map(|it| it.expiry_second).min()
        };
        // While a CA is replaced, the certificates may still end with the old one.
        let Some(ca_end) = first_end(true) else { continue };
        if let Some(end) = first_end(false).filter(|it| *it < ca_end) {
            add(format!("the member {}", member.peer.name), end, "install its bundle");
        }
        for client in member.part.earliest_clients.iter().filter(|it| it.expiry_second < ca_end) {
            let owner = format!("the connected client {:?}", client.subject);
            add(owner, client.expiry_second, "restart that client with its new folder");
        }
    }
    findings.notes.extend(notes);
}

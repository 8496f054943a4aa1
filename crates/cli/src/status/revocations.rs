//! Compares the members' revocation lists with the one in the administrator's folder. A revocation has
//! no effect until the bundles are installed, and until then all members agree.

use findings::{Findings, Kind, Survey};

use crate::environment::{Environment, REVOKED_FILE};

/// Adds a problem for each member that has another list.
pub(super) fn check(survey: &Survey, findings: &mut Findings) {
    let wanted = Environment::read().get(REVOKED_FILE).map(std::fs::read_to_string);
    let Some(Ok(wanted)) = wanted else { return };
    let wanted = wanted.trim_start_matches('\u{feff}').trim();
    for member in &survey.members {
        let mut lists = member.part.settings.iter().filter(|it| it.flag.ends_with("-crl-file"));
        // An operator may keep a list of their own, as long as `setup revoke` is not used.
        if wanted != "none" && lists.any(|it| it.value != wanted) {
            let cause = "its revocation list is not the one of `raft-kv setup revoke`";
            let remedy = "Install the latest bundle with `raft-kv setup install --force`, and restart \
                          the member if that says so";
            findings.add(Kind::SettingDiffers, Some(member), cause, remedy);
        }
    }
}

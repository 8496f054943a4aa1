//! The command `status`: the state of the whole cluster, and its problems with their remedies.

mod endpoints;
mod output;
mod own_certificate;
mod revocations;
mod short_certificates;
mod survey;
#[cfg(test)]
mod tests;

use std::process::ExitCode;

use findings::Findings;

use crate::arguments::Global;
use crate::backup_status::is_json;
use crate::failure::Failure;
use crate::observers::Shared;

/// Prints the state of the cluster. Fails unless every member was checked, and nothing needs an
/// operator.
pub fn status(global: &Global) -> ExitCode {
    let shown = crate::in_session_sharing(Some(Shared::Members), global, async |session| {
        let is_json = is_json(session.format)?;
        let (survey, dead) = tokio::join!(survey::take(session), endpoints::dead(session));
        let survey = survey?;
        let mut findings = Findings::of(&survey);
        endpoints::check(&dead, &survey, &mut findings);
        if revocations::check(&survey, &mut findings) {
            short_certificates::note(&survey, &mut findings);
        }
        own_certificate::check(&global.security, &survey, &mut findings);
        session.print(if is_json {
            output::as_json(&survey, &findings)
        } else {
            output::as_text(&survey, &findings)
        })?;
        if findings.problems.is_empty() { Ok(()) } else { Err(Failure::error("")) }
    });
    shown.map_or_else(Failure::report, |()| ExitCode::SUCCESS)
}

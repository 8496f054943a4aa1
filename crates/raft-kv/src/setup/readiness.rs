//! Waits until an installed member serves clients, and shows its progress.

use std::thread;
use std::time::{Duration, Instant};

use proto::members::StatusResponse;

use super::bundle::Bundle;
use super::machine::Machine;
use super::probe::{self, ProbeError};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
const LINE_INTERVAL: Duration = Duration::from_secs(5);
/// The longest time in [`Stage::Blocked`].
const BLOCKED_TIMEOUT: Duration = Duration::from_secs(60);

/// The reason why a started member does not serve yet.
#[derive(Debug, PartialEq)]
enum Stage {
    /// The described work, which has no time limit because it grows with the store.
    Working(String),
    /// The named founders do not run. They may be installed only after this command has exited.
    Founding(String),
    /// The described fault, which may need an operator.
    Blocked(String),
}

/// Returns a report once the member serves, or waits only for the other founders.
pub fn wait(machine: &Machine, bundle: &Bundle, may_found: bool) -> Result<String, String> {
    let name = &bundle.member.name;
    let (mut worked_at, mut shown_at) = (Instant::now(), Instant::now());
    loop {
        if machine.has_failed()? {
            return Err(format!(
                "{name} is installed, but has exited; see `journalctl -u raft-kv`"
            ));
        }
        let is_ready = machine.is_serving();
        let status = probe::status(bundle, &bundle.member);
        if is_ready && let Some(report) = report_of_ready(&status) {
            return Ok(report);
        }
        let line = match stage(status, name, may_found) {
            Stage::Founding(missing) => {
                return Ok(format!(
                    "The member does not serve yet: it waits for {missing}. Install their bundles, \
                     or check their peer ports.\nIf this cluster has run before, they may hold its \
                     data: see docs/recovery.md.\n"
                ));
            }
            Stage::Blocked(why) if worked_at.elapsed() >= BLOCKED_TIMEOUT => {
                return Err(format!(
                    "{name} is installed and started, but does not serve: {why}; start the other \
                     members, and see `journalctl -u raft-kv`"
                ));
            }
            Stage::Blocked(why) => why,
            Stage::Working(work) => {
                worked_at = Instant::now();
                work
            }
        };
        if shown_at.elapsed() >= LINE_INTERVAL {
            shown_at = Instant::now();
            cli::print_error(format_args!("Waiting for {name}: {line}"));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Returns the report for a member that systemd calls ready, unless it has lost its leader since.
fn report_of_ready(status: &Result<StatusResponse, ProbeError>) -> Option<String> {
    match status {
        Ok(status) => (status.leader != 0).then(|| "The member is running.\n".to_owned()),
        // No failure, because the member may not have loaded its new certificates yet.
        Err(error) => Some(format!(
            "The member has started, but its state is unknown ({error}); run `raft-kv status`.\n"
        )),
    }
}

/// Interprets the status that the member `name` reports.
fn stage(status: Result<StatusResponse, ProbeError>, name: &str, may_found: bool) -> Stage {
    let status = match status {
        Ok(status) => status,
        Err(ProbeError::Silent) => {
            return Stage::Working("joining, or loading its data".to_owned());
        }
        Err(error) => return Stage::Blocked(error.to_string()),
    };
    if status.leader != 0 {
        let own = status.members.iter().find(|it| it.name == name);
        return Stage::Working(own.map_or_else(|| "catching up".to_owned(), cli::lag_in_words));
    }
    let missing = status.members.iter().filter(|it| it.lag.is_none());
    let missing = Vec::from_iter(missing.map(|it| it.name.as_str()));
    if may_found && !missing.is_empty() && !probe::has_had_leader(&status) {
        return Stage::Founding(missing.join(", "));
    }
    Stage::Blocked("it has no leader".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::members::{Lag, MemberStatus};

    /// Returns the status of m1, which is behind and does not reach m2.
    fn status(leader: u64, is_unseen: bool) -> StatusResponse {
        let member = |name: &str, lag| MemberStatus {
            name: name.to_owned(),
            is_unseen,
            lag,
            ..MemberStatus::default()
        };
        let lag = Lag { entries: 70, ..Lag::default() };
        StatusResponse { members: vec![member("m1", Some(lag)), member("m2", None)], leader }
    }

    #[test]
    fn ready_member_without_a_leader_is_not_reported_as_running() {
        assert_eq!(report_of_ready(&Ok(status(0, false))), None);
        assert!(report_of_ready(&Ok(status(3, false))).unwrap().contains("is running"));
        assert!(report_of_ready(&Err(ProbeError::Silent)).unwrap().contains("unknown"));
    }

    #[test]
    fn only_missing_founders_end_the_wait_before_the_member_serves() {
        assert_eq!(stage(Ok(status(0, true)), "m1", true), Stage::Founding("m2".to_owned()));
        assert!(matches!(stage(Ok(status(0, true)), "m1", false), Stage::Blocked(_)));
        assert!(matches!(stage(Ok(status(0, false)), "m1", true), Stage::Blocked(_)));
        assert!(matches!(stage(Err(ProbeError::Silent), "m1", true), Stage::Working(_)));
        let behind = stage(Ok(status(3, true)), "m1", true);
        assert!(matches!(behind, Stage::Working(line) if line.contains("70 entries")));
    }
}

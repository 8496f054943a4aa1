//! Compares the commands that an operator acts on, `member can-stop` and `member wait`, with the
//! injected truth. Both commit an entry, so they get no time to detect a fault.

use std::time::Duration;

use tokio::task::JoinSet;

use super::drill::Drill;
use super::site::name;

/// Documented time within which `member can-stop` responds.
const CAN_STOP_TIME: Duration = Duration::from_secs(3);
/// Time for which `member wait` is watched at a member that is not healthy.
const WAIT_TIME: Duration = Duration::from_secs(4);

/// Checks that no gate is open that must be closed. This holds directly after a fault.
pub async fn check_closed(drill: &Drill) {
    let (mut checks, truth) = (JoinSet::new(), &drill.truth);
    let mut start = |words: String, asked: &[usize], limit: Duration, must_exit: bool| {
        let shell = drill.site.shell(asked);
        let asked: Vec<String> = asked.iter().copied().map(name).collect();
        let command = format!("`raft-kv {words}` at {}", asked.join(" "));
        checks.spawn_local(async move { (command, must_exit, shell.run(&words, limit).await) });
    };
    // The command may first spend its dial timeout on a silent endpoint.
    let limit = CAN_STOP_TIME + Duration::from_secs(2) + drill.settings.slack;
    for &n in &truth.voters {
        if !truth.can_stop(n) {
            start(format!("member can-stop {}", name(n)), &truth.voters, limit, true);
        }
        if truth.is_healthy(n, None) == Some(false) {
            // The default endpoint is the member itself, which knows least about its lag.
            start(format!("member wait {}", name(n)), &[n], WAIT_TIME, false);
            start(format!("member wait {}", name(n)), &truth.voters, WAIT_TIME, false);
        }
    }
    let count = checks.len();
    for (command, must_exit, finished) in checks.join_all().await {
        let text = finished.text();
        assert!(!finished.has_succeeded(), "{command} succeeds; {truth}: {text}");
        let is_refusal = finished.code == Some(1) && !text.is_empty();
        assert!(
            is_refusal || !must_exit,
            "{command} names no cause in time; {truth}: {finished:?}"
        );
    }
    drill.journal.note(format!("{count} gates are closed, as they must be"));
}

/// Checks that each gate opens that must be open. The signals must have settled.
pub async fn check_open(drill: &Drill) {
    let (truth, shell, limit) = (&drill.truth, drill.shell(), drill.settings.detection_limit());
    for &n in &truth.voters {
        if truth.must_allow_stop(n, drill.leader().await) {
            shell.succeeds_within(&format!("member can-stop {}", name(n)), limit).await;
        }
        if truth.is_healthy(n, None) == Some(true) {
            wait(drill, n).await;
        }
    }
}

/// Runs `member wait` for a member that must become healthy. The command must not need a retry.
pub async fn wait(drill: &Drill, machine: usize) {
    drill.shell().succeeds(&format!("member wait {}", name(machine))).await;
}

//! Compares the passive signals with the injected truth, in both directions.

use std::cmp::Ordering;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::commands::Finished;
use super::drill::Drill;
use super::observation::{MemberSignals, Observation, RESPONSE_LIMIT};
use super::site::name;
use super::truth::{Fault, Truth};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Waits until all signals match the truth, and still do so after `hold`.
///
/// An observation counts from its beginning, so a slow response is not held against a signal. A
/// fault must show from the detection limit on. A false alarm must end by the recovery limit. One
/// that begins later counts only if it persists, because a busy machine causes real stalls.
pub async fn check(drill: &mut Drill, hold: Duration) {
    let (mut since, mut leader) = (drill.changed, None);
    // The times of the first and of the latest observation without a difference.
    let mut matched: Option<(Instant, Instant)> = None;
    loop {
        drill.check_processes();
        let now = Instant::now();
        // A probe that begins before its member has noticed the fault may wait for a read to time
        // out. That must not delay the observation at the detection limit.
        let remaining = (since + drill.settings.detection_limit()).checked_duration_since(now);
        let limit = remaining.filter(|_| matched.is_none()).unwrap_or(RESPONSE_LIMIT);
        let observation = Observation::take(drill, limit.min(RESPONSE_LIMIT)).await;
        let previous = std::mem::replace(&mut leader, observation.leader(&drill.truth.able()));
        if drill.truth.broken_link().is_some() && leader.is_some() && leader != previous {
            // The leader decides which end of the link is cut off. Flapping must still fail.
            since = Instant::now().min(drill.changed + drill.recovery_limit());
        }
        let Differences { missed, false_alarms } = compare(&observation, &drill.truth, leader);
        let (age, truth) = (now.saturating_duration_since(since), &drill.truth);
        let is_late = age > drill.settings.detection_limit();
        assert!(
            missed.is_empty() || !is_late,
            "signals miss a fault after {age:.1?}; {truth}: {missed:#?}"
        );
        let persists =
            matched.is_none_or(|(_, last)| now - last > drill.settings.detection_limit());
        let is_late = persists && (matched.is_some() || age > drill.recovery_limit());
        assert!(
            false_alarms.is_empty() || !is_late,
            "false alarms after {age:.1?}; {truth}: {false_alarms:#?}"
        );
        if missed.is_empty() && false_alarms.is_empty() {
            if matched.is_none() {
                let age = now - drill.changed;
                drill.journal.note(format!("signals match after {age:.1?}; {truth}"));
            }
            let first = matched.map_or(now, |(first, _)| first);
            if now - first >= hold {
                return;
            }
            matched = Some((first, now));
        } else if matched.is_some() {
            drill.journal.note(format!("signals differ again: {missed:?} {false_alarms:?}"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Waits until a voter with the highest `--leader-priority` leads. The cluster must be healthy, and
/// must have moved its leadership at most three times, because each move doubles the delay.
pub async fn check_leader_priority(drill: &Drill) {
    let Some(priorities) = drill.settings.priorities else { return };
    let highest = drill.truth.voters.iter().map(|n| priorities[*n]).max();
    let (start, limit) = (Instant::now(), 8 * drill.settings.stall_time() + drill.recovery_limit());
    while drill.leader().await.map(|leader| priorities[leader]) != highest {
        assert!(start.elapsed() < limit, "no voter of priority {highest:?} leads after {limit:?}");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    drill.journal.note(format!("the highest priority leads after {:.1?}", start.elapsed()));
}

#[derive(Default)]
struct Differences {
    /// Signals that are better than the truth.
    missed: Vec<String>,
    /// Signals that are worse than the truth.
    false_alarms: Vec<String>,
}

fn compare(observation: &Observation, truth: &Truth, leader: Option<usize>) -> Differences {
    let mut found = Differences::default();
    for member in &observation.members {
        let machine = member.machine;
        found.expect(
            &format!("{} /livez", name(machine)),
            true,
            member.livez.status == 200,
            &member.livez,
        );
        if let Some(is_healthy) = truth.is_healthy(machine, leader) {
            found.compare_member(member, is_healthy, truth.has_space_alarm());
        }
        if truth.has(machine, |fault| fault == Fault::FrozenDisk) {
            found.expect_stalled_disk(member);
        }
    }
    if let Some(status) = &observation.status {
        let tolerated = observation.members.iter().filter_map(|it| it.metrics.tolerated_failures());
        found.compare_tolerance("raftkv_tolerated_failures", tolerated.max(), truth);
        found.compare_status(status, truth, leader);
    }
    found
}

impl Differences {
    fn compare_member(
        &mut self,
        member: &MemberSignals,
        is_healthy: bool,
        has_alarm: Option<bool>,
    ) {
        let signal = |signal| format!("{} {signal}", name(member.machine));
        let MemberSignals {
            readyz, health, health_without_space, endpoint_health, warning, ..
        } = member;
        let mut pages = vec![("/readyz", is_healthy, readyz)];
        pages.push(("/health?exclude=NOSPACE", is_healthy, health_without_space));
        if let Some(is_green) = if is_healthy { has_alarm.map(|it| !it) } else { Some(false) } {
            pages.push(("/health", is_green, health));
            let seems_green = endpoint_health.code.map_or(!is_green, |code| code == 0);
            self.expect(&signal("endpoint health"), is_green, seems_green, endpoint_health.text());
        }
        for (path, is_green, page) in pages {
            // A page without a response is wrong in both cases.
            let seems_green = if is_green { page.status == 200 } else { page.status != 503 };
            self.expect(&signal(path), is_green, seems_green, page);
        }
        let ailments = member.metrics.ailments();
        let seems_green = ailments.as_ref().map_or(!is_healthy, Vec::is_empty);
        self.expect(&signal("raftkv_member_ailment"), is_healthy, seems_green, ailments);
        self.expect(&signal("log"), is_healthy, warning.is_none(), warning);
    }

    /// Requires the cause of a frozen disk. For other faults, several ailments are true.
    fn expect_stalled_disk(&mut self, member: &MemberSignals) {
        let ailments = member.metrics.ailments().unwrap_or_default();
        let warning = member.warning.as_deref().unwrap_or_default();
        let texts = [&member.readyz.body, &member.health_without_space.body, warning];
        if ailments != ["disk_stalled"] || !texts.iter().all(|text| text.contains("disk")) {
            let name = name(member.machine);
            self.missed
                .push(format!("{name} does not name its frozen disk: {ailments:?} {texts:?}"));
        }
    }

    fn compare_status(&mut self, status: &Finished, truth: &Truth, leader: Option<usize>) {
        let Value::Array(mut rows) = status.json() else {
            return self.false_alarms.push(format!("member status failed: {}", status.text()));
        };
        rows.retain(|row| row["state"] != "gone");
        let is_voter = |row: &Value| row["state"] == "voter";
        let is_complete = rows.len() == truth.voters.len() && rows.iter().all(is_voter);
        self.expect("the list of voters", true, is_complete, &status.stdout);
        for n in &truth.voters {
            let row = rows.iter().find(|row| row["name"] == name(*n)).unwrap_or(&Value::Null);
            if let Some(is_healthy) = truth.is_healthy(*n, leader) {
                let seems_green = row["ailment"].is_null() || row["cause"].is_null();
                let signal = format!("{} in member status", name(*n));
                self.expect(&signal, is_healthy, seems_green, row.to_string());
            }
        }
        let tolerated = rows.iter().filter_map(|row| row["toleratedFailures"].as_i64());
        self.compare_tolerance("toleratedFailures", tolerated.max(), truth);
    }

    fn compare_tolerance(&mut self, signal: &str, shown: Option<i64>, truth: &Truth) {
        let expected = truth.tolerated_failures();
        let difference = format!("{signal} is {shown:?} instead of {expected}");
        match shown.cmp(&Some(expected)) {
            Ordering::Greater => self.missed.push(difference),
            Ordering::Less => self.false_alarms.push(difference),
            Ordering::Equal => {}
        }
    }

    fn expect(&mut self, signal: &str, must_be_green: bool, is_green: bool, shown: impl Debug) {
        match (must_be_green, is_green) {
            (false, true) => self.missed.push(format!("{signal} is not red: {shown:?}")),
            (true, false) => self.false_alarms.push(format!("{signal} is not green: {shown:?}")),
            _ => {}
        }
    }
}

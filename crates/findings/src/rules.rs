//! Decides which facts of a survey need an operator.

use std::collections::BTreeMap;

use jiff::Timestamp;
use proto::backup::State as Backup;
use proto::follow::State as Following;
use proto::status::Problem;

use crate::kind::Kind;
use crate::survey::{Member, Survey, backup_of, is_ca_flag};

/// The lags of the alerts `RaftKvBackupBehind` and `RaftKvFollowLagging`.
const BACKUP_LAG_MILLISECONDS_MAX: u64 = 15 * 60_000;
const FOLLOW_LAG_MILLISECONDS_MAX: u64 = 60_000;

/// Impairments that the comparison of the settings reports too, with the values.
const OF_SETTINGS: [&str; 2] = ["compaction_differs", "retention_differs"];

/// The conclusions from a [`Survey`].
#[derive(Default)]
pub struct Findings {
    /// Faults that need an operator.
    pub problems: Vec<Problem>,
    /// Facts that need no action now.
    pub notes: Vec<String>,
}

impl Findings {
    /// Applies all rules.
    pub fn of(survey: &Survey) -> Findings {
        let mut findings = Findings::default();
        findings.check_cluster(survey);
        for member in &survey.members {
            findings.check_health(survey, member);
            findings.check_space(survey, member);
            findings.check_backup(survey, member);
            findings.check_following(member);
            findings.compare_limits_with_source(member);
            findings.check_certificates(survey, member);
            findings.check_password(member);
        }
        findings.check_retention(survey);
        findings.check_standbys(survey);
        findings.compare_settings(survey);
        findings.note_level(survey);
        findings
    }

    /// Adds a problem, or the member to an equal one.
    pub fn add(&mut self, kind: Kind<'_>, member: Option<&Member>, cause: &str, remedy: &str) {
        let (kind, name) = (kind.name(), member.map(|it| it.peer.name.clone()));
        if let Some(equal) =
            self.problems.iter_mut().find(|it| it.kind == kind && it.cause == cause)
        {
            equal.members.extend(name);
            return;
        }
        let mut problem = Problem::default();
        (problem.kind, problem.members) = (kind.to_owned(), Vec::from_iter(name));
        (problem.cause, problem.remedy) = (cause.to_owned(), remedy.to_owned());
        self.problems.push(problem);
    }

    fn check_cluster(&mut self, survey: &Survey) {
        let own = survey.name_of(survey.health.member_id);
        if survey.health.tolerated_failures < 0 || survey.health.leader == 0 {
            let remedy = "Ask the other members too, which may still form a quorum. Start or \
                          reconnect a majority; if it is lost for good, see `raft-kv recover --help`";
            self.add(Kind::NoQuorum, None, &format!("{own} sees no working quorum"), remedy);
        } else if survey.has_failed_test {
            let cause = format!("{own} could not commit a test entry in time");
            self.add(Kind::NoCommit, None, &cause, "Check the members' disks, links and load");
        }
        for alarm in &survey.overview.alarms {
            let cause =
                format!("{} has the alarm {}", survey.name_of(alarm.member_id), alarm.r#type);
            self.add(Kind::Alarm, None, &cause, &alarm.advice);
        }
    }

    fn check_health(&mut self, survey: &Survey, member: &Member) {
        let (id, at) = (member.peer.id, Some(member));
        let verdict =
            survey.health.members.iter().find(|it| it.id == id).cloned().unwrap_or_default();
        let faults = Vec::from_iter(survey.faults.iter().filter(|it| it.member_id == id));
        for fault in faults.iter().filter(|it| !OF_SETTINGS.contains(&it.name.as_str())) {
            self.add(Kind::OfMember(&fault.name), at, &fault.cause, &fault.remedy);
        }
        if !verdict.ailment.is_empty() && faults.iter().all(|it| it.name != verdict.ailment) {
            self.add(
                Kind::OfMember(&verdict.ailment),
                at,
                &verdict.cause,
                "Check that it runs, and read its log",
            );
        }
        for other in verdict.cut_off_from.iter().filter(|other| **other > id) {
            let cause = format!(
                "{} and {} do not reach each other",
                member.peer.name,
                survey.name_of(*other)
            );
            self.add(Kind::CutOff, None, &cause, "Check the network between their peer URLs");
        }
        if member.part.overview.is_none() && verdict.ailment.is_empty() {
            let remedy = "Retry; if that fails too, check that the other members can connect to its peer URL";
            let cause = format!("it could not be checked: {}", member.part.error);
            self.add(Kind::Unchecked, at, &cause, remedy);
        }
    }

    fn check_backup(&mut self, survey: &Survey, member: &Member) {
        const REMEDY: &str = "Check the archive; `raft-kv backup status` has the details";
        let Some(backup) = backup_of(&member.part) else { return };
        let (at, leads) = (Some(member), member.peer.id == survey.health.leader);
        match backup.state() {
            Backup::Off if survey.has_backup() => {
                let cause = "nothing is backed up while it leads";
                self.add(Kind::BackupOff, at, cause, "Give it the others' --backup-url");
            }
            Backup::Failing => {
                let what =
                    if leads { "the backup fails" } else { "it could not continue the backup" };
                let why = if backup.error.is_empty() {
                    "only administrators see the cause"
                } else {
                    backup.error.as_str()
                };
                self.add(Kind::BackupFailing, at, &format!("{what}: {why}"), REMEDY);
            }
            Backup::Starting | Backup::Standby if leads => {
                let cause = "the backup is starting, so new writes cannot be restored yet";
                self.add(
                    Kind::BackupStarting,
                    at,
                    cause,
                    "Wait; if it lasts, read the leader's log",
                );
            }
            Backup::Running if backup.lag_milliseconds > BACKUP_LAG_MILLISECONDS_MAX => {
                let cause = format!("the backup is {} s behind", backup.lag_milliseconds / 1000);
                self.add(Kind::BackupBehind, at, &cause, REMEDY);
            }
            _ => {}
        }
        if let Some(it) = member.part.coverage.as_ref().filter(|it| !it.cleanup_error.is_empty()) {
            let error = &it.cleanup_error;
            self.notes.push(format!("The archive grows, because its cleanup fails: {error}"));
        }
        if leads && backup.gap_before_revision > 0 {
            let note = "Some past states cannot be restored; see `raft-kv backup status`";
            self.notes.push(note.to_owned());
        }
    }

    fn check_following(&mut self, member: &Member) {
        let Some(status) = &member.part.following else { return };
        let lags = status.lag_milliseconds > FOLLOW_LAG_MILLISECONDS_MAX;
        let of_state = match status.state() {
            Following::Copying => Some("the copy of the source is not complete yet"),
            Following::Broken => Some("the cluster has stopped following"),
            Following::Promoting => Some("a promotion has not finished"),
            Following::Fenced => Some("the cluster is fenced, and serves no client"),
            Following::Promoted if status.is_source_unwatched => {
                Some("the old primary may accept writes too, and no URL is known to fence it")
            }
            Following::Following if lags => Some("the copy is over a minute behind its source"),
            _ => None,
        };
        for cause in status.obstacles.iter().map(String::as_str).chain(of_state) {
            let remedy = "Run `raft-kv follow status`, which names the next step";
            self.add(Kind::Following, Some(member), cause, remedy);
        }
        let refusal = &member.part.refusal_of_source_clients;
        if !refusal.is_empty() {
            let cause =
                format!("after a failover it would refuse the primary's clients: {refusal}");
            let remedy =
                "Give both clusters and their clients each other's CA; see docs/standby.md";
            self.add(Kind::StandbyRefusesClients, Some(member), &cause, remedy);
        }
        for warning in &status.warnings {
            let note = format!("Check your clients, because {warning}");
            if !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
    }

    fn compare_limits_with_source(&mut self, member: &Member) {
        let status = member.part.following.as_ref();
        let Some((own, source)) = status.and_then(|it| it.limits.zip(it.source_limits)) else {
            return;
        };
        for (flag, own, theirs) in [
            ("max-request-bytes", own.bytes, source.bytes),
            ("max-txn-ops", own.txn_ops, source.txn_ops),
        ] {
            let values = format!("--{flag} is {own} here, and {theirs} at the primary");
            // A higher limit fails no request until the next promotion but one.
            let note = format!("Raise the primary's limit too, because {values}");
            if own < theirs {
                let cause =
                    format!("after a failover this standby would refuse large requests: {values}");
                let remedy = format!("Restart all members with --{flag}={theirs}");
                self.add(Kind::StandbyRefusesClients, Some(member), &cause, &remedy);
            } else if own > theirs && !self.notes.contains(&note) {
                self.notes.push(note);
            }
        }
    }

    fn check_standbys(&mut self, survey: &Survey) {
        // A standby may have reported to a member that is missing here, which is a problem itself.
        if survey.members.iter().any(|it| it.part.following.is_none()) {
            return;
        }
        // Without a report, the silence counts only from a member's start, and may be much longer.
        for standby in survey
            .standbys()
            .iter()
            .filter(|it| !it.has_reported || it.silent_milliseconds > FOLLOW_LAG_MILLISECONDS_MAX)
        {
            let urls = Some(standby.client_urls.join(",")).filter(|it| !it.is_empty());
            // After a restore, the id may be a placeholder.
            let name =
                urls.as_ref().map_or(format!("{:x}", standby.cluster_id), |it| format!("at {it}"));
            let cause = format!("the members have no recent report from the standby {name}");
            let remedy = format!(
                "Run `raft-kv follow status` there. If it is gone for good, run `raft-kv follow stop {}` here",
                quoting::shell_word(urls.as_deref().unwrap_or("URLS"))
            );
            self.add(Kind::StandbySilent, None, &cause, &remedy);
        }
    }

    fn check_certificates(&mut self, survey: &Survey, member: &Member) {
        for certificate in &member.part.expiring {
            let cause = format!(
                "the certificate {:?} in --{} is invalid or expires soon; it ends at {}",
                certificate.subject,
                certificate.flag,
                Timestamp::from_second(certificate.expiry_second).unwrap_or(Timestamp::MAX)
            );
            let remedy = if is_ca_flag(&certificate.flag) {
                "Replace the CA and its certificates, which needs no restart: see \"Replacing the CA\" \
                 in docs/certificates.md, or without setup \"Rotation\" in docs/own-flags.md"
            } else if survey.has_ca_ending_at(certificate.expiry_second) {
                continue;
            } else {
                "Renew it (`raft-kv setup renew`, if setup made it) and replace the file, which needs \
                 no restart"
            };
            self.add(Kind::Certificate, Some(member), &cause, remedy);
        }
        let of_clients = member.part.expiring_clients.iter();
        for certificate in of_clients.filter(|it| !survey.has_ca_ending_at(it.expiry_second)) {
            let cause = format!(
                "a connected client has the certificate {:?}, which ends at {}",
                certificate.subject,
                Timestamp::from_second(certificate.expiry_second).unwrap_or(Timestamp::MAX)
            );
            let remedy = "Renew it (`raft-kv setup renew`, if setup made it), give it to that \
                          client, and let the client connect again";
            self.add(Kind::ClientCertificate, Some(member), &cause, remedy);
        }
    }

    fn check_password(&mut self, member: &Member) {
        if member.part.ignores_root_password {
            // Release 0.4.0 reports this at a primary too, and continues to serve there.
            let cause = "--root-password is set, but authentication is off; in a primary cluster, \
                         an upgraded member with that setting serves no client";
            let remedy = "Enable authentication in the primary cluster, or restart the member \
                          without the setting";
            self.add(Kind::PasswordIgnored, Some(member), cause, remedy);
        }
    }

    fn compare_settings(&mut self, survey: &Survey) {
        let mut flags: BTreeMap<&str, BTreeMap<&str, Vec<&str>>> = BTreeMap::new();
        for member in &survey.members {
            for setting in &member.part.settings {
                let values = flags.entry(&setting.flag).or_default();
                values.entry(&setting.value).or_default().push(&member.peer.name);
            }
        }
        for (flag, values) in flags.iter().filter(|(_, values)| values.len() > 1) {
            let values = values.iter().map(|(value, at)| format!("{value} at {}", at.join(", ")));
            let cause = format!("--{flag} differs: {}", Vec::from_iter(values).join("; "));
            let remedy = "Give all members the same value (with setup: install the latest bundles). \
                          A changed flag needs a restart, one member at a time";
            self.add(Kind::SettingDiffers, None, &cause, remedy);
        }
    }

    fn note_level(&mut self, survey: &Survey) {
        let supported = survey.members.iter().map(|it| it.part.supported_level).min();
        if let Some(level) = supported.filter(|it| *it > survey.feature_level) {
            self.notes.push(format!(
                "All members support feature level {level}. `raft-kv upgrade finish` raises it; \
                 after that no member can return to an earlier release"
            ));
        }
    }
}

//! Prints a survey and its findings, as one screen of text or as JSON.

use findings::{Findings, Member, Survey, backup_of};
use proto::backup::State as Backup;
use proto::follow::State as Following;
use proto::monitor::Certificate;
use proto::status::{MemberPart, Problem, Space};
use std::time::Duration;

use crate::json::{self, Object};
use crate::member_status::problem_of;
use crate::moment::local_time;

pub(super) fn as_text(survey: &Survey, findings: &Findings) -> String {
    let mut lines = member_lines(survey);
    lines.push(String::new());
    for (name, value) in facts(survey) {
        lines.push(format!("{name:16}{}", value.as_deref().unwrap_or("unknown")));
    }
    lines.push(String::new());
    lines.extend(findings.notes.iter().map(|note| format!("Note: {note}.")));
    for Problem { members, cause, remedy, .. } in &findings.problems {
        let colon = if members.is_empty() { "" } else { ": " };
        lines.push(format!("Problem: {}{colon}{cause}.", members.join(", ")));
        lines.push(format!("  Remedy: {remedy}."));
    }
    lines.push(match findings.problems.len() {
        0 => "No problems found.".to_owned(),
        1 => "1 problem needs an operator.".to_owned(),
        count => format!("{count} problems need an operator."),
    });
    // Names and error texts must neither control the terminal nor add lines.
    lines.iter().map(|line| quoting::one_line(line) + "\n").collect()
}

fn member_lines(survey: &Survey) -> Vec<String> {
    let mut rows = vec![["MEMBER", "ROLE", "VERSION", "DISK FREE", "STATE"].map(str::to_owned)];
    for member in &survey.members {
        let Member { peer, part } = member;
        rows.push([
            peer.name.clone(),
            role(survey, member).to_owned(),
            if peer.version.is_empty() { "-".to_owned() } else { peer.version.clone() },
            part.overview.as_ref().map_or("-".to_owned(), |it| size(it.disk_free_bytes)),
            problem_of(peer.id, &survey.health).unwrap_or_else(|| "up".to_owned()),
        ]);
    }
    let mut lines = vec![String::new(); rows.len()];
    for column in 0..5 {
        let width = rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0);
        for (line, row) in lines.iter_mut().zip(&rows) {
            line.push_str(&format!("{:width$}  ", row[column]));
        }
    }
    lines.iter().map(|line| line.trim_end().to_owned()).collect()
}

fn role(survey: &Survey, member: &Member) -> &'static str {
    match member.peer.is_voter {
        _ if member.peer.id == survey.health.leader => "leader",
        true => "voter",
        false => "learner",
    }
}

/// Returns the lines about the cluster as a whole; `None` for a fact that is unknown.
fn facts(survey: &Survey) -> Vec<(&'static str, Option<String>)> {
    let (overview, header) = (&survey.overview, survey.overview.header.unwrap_or_default());
    let own = survey.name_of(header.member_id);
    let tolerates = match survey.health.tolerated_failures {
        ..0 => "no failure; there is no working quorum".to_owned(),
        0 => "no failure".to_owned(),
        1 => "1 failure".to_owned(),
        count => format!("{count} failures"),
    };
    let authentication = if overview.user.is_empty() { "off" } else { "on" };
    // The smallest quota of a voter applies to the cluster, and 0 stands for none.
    let voters = survey.members.iter().filter(|it| it.peer.is_voter);
    let spaces: Vec<&Space> = voters.filter_map(|it| it.part.space.as_ref()).collect();
    let disk = spaces.iter().map(|it| it.disk_quota_bytes).min_by_key(|it| (*it == 0, *it));
    let memory = spaces.iter().min_by_key(|it| it.memory_quota_bytes);
    let lasting = memory.map_or(0, |it| it.lasting_bytes);
    vec![
        ("Cluster", Some(format!("{:x}, as {own} sees it", header.cluster_id))),
        ("Tolerates", Some(tolerates)),
        ("Feature level", (survey.feature_level > 0).then(|| survey.feature_level.to_string())),
        ("Keys", Some(format!("{} at revision {}", overview.keys, header.revision))),
        ("Disk quota", disk.map(|quota| usage(overview.store_bytes, lasting, quota))),
        (
            "Memory quota",
            memory.map(|it| usage(it.memory_bytes, it.lasting_memory_bytes, it.memory_quota_bytes)),
        ),
        ("Compaction", compaction(survey)),
        ("Backup", backup(survey)),
        ("Following", following(survey)),
        ("Authentication", Some(authentication.to_owned())),
        ("Certificates", Some(first_expiry(survey).unwrap_or_else(|| "none".to_owned()))),
    ]
}

/// Formats the use of a quota, and the `lasting` part if that is notably less.
fn usage(used: u64, lasting: u64, quota: u64) -> String {
    let percent = |bytes: u64| bytes.saturating_mul(100).checked_div(quota);
    let Some((all, live)) = percent(used).zip(percent(lasting)) else {
        return format!("off; the store has {}", size(used));
    };
    let live = match lasting > 0 && live < all {
        true => format!("; {live} % without the history"),
        false => String::new(),
    };
    format!("{} of {} ({all} %{live})", size(used), size(quota))
}

/// Formats bytes in binary units, as the console and the members' logs do.
fn size(bytes: u64) -> String {
    let power = (bytes.max(1).ilog2() / 10).min(4) as usize;
    let (value, places) = (bytes as f64 / (1u64 << (10 * power)) as f64, power.min(1));
    format!("{value:.places$} {}", ["B", "KiB", "MiB", "GiB", "TiB"][power])
}

/// Iterates over the parts, beginning with the leader's.
fn parts(survey: &Survey) -> impl Iterator<Item = &MemberPart> {
    survey.of_leader().into_iter().chain(survey.members.iter().map(|it| &it.part))
}

fn compaction(survey: &Survey) -> Option<String> {
    let settings = &parts(survey).find(|it| !it.settings.is_empty())?.settings;
    let setting = |flag: &str| settings.iter().find(|it| it.flag == flag).map(|it| &it.value[..]);
    let space = survey.of_leader().and_then(|it| it.space.as_ref());
    // A release that does not report the second setting compacts nothing without a retention.
    let mut text =
        match (setting("auto-compaction-retention")?, setting("auto-compaction-retention=0")) {
            _ if space.is_some_and(|it| it.keeps_all_history) => "automatic: off".to_owned(),
            ("off", Some("false")) => "automatic: when the history fills the quota".to_owned(),
            (retention, _) => format!("automatic: {retention}"),
        };
    text += &match survey.overview.compact_revision {
        0 => "; never compacted".to_owned(),
        revision => format!("; compacted at revision {revision}"),
    };
    if let Some(space) = space.filter(|it| it.fitting_revisions > 0) {
        let period = go_values::format_duration(Duration::from_secs(space.fitting_seconds));
        text += &format!("; only {period} fit, or {} revisions", space.fitting_revisions);
    }
    Some(text)
}

fn backup(survey: &Survey) -> Option<String> {
    if !survey.has_backup() {
        return Some("off".to_owned());
    }
    let backup = backup_of(survey.of_leader()?)?;
    Some(match backup.state() {
        Backup::Running => {
            format!("running; restorable up to revision {}", backup.archived_revision)
        }
        state => state.as_str_name().to_lowercase(),
    })
}

fn following(survey: &Survey) -> Option<String> {
    let status = parts(survey).find_map(|it| it.following.as_ref())?;
    Some(match status.state() {
        Following::Primary | Following::Promoted => {
            let role = match () {
                () if status.is_trial => "a trial restore",
                () if status.detached_revision > 0 => "a detached copy",
                () => "a primary",
            };
            let standbys = survey.standbys().into_iter().map(|it| {
                let (id, seconds) = (it.cluster_id, it.silent_milliseconds / 1000);
                if it.has_reported {
                    format!("; the standby {id:x} last reported {seconds} s ago")
                } else {
                    format!("; the standby {id:x} has not reported for at least {seconds} s")
                }
            });
            format!("no; this cluster is {role}{}", standbys.collect::<String>())
        }
        // Only administrators see the source's revision, so its absence alone means nothing.
        Following::Following if status.source_revision == 0 && !status.obstacles.is_empty() => {
            "yes; the lag is unknown".to_owned()
        }
        Following::Following => format!("yes; {} ms behind its source", status.lag_milliseconds),
        state => state.as_str_name().to_lowercase(),
    })
}

fn first_to_expire(part: &MemberPart) -> Option<&Certificate> {
    part.overview.as_ref()?.certificates.iter().min_by_key(|it| it.expiry_second)
}

fn first_expiry(survey: &Survey) -> Option<String> {
    let all = survey.members.iter().filter_map(|it| Some((first_to_expire(&it.part)?, &it.peer)));
    let (first, peer) = all.min_by_key(|(certificate, _)| certificate.expiry_second)?;
    let time = local_time(first.expiry_second.try_into().unwrap_or(0));
    Some(format!("until {time} (--{} of {})", first.flag, peer.name))
}

pub(super) fn as_json(survey: &Survey, findings: &Findings) -> String {
    let problems = findings.problems.iter().map(|it| {
        Object::default()
            .field("kind", &it.kind)
            .field("members", &it.members)
            .field("cause", &it.cause)
            .field("remedy", &it.remedy)
    });
    let standbys = survey.standbys().into_iter().map(|it| {
        Object::default()
            .field("clusterID", format!("{:x}", it.cluster_id))
            .field("clientURLs", &it.client_urls)
            .field("silentMilliseconds", it.silent_milliseconds)
    });
    let header = survey.overview.header.unwrap_or_default();
    let object = Object::default()
        .field("ok", findings.problems.is_empty())
        .field("standbys", Vec::from_iter(standbys))
        .field("problems", Vec::from_iter(problems))
        .field("notes", &findings.notes)
        .field("clusterID", format!("{:x}", header.cluster_id))
        .field("seenBy", survey.name_of(header.member_id))
        .field("toleratedFailures", i64::from(survey.health.tolerated_failures))
        .nonempty("featureLevel", u64::from(survey.feature_level))
        .field("keys", survey.overview.keys)
        .field("revision", header.revision)
        .field("compactRevision", survey.overview.compact_revision)
        .field("authentication", !survey.overview.user.is_empty())
        .field("members", Vec::from_iter(survey.members.iter().map(|it| member_json(survey, it))));
    json::to_line(&object)
}

fn member_json(survey: &Survey, member: &Member) -> Object {
    let Member { peer, part } = member;
    let settings = part
        .settings
        .iter()
        .map(|it| Object::default().field("flag", &it.flag).field("value", &it.value));
    let backup = backup_of(part).map(|it| {
        Object::default()
            .field("state", it.state().as_str_name().to_lowercase())
            .field("archivedRevision", it.archived_revision)
            .field("lagMilliseconds", it.lag_milliseconds)
    });
    let following = part.following.as_ref().map(|it| {
        Object::default()
            .field("state", it.state().as_str_name().to_lowercase())
            .field("lagMilliseconds", it.lag_milliseconds)
    });
    Object::default()
        .field("ID", format!("{:x}", peer.id))
        .field("name", &peer.name)
        .field("role", role(survey, member))
        .nonempty("version", &peer.version)
        .nonempty("supportedFeatureLevel", u64::from(part.supported_level))
        .optional("cause", problem_of(peer.id, &survey.health))
        .optional("storeBytes", part.overview.as_ref().map(|it| it.store_bytes))
        .optional("diskQuotaBytes", part.space.as_ref().map(|it| it.disk_quota_bytes))
        .optional("memoryBytes", part.space.as_ref().map(|it| it.memory_bytes))
        .optional("memoryQuotaBytes", part.space.as_ref().map(|it| it.memory_quota_bytes))
        .optional("diskFreeBytes", part.overview.as_ref().map(|it| it.disk_free_bytes))
        .optional("certificateExpirySecond", first_to_expire(part).map(|it| it.expiry_second))
        .optional("backup", backup)
        .optional("following", following)
        .nonempty("settings", Vec::from_iter(settings))
}

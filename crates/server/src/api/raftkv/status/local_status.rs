//! This member's part of the responses of `raftkv.status.v1.ClusterStatus`.

use super::history_fit::{self, retention_text};
use super::overview::{self, certificate};
use crate::api::raftkv::backup;
use crate::api::raftkv::follow::follow_status;
use crate::api::raftkv::monitor;
use crate::api::raftkv::sharing;
use crate::base::fair_queue::Holder;
use crate::base::limits::ACTIVITY_TIME;
use crate::base::logging;
use crate::base::workers::Length;
use crate::net::tls::needs_renewal;
use crate::node::handle::MemberHandle;
use crate::node::standby::Mode;
use go_values::format_duration;
use proto::monitor::{EventsResponse, TopRequest};
use proto::status as pb;
use replica::{Actor, DiskLevel, FeatureLevel};
use std::sync::Arc;
use tonic::Status;

/// Returns the part with everything that an administrator may see. `holder` waits for the
/// reader threads, so that a flood by one user delays neither other users nor the peers.
pub async fn own_part(
    service: Arc<MemberHandle>,
    holder: Holder,
    activity: Option<pb::ActivityRequest>,
) -> Result<pb::MemberPart, Status> {
    let mut part = pb::MemberPart::default();
    match activity.map(|it| it.depth) {
        None => {
            let member = Arc::clone(&service);
            let read = move |_: &dyn Fn() -> bool| state_part(&member);
            part = service.resources.executors.readers.run(holder, Length::Medium, read).await;
        }
        Some(0) => {
            let (events, slow_requests) = (logging::recent_lines(), service.calls.slow.recent());
            part.events = Some(EventsResponse { events, slow_requests });
        }
        Some(depth) => {
            let milliseconds = ACTIVITY_TIME.as_millis() as u32;
            let request = TopRequest { milliseconds, depth, ..TopRequest::default() };
            part.top = Some(monitor::top(Arc::clone(&service), request).await?);
            part.holders = Some(sharing::holders(&service));
        }
    }
    part.id = service.setup.cluster.own.0;
    Ok(part)
}

fn state_part(service: &MemberHandle) -> pb::MemberPart {
    let (state, sizes) = (service.published.load(), service.setup.sizes.load());
    let mut space = pb::Space {
        disk_quota_bytes: sizes.space.quota_bytes.filter(|it| *it < u64::MAX).unwrap_or(0),
        ..pb::Space::default()
    };
    (space.memory_bytes, space.memory_quota_bytes) = (state.view.memory(), sizes.memory.store);
    space.is_disk_low = state.disk != DiskLevel::Ample;
    space.is_crowded = service.crowding.refuses_any();
    space.keeps_all_history = state.history.is_kept_whole;
    let lasting = sizes.lasting(&state);
    (space.lasting_bytes, space.lasting_memory_bytes) = (lasting.size, lasting.memory);
    history_fit::describe(&state, &sizes.space, state.cluster.following.is_primary(), &mut space);

    let mut part = pb::MemberPart {
        overview: Some(overview::overview(service, &Actor::Member)),
        ..pb::MemberPart::default()
    };
    (part.coverage, part.following) =
        (Some(backup::coverage(service)), Some(follow_status(service)));
    (part.space, part.settings) = (Some(space), common_settings(service));
    let certificates = service.setup.keys.certificates().into_iter();
    part.expiring = certificates.filter(|it| needs_renewal(it.0, &it.1)).map(certificate).collect();
    let of_clients = service.setup.keys.of_clients();
    let due = of_clients.iter().filter(|it| needs_renewal("", it));
    part.expiring_clients = due.map(|it| certificate(("", it.clone()))).collect();
    part.earliest_clients = of_clients.into_iter().map(|it| certificate(("", it))).collect();
    // The clients of etcd get new certificates during their move.
    if service.standby.link().responding().is_some_and(|it| it.kind != follow::Kind::Etcd) {
        let refusal = service.setup.keys.refusal_of_source_clients();
        refusal.unwrap_or_default().clone_into(&mut part.refusal_of_source_clients);
    }
    part.ignores_root_password =
        service.lacks_authentication(&state) && service.mode(&state) != Mode::Primary;
    part.supported_level = FeatureLevel::LATEST.0;
    part
}

/// Lists the flags that must be equal at all members. Any user sees the values. They are
/// compared as text, also between releases, so their notation must not change.
fn common_settings(service: &MemberHandle) -> Vec<pb::Setting> {
    let config = &service.config;
    let compaction = config.sizes.space.retention.map_or("off".to_owned(), retention_text);
    let quota = match config.sizes.quota_flag {
        None => "default".to_owned(),
        Some(u64::MAX) => "off".to_owned(),
        Some(bytes) => bytes.to_string(),
    };
    let mut settings = vec![
        ("auto-compaction-retention", compaction),
        ("auto-compaction-retention=0", config.sizes.space.keeps_all_history.to_string()),
        ("quota-backend-bytes", quota),
        ("heartbeat-interval", config.heartbeat.as_millis().to_string()),
        ("election-timeout", config.election.as_millis().to_string()),
        ("pre-vote", config.pre_vote.to_string()),
        ("strict-reconfig-check", config.is_reconfig_strict.to_string()),
        ("hold-upgrade", config.holds_upgrade.to_string()),
        ("max-request-bytes", config.request_bytes_max.to_string()),
        ("max-txn-ops", config.txn_ops_max.to_string()),
        ("client-cert-auth", config.auth.uses_certificates.to_string()),
    ];
    settings.extend(security_settings(service));
    if let Some(backup) = &config.backup {
        let key = service.setup.keys.backup.current_id();
        settings.extend([
            ("backup-retention", format_duration(backup.schedule.retention.unwrap_or_default())),
            ("backup-keep", backup.schedule.bases_min.to_string()),
            ("backup-key-file", key.map_or("none".to_owned(), |id| format!("key {id}"))),
        ]);
    }
    let setting = |(flag, value): (&str, String)| {
        let mut setting = pb::Setting::default();
        (setting.flag, setting.value) = (flag.to_owned(), value);
        setting
    };
    settings.into_iter().map(setting).collect()
}

/// Lists the settings with which one member could admit a client that the others refuse.
fn security_settings(service: &MemberHandle) -> Vec<(&'static str, String)> {
    let (keys, mut settings) = (&service.setup.keys, service.config.security.clone());
    for (side, flags) in [
        (&keys.client_tls, ["trusted-ca-file", "client-crl-file"]),
        (&keys.peer_tls, ["peer-trusted-ca-file", "peer-crl-file"]),
    ] {
        let none = || ["none", "none"].map(str::to_owned);
        let values = side.as_ref().map_or_else(none, |it| it.describe_trust());
        settings.extend(flags.into_iter().zip(values));
    }
    settings
}

/// Removes the texts that may name the archive, the source, a key or another user.
pub fn redact(part: &mut pb::MemberPart) {
    part.expiring_clients.clear();
    part.earliest_clients.clear();
    if let Some(shortfall) = part.space.as_mut().and_then(|it| it.shortfall.as_mut()) {
        (shortfall.prefix, shortfall.prefix_percent) = Default::default();
    }
    if let Some(backup) = part.overview.as_mut().and_then(|it| it.backup.as_mut()) {
        (backup.url, backup.error) = Default::default();
    }
    if let Some(coverage) = &mut part.coverage {
        coverage.cleanup_error.clear();
        coverage.status = part.overview.as_ref().and_then(|it| it.backup.clone());
    }
    if let Some(shown) = &mut part.following {
        let all = std::mem::take(shown);
        (shown.state, shown.lag_milliseconds) = (all.state, all.lag_milliseconds);
        shown.is_source_unwatched = all.is_source_unwatched;
        (shown.detached_revision, shown.is_trial) = (all.detached_revision, all.is_trial);
        (shown.limits, shown.source_limits) = (all.limits, all.source_limits);
        shown.standbys = all.standbys;
        shown.standbys.iter_mut().for_each(|it| it.client_urls.clear());
        if !all.obstacles.is_empty() {
            shown.obstacles.push("there is an obstacle that only administrators see".to_owned());
        }
    }
}

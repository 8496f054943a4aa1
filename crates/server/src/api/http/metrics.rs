//! The page `/metrics`: the counted metrics, and those that are read from the member's state.

use crate::api::raftkv::backup;
use crate::api::raftkv::follow::follow_status;
use crate::base::limits::QUOTA_SERIES_MAX;
use crate::base::os::process_stats::ProcessStats;
use crate::base::version::{API_VERSION, VERSION};
use crate::net::budget::shares::Resource;
use crate::node::handle::MemberHandle;
use crate::node::monitors::health::{describe, describe_impairment, tolerated_failures};
use crate::node::monitors::space::alarm_type;
use prometheus::{Counter, Gauge, IntCounterVec, Opts, Registry, TextEncoder};
use proto::backup::{ArchivedState, State};
use replica::{Ailment, DiskLevel, Impairment, ReadState};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

/// The content type of the page.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Returns the page. Reads files of the system, so it must not run on a network thread.
pub fn render(service: &MemberHandle) -> String {
    let (page, state) = (Page(Registry::new()), service.published.load());
    page.add_identity(service);
    page.add_consensus(service, &state);
    page.add_health(&state);
    page.add_peers(&state);
    page.add_store(service, &state);
    page.add_memory(service);
    page.add_sharing(service, &state);
    page.add_backup(service);
    page.add_following(service);
    page.add_certificates(service);
    page.add_process();
    let mut families = page.0.gather();
    families.extend(service.setup.metrics.registry.gather());
    families.sort_unstable_by(|a, b| a.name().cmp(b.name()));
    TextEncoder::new().encode_to_string(&families).expect("gathered families are complete")
}

/// The values of one request for the page.
struct Page(Registry);

#[rustfmt::skip]
impl Page {
    fn add_identity(&self, service: &MemberHandle) {
        let own = service.setup.cluster.own.to_string();
        let minor = API_VERSION.rsplit_once('.').map_or(API_VERSION, |(minor, _)| minor);
        let build = [("version", VERSION), ("commit", service.setup.build.commit()), ("name", &service.config.name)];
        self.labelled("etcd_server_id", "This member's id.", &[("server_id", &own)], 1.0);
        self.labelled("etcd_server_version", "The version of etcd's API.", &[("server_version", API_VERSION)], 1.0);
        self.labelled("etcd_cluster_version", "The minor version of etcd's API.", &[("cluster_version", minor)], 1.0);
        self.labelled("raftkv_build_info", "Raft-KV's version and commit, and this member's name.", &build, 1.0);
    }

    fn add_consensus(&self, service: &MemberHandle, state: &ReadState) {
        let (status, missing) = (state.status, service.missing_bytes.load(Ordering::Relaxed));
        self.gauge("etcd_server_has_leader", "1 if this member knows a leader.", status.leader.is_some().into());
        self.gauge("etcd_server_is_leader", "1 if this member is the leader.", (status.leader == Some(status.id)).into());
        self.gauge("etcd_server_is_learner", "1 if this member does not vote.", (!state.membership.is_voter(status.id)).into());
        self.gauge("etcd_server_proposals_committed_total", "The index of the last committed entry.", status.commit.0);
        self.gauge("etcd_server_proposals_applied_total", "The index of the last applied entry.", status.applied.0);
        self.gauge("etcd_server_snapshot_apply_in_progress_total", "1 while this member receives a checkpoint.", (missing > 0).into());
        self.gauge("etcd_debugging_auth_revision", "The revision of users and roles.", state.cluster.auth.revision());
        self.gauge("raftkv_catch_up_missing_bytes", "Bytes still to come of the checkpoint that this member receives.", missing);
        self.gauge("raftkv_ready", "1 once this member has caught up after its start.", service.lifecycle.is_ready().into());
        self.gauge("raftkv_term", "The current term.", status.term.0);
        self.gauge("raftkv_feature_level", "The cluster's feature level.", state.cluster.feature_level.0.into());
        self.gauge("raftkv_voters", "Voting members of the cluster.", state.membership.voters().count() as u64);
        for alarm in state.cluster.alarms.iter() {
            let member = format!("{:x}", alarm.member.0);
            let labels = [("server_id", &*member), ("alarm_type", alarm_type(&alarm).as_str_name())];
            self.labelled("etcd_debugging_server_alarms", "1 for each active alarm.", &labels, 1.0);
        }
    }

    fn add_health(&self, state: &ReadState) {
        for ailment in Ailment::OWN {
            let is_current = state.health.own.ailment == Some(ailment);
            self.labelled("raftkv_member_ailment", "1 for the reason why this member is unhealthy.", &[("ailment", describe(ailment).name)], is_current.into());
        }
        for impairment in Impairment::ALL {
            let is_current = state.health.own.impairments.contains(impairment);
            self.labelled("raftkv_impairment", "1 for each lasting fault with which this member still serves.", &[("impairment", describe_impairment(impairment).name)], is_current.into());
        }
        let failures = tolerated_failures(&state.cluster_health(raft::Index(0)));
        self.labelled("raftkv_tolerated_failures", "Voters that can still fail, as this member sees it; -1 without a working quorum.", &[], failures.into());
        self.gauge("raftkv_writes_paced", "1 while this leader slows writes so that a member can catch up.", state.is_pacing.into());
    }

    fn add_peers(&self, state: &ReadState) {
        let local = format!("{:x}", state.status.id.0);
        for member in state.known_members.present() {
            let remote = format!("{:x}", member.id.0);
            let labels = [("Local", &*local), ("Remote", &*remote)];
            self.labelled("etcd_network_known_peers", "1 for each member of the cluster.", &labels, 1.0);
            if member.id != state.status.id {
                let is_connected = state.connected.contains(&member.id);
                self.labelled("etcd_network_active_peers", "1 if the peer is connected.", &labels, is_connected.into());
            }
        }
    }

    fn add_values(&self, view: &store::View) {
        let usage = view.cache().usage();
        self.gauge("raftkv_store_memory_bytes", "Memory of the keys and the short values.", view.memory());
        self.gauge("raftkv_value_cache_capacity_bytes", "Memory for long values.", usage.capacity);
        self.gauge("raftkv_value_cache_bytes", "Memory of the long values that are also on disk, and of their dictionaries.", usage.cached + usage.headers);
        self.gauge("raftkv_values_unwritten_bytes", "Memory of the long values that wait for a checkpoint.", usage.unwritten);
        self.gauge("raftkv_values_lost", "Values that are corrupt here, and that no member has supplied.", view.cache().lost().len() as u64);
        self.counter("raftkv_value_disk_reads_total", "Long values that were read from the disk.", usage.disk_reads as f64);
        self.counter("raftkv_values_fetched_total", "Unreadable values that a peer, an older file or the log has supplied.", usage.fetched as f64);
        self.counter("raftkv_value_read_failures_total", "Long values that could not be read.", usage.failed as f64);
    }

    fn add_store(&self, service: &MemberHandle, state: &ReadState) {
        let (view, tally) = (&state.view, state.view.tally());
        self.gauge("etcd_mvcc_db_total_size_in_bytes", "Size of the store, as the quota counts it.", view.size());
        self.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "The same, because nothing needs defragmenting.", view.size());
        self.gauge("etcd_server_quota_backend_bytes", "The size of the store at which puts are refused.", service.setup.quota_for(view));
        self.labelled("raftkv_store_quota_usage_ratio", "The part of the store quota that no automatic compaction frees.", &[], service.setup.sizes.load().lasting_ratio(state));
        self.add_values(view);
        self.gauge("etcd_debugging_mvcc_current_revision", "The store's revision.", view.revision().0 as u64);
        self.gauge("etcd_debugging_mvcc_compact_revision", "The revision of the last compaction.", view.compacted().max(0) as u64);
        self.gauge("etcd_debugging_mvcc_keys_total", "Keys that exist.", view.keys());
        self.gauge("raftkv_leases", "Leases that exist.", view.lease_count() as u64);
        self.gauge("raftkv_disk_low", "1 if the disk has too little space for the usual checkpoints and log.", (state.disk >= DiskLevel::Low).into());
        self.counter("etcd_mvcc_put_total", "Applied puts.", tally.puts as f64);
        self.counter("etcd_mvcc_delete_total", "Deleted keys.", tally.deletes as f64);
        self.counter("etcd_mvcc_txn_total", "Applied transactions.", tally.txns as f64);
        self.counter("etcd_debugging_lease_granted_total", "Granted leases.", tally.grants as f64);
        self.counter("etcd_debugging_lease_revoked_total", "Revoked and expired leases.", tally.revocations as f64);
    }

    fn add_memory(&self, service: &MemberHandle) {
        let (memory, shares) = (service.setup.memory(), &service.resources.shares);
        self.gauge("raftkv_memory_limit_bytes", "The memory limit from which the quota and the budgets derive.", memory.limit);
        let contended = Opts::new("raftkv_budget_contended_total", "Times that a budget delayed or refused a client.");
        let contended = IntCounterVec::new(contended, &["budget"]).expect("its names are valid");
        Resource::ALL.into_iter().for_each(|it| contended.with_label_values(&[it.name()]).inc_by(shares.contended(it)));
        let _ = self.0.register(Box::new(contended));
        let writes = ("writes", service.setup.metrics.node.admitted_bytes.load(Ordering::Relaxed), memory.admitted);
        let shared = Resource::ALL.map(|it| (it.name(), shares.level(it).used, shares.level(it).size()));
        for (budget, used, max) in shared.into_iter().chain([writes]) {
            self.labelled("raftkv_budget_used_bytes", "Memory in use of a budget.", &[("budget", budget)], used as f64);
            self.labelled("raftkv_budget_limit_bytes", "The size of a budget.", &[("budget", budget)], max as f64);
        }
    }

    fn add_sharing(&self, service: &MemberHandle, state: &ReadState) {
        let ratio = |used: u64, max: u64| if max == 0 { 0.0 } else { used as f64 / max as f64 };
        let usage = state.view.quotas().map(|(it, used)| (ratio(used.keys, it.max.keys).max(ratio(used.bytes, it.max.bytes)), &it.prefix));
        let mut quotas: Vec<_> = usage.collect();
        quotas.sort_by(|a, b| b.0.total_cmp(&a.0));
        self.gauge("raftkv_prefix_quotas", "Prefixes that have a quota.", quotas.len() as u64);
        for (ratio, prefix) in quotas.into_iter().take(QUOTA_SERIES_MAX) {
            let prefix = str::from_utf8(prefix).map_or_else(|_| prefix.escape_ascii().to_string(), String::from);
            self.labelled("raftkv_prefix_quota_usage_ratio", "The used part of a prefix's quota, for the fullest ones.", &[("prefix", &prefix)], ratio);
        }
        let dropped = service.setup.audit.as_ref().map_or(0, |log| log.dropped());
        self.counter("raftkv_audit_dropped_total", "Audit records that were dropped, because the file was blocked or failed.", dropped as f64);
    }

    fn add_following(&self, service: &MemberHandle) {
        use proto::follow::State::{Broken, Copying, Fenced, Following, Primary, Promoted, Promoting};
        let status = follow_status(service);
        for state in [Primary, Copying, Following, Broken, Promoting, Promoted, Fenced] {
            let labels = [("state", &*state.as_str_name().to_lowercase())];
            self.labelled("raftkv_follow_state", "1 for the state of following another cluster.", &labels, (state == status.state()).into());
        }
        self.labelled("raftkv_follow_lag_seconds", "The age of the oldest revision of the source that this member lacks.", &[], status.lag_milliseconds as f64 / 1000.0);
        self.gauge("raftkv_follow_source_revision", "The source's revision when it last responded, or 0.", status.source_revision as u64);
        self.gauge("raftkv_follow_verified_revision", "The last revision at which the keys equalled the source's, or 0.", status.verified_revision as u64);
        self.gauge("raftkv_follow_detached", "1 if this cluster is a detached standby.", u64::from(status.detached_revision > 0));
        self.gauge("raftkv_follow_obstacles", "The obstacles that `follow status` shows at this member.", status.obstacles.len() as u64);
    }

    fn add_backup(&self, service: &MemberHandle) {
        let mut coverage = backup::coverage(service);
        let status = coverage.status.take().unwrap_or_default();
        for state in [State::Off, State::Standby, State::Starting, State::Running, State::Failing] {
            let labels = [("state", &*state.as_str_name().to_lowercase())];
            self.labelled("raftkv_backup_state", "1 for the state of continuous backup at this member.", &labels, (state == status.state()).into());
        }
        if status.state() != State::Off && status.member_id == status.leader {
            let age = status.lag_milliseconds as f64 / 1000.0;
            self.labelled("raftkv_backup_age_seconds", "The age of the oldest write that is not in the archive; only at the leader.", &[], age);
            self.gauge("raftkv_backup_revision", "The newest revision that can be restored; only at the leader.", status.archived_revision as u64);
            let second = |state: Option<ArchivedState>| state.unwrap_or_default().second;
            self.gauge("raftkv_backup_oldest_timestamp_seconds", "The oldest time that can be restored, or 0; only at the leader.", second(coverage.oldest));
            self.gauge("raftkv_backup_newest_timestamp_seconds", "The newest time that can be restored, or 0; only at the leader.", second(coverage.newest));
            self.gauge("raftkv_backup_verified_timestamp_seconds", "When this leader last completed a verification of the newest state's objects, or 0. It reads each again after a day.", coverage.verified_second);
            self.gauge("raftkv_backup_gaps", "The spans of time that cannot be restored; only at the leader.", coverage.gaps.len() as u64);
            self.gauge("raftkv_backup_gap_end_timestamp_seconds", "The end of the last gap that has ended, or 0; only at the leader.", second(coverage.gaps.iter().rev().find_map(|gap| gap.before)));
            self.gauge("raftkv_backup_cleanup_failing", "1 if objects cannot be expired or merged; only at the leader.", u64::from(!coverage.cleanup_error.is_empty()));
        }
    }

    fn add_certificates(&self, service: &MemberHandle) {
        let mut earliest = BTreeMap::new();
        for (flag, certificate) in service.setup.keys.certificates() {
            let times = (certificate.valid.1, certificate.valid.1 - certificate.valid.0);
            earliest.entry(flag).and_modify(|known| *known = times.min(*known)).or_insert(times);
        }
        for (flag, (expiry, lifetime)) in earliest {
            let help = "Length of the validity period of the first certificate in a flag's file to expire.";
            self.labelled("raftkv_certificate_lifetime_seconds", help, &[("flag", flag)], lifetime as f64);
            let help = "Unix time at which the first certificate in a flag's file expires.";
            self.labelled("raftkv_certificate_expiry_timestamp_seconds", help, &[("flag", flag)], expiry as f64);
        }
        if let Some(first) = service.setup.keys.of_clients().first() {
            let help = "Unix time at which the first long-lived certificate of a connected client expires.";
            self.labelled("raftkv_client_certificate_expiry_timestamp_seconds", help, &[], first.valid.1 as f64);
        }
    }

    fn add_process(&self) {
        let Some(process) = ProcessStats::read() else { return };
        self.counter("process_cpu_seconds_total", "CPU time of the process.", process.cpu_seconds);
        self.gauge("process_resident_memory_bytes", "Resident memory.", process.resident_bytes);
        self.gauge("process_virtual_memory_bytes", "Virtual memory.", process.virtual_bytes);
        self.gauge("process_start_time_seconds", "Unix time at which the process started.", process.start_second);
        for (name, help, value) in [
            ("process_open_fds", "Open files.", process.open_files),
            ("process_max_fds", "The limit of open files.", process.open_files_max),
            ("os_fd_used", "Open files.", process.open_files),
            ("os_fd_limit", "The limit of open files.", process.open_files_max),
        ] {
            self.gauge(name, help, value);
        }
    }
}

impl Page {
    fn gauge(&self, name: &str, help: &str, value: u64) {
        self.labelled(name, help, &[], value as f64);
    }

    fn labelled(&self, name: &str, help: &str, labels: &[(&str, &str)], value: f64) {
        let label = |opts: Opts, (name, value): &(&str, &str)| opts.const_label(*name, *value);
        let opts = labels.iter().fold(Opts::new(name, help), label);
        let gauge = Gauge::with_opts(opts).expect("its names are valid");
        gauge.set(value);
        // Only a repeated series fails, which a scraper would refuse too.
        let _ = self.0.register(Box::new(gauge));
    }

    fn counter(&self, name: &str, help: &str, value: f64) {
        let counter = Counter::new(name, help).expect("its name is valid");
        counter.inc_by(value);
        let _ = self.0.register(Box::new(counter));
    }
}

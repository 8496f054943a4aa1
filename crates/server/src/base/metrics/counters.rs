//! The registry of a member, and the metrics of events other than calls and peer traffic.

use crate::base::metrics::calls::CallFamilies;
use crate::base::metrics::peers::PeerFamilies;
use crate::base::metrics::registrar::{Registrar, latency_bounds};
use crate::base::metrics::stalls::AllStalls;
use prometheus::{
    Counter, Histogram, HistogramOpts, IntCounter, IntCounterVec, IntGauge, IntGaugeVec, Opts,
    Registry,
};
use std::sync::atomic::AtomicUsize;

/// The metrics by topic. The help text of each, in its constructor, is its documentation.
pub struct Metrics {
    pub node: NodeMetrics,
    pub disk: DiskMetrics,
    pub clients: ClientMetrics,
    pub calls: CallFamilies,
    pub peers: PeerFamilies,
    pub stalls: AllStalls,
    /// All of these that `/metrics` shows.
    pub registry: Registry,
}

/// The metrics that the node's thread updates.
pub struct NodeMetrics {
    pub leader_changes: IntCounter,
    pub pending_writes: IntGauge,
    /// The use of the budget for writes.
    pub admitted_bytes: AtomicUsize,
    pub expired_leases: IntCounter,
    pub busy_seconds: Counter,
}

/// The metrics of the log, checkpoints and repairs.
pub struct DiskMetrics {
    pub syncs: Histogram,
    pub logged_bytes: IntCounter,
    pub free_bytes: IntGauge,
    pub checkpoints: IntCounter,
    pub checkpoint_seconds: Counter,
    pub checkpoint_bytes: IntCounter,
    pub checkpoint_failures: IntCounter,
    pub installs: IntCounter,
    pub repairs: IntCounter,
    pub scrubbed_at: IntGauge,
}

/// The metrics of clients' requests, beyond those of each RPC.
pub struct ClientMetrics {
    pub received_bytes: IntCounter,
    pub sent_bytes: IntCounter,
    pub reads: IntCounter,
    pub failed_reads: IntCounter,
    pub failed_writes: IntCounter,
    pub renewals: IntCounter,
    pub slow_requests: IntCounterVec,
    pub slow_applies: IntCounter,
    pub watch_streams: IntGauge,
    pub watchers: IntGauge,
    pub delayed: IntCounter,
    pub over_quota: IntCounter,
    pub health_successes: IntCounter,
    pub health_failures: IntCounter,
    pub check_results: IntGaugeVec,
    pub checks: IntCounterVec,
}

impl Metrics {
    /// Creates the metrics of one member.
    pub fn new() -> Metrics {
        let new = Registrar(Registry::new());
        Metrics {
            node: NodeMetrics::new(&new),
            disk: DiskMetrics::new(&new),
            clients: ClientMetrics::new(&new),
            calls: CallFamilies::new(&new),
            peers: PeerFamilies::new(&new),
            stalls: AllStalls::default(),
            registry: new.0,
        }
    }
}

#[rustfmt::skip]
impl NodeMetrics {
    fn new(new: &Registrar) -> NodeMetrics {
        NodeMetrics {
            leader_changes: new.counter("etcd_server_leader_changes_seen_total", "Times that this member has found a leader."),
            pending_writes: new.gauge("etcd_server_proposals_pending", "Writes of this member's clients that are not yet applied."),
            admitted_bytes: AtomicUsize::new(0),
            expired_leases: new.counter("etcd_debugging_server_lease_expired_total", "Leases that this member found expired as the leader."),
            busy_seconds: new.register(Counter::new("raftkv_node_busy_seconds_total", "Time that the node thread spent on consensus and applying.")),
        }
    }
}

#[rustfmt::skip]
impl DiskMetrics {
    fn new(new: &Registrar) -> DiskMetrics {
        let syncs = HistogramOpts::new("etcd_disk_wal_fsync_duration_seconds", "Duration of a write to the log, with its sync.");
        DiskMetrics {
            syncs: new.register(Histogram::with_opts(syncs.buckets(latency_bounds()))),
            logged_bytes: new.counter("etcd_disk_wal_write_bytes_total", "Bytes of the entries that were written to the log."),
            free_bytes: new.gauge("raftkv_disk_free_bytes", "Free space on the disk of the data directory."),
            checkpoints: new.counter("raftkv_checkpoints_total", "Checkpoints that this member wrote."),
            checkpoint_seconds: new.register(Counter::new("raftkv_checkpoint_seconds_total", "Time that those checkpoints took, with their pauses.")),
            checkpoint_bytes: new.counter("raftkv_checkpoint_written_bytes_total", "Bytes that were written for those checkpoints."),
            checkpoint_failures: new.counter("raftkv_checkpoint_failures_total", "Checkpoints that could not be written or received."),
            installs: new.counter("raftkv_checkpoints_installed_total", "Checkpoints that this member received from peers to catch up."),
            repairs: new.counter("raftkv_repairs_total", "Corruptions found on the disk, at the start or later."),
            scrubbed_at: new.gauge("raftkv_scrub_success_timestamp_seconds", "Unix time at which all files were last found intact; 0 before."),
        }
    }
}

#[rustfmt::skip]
impl ClientMetrics {
    fn new(new: &Registrar) -> ClientMetrics {
        ClientMetrics {
            received_bytes: new.counter("etcd_network_client_grpc_received_bytes_total", "Bytes of messages from clients."),
            sent_bytes: new.counter("etcd_network_client_grpc_sent_bytes_total", "Bytes of messages to clients."),
            reads: new.counter("etcd_mvcc_range_total", "Ranges and read-only transactions that this member served."),
            failed_reads: new.counter("etcd_server_read_indexes_failed_total", "Linearizable reads that no leader confirmed in time."),
            failed_writes: new.counter("etcd_server_proposals_failed_total", "Writes that timed out, or found no leader."),
            renewals: new.counter("etcd_debugging_lease_renewed_total", "Lease renewals of this member's clients."),
            slow_requests: new.counters("raftkv_slow_requests_total", "Slow requests, by the largest part of their duration.", &["cause"]),
            slow_applies: new.counter("etcd_server_slow_apply_total", "Requests that spent longer than --warning-apply-duration on applying or reading."),
            watch_streams: new.gauge("etcd_debugging_mvcc_watch_stream_total", "Open watch streams."),
            watchers: new.gauge("etcd_debugging_mvcc_watcher_total", "Watchers."),
            delayed: new.counter("raftkv_rate_delayed_requests_total", "Requests that waited for their user's rate."),
            over_quota: new.counter("raftkv_prefix_quota_refusals_total", "Requests that were refused by the quota of a prefix."),
            health_successes: new.counter("etcd_server_health_success", "Requests for /health that passed."),
            health_failures: new.counter("etcd_server_health_failures", "Requests for /health that failed."),
            check_results: new.register(IntGaugeVec::new(Opts::new("etcd_server_healthcheck", "The last result of a check of /livez or /readyz: 1 if it passed."), &["type", "name"])),
            checks: new.counters("etcd_server_healthchecks_total", "Checks of /livez and /readyz.", &["type", "name", "status"]),
        }
    }
}

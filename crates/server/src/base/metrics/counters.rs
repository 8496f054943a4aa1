//! The registry of the process, and the metrics of events other than calls and peer traffic.

use prometheus::core::Collector;
use prometheus::{
    Counter, Histogram, HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge,
    IntGaugeVec, Opts, Registry,
};
use proto::monitor::Durations;
use std::sync::LazyLock;
use std::sync::atomic::AtomicUsize;

/// All metrics that are counted as they happen.
pub static REGISTRY: LazyLock<Registry> = LazyLock::new(Registry::new);

/// The metrics of this process.
pub static METRICS: LazyLock<Metrics> = LazyLock::new(Metrics::new);

/// The metrics by topic. The help text of each, in its constructor, is its documentation.
pub struct Metrics {
    pub node: NodeMetrics,
    pub disk: DiskMetrics,
    pub clients: ClientMetrics,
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
    /// The use of the budget for watchers.
    pub watcher_bytes: AtomicUsize,
    pub health_successes: IntCounter,
    pub health_failures: IntCounter,
    pub check_results: IntGaugeVec,
    pub checks: IntCounterVec,
}

impl Metrics {
    fn new() -> Metrics {
        Metrics {
            node: NodeMetrics::new(),
            disk: DiskMetrics::new(),
            clients: ClientMetrics::new(),
        }
    }
}

#[rustfmt::skip]
impl NodeMetrics {
    fn new() -> NodeMetrics {
        NodeMetrics {
            leader_changes: counter("etcd_server_leader_changes_seen_total", "Times that this member has found a leader."),
            pending_writes: gauge("etcd_server_proposals_pending", "Writes of this member's clients that are not yet applied."),
            admitted_bytes: AtomicUsize::new(0),
            expired_leases: counter("etcd_debugging_server_lease_expired_total", "Leases that this member found expired as the leader."),
            busy_seconds: register(Counter::new("raftkv_node_busy_seconds_total", "Time that the node thread spent on consensus and applying.")),
        }
    }
}

#[rustfmt::skip]
impl DiskMetrics {
    fn new() -> DiskMetrics {
        let syncs = HistogramOpts::new("etcd_disk_wal_fsync_duration_seconds", "Duration of a write to the log, with its sync.");
        DiskMetrics {
            syncs: register(Histogram::with_opts(syncs.buckets(latency_bounds()))),
            logged_bytes: counter("etcd_disk_wal_write_bytes_total", "Bytes of the entries that were written to the log."),
            free_bytes: gauge("raftkv_disk_free_bytes", "Free space on the disk of the data directory."),
            checkpoints: counter("raftkv_checkpoints_total", "Checkpoints that this member wrote."),
            checkpoint_seconds: register(Counter::new("raftkv_checkpoint_seconds_total", "Time that those checkpoints took, with their pauses.")),
            checkpoint_bytes: counter("raftkv_checkpoint_written_bytes_total", "Bytes that were written for those checkpoints."),
            checkpoint_failures: counter("raftkv_checkpoint_failures_total", "Checkpoints that could not be written or received."),
            installs: counter("raftkv_checkpoints_installed_total", "Checkpoints that this member received from peers to catch up."),
            repairs: counter("raftkv_repairs_total", "Corruptions found on the disk, at the start or later."),
            scrubbed_at: gauge("raftkv_scrub_success_timestamp_seconds", "Unix time at which all files were last found intact; 0 before."),
        }
    }
}

#[rustfmt::skip]
impl ClientMetrics {
    fn new() -> ClientMetrics {
        ClientMetrics {
            received_bytes: counter("etcd_network_client_grpc_received_bytes_total", "Bytes of messages from clients."),
            sent_bytes: counter("etcd_network_client_grpc_sent_bytes_total", "Bytes of messages to clients."),
            reads: counter("etcd_mvcc_range_total", "Ranges and read-only transactions that this member served."),
            failed_reads: counter("etcd_server_read_indexes_failed_total", "Linearizable reads that no leader confirmed in time."),
            failed_writes: counter("etcd_server_proposals_failed_total", "Writes that timed out, or found no leader."),
            renewals: counter("etcd_debugging_lease_renewed_total", "Lease renewals of this member's clients."),
            slow_requests: counters("raftkv_slow_requests_total", "Slow requests, by the largest part of their duration.", &["cause"]),
            slow_applies: counter("etcd_server_slow_apply_total", "Requests that spent longer than --warning-apply-duration on applying or reading."),
            watch_streams: gauge("etcd_debugging_mvcc_watch_stream_total", "Open watch streams."),
            watchers: gauge("etcd_debugging_mvcc_watcher_total", "Watchers."),
            watcher_bytes: AtomicUsize::new(0),
            health_successes: counter("etcd_server_health_success", "Requests for /health that passed."),
            health_failures: counter("etcd_server_health_failures", "Requests for /health that failed."),
            check_results: register(IntGaugeVec::new(Opts::new("etcd_server_healthcheck", "The last result of a check of /livez or /readyz: 1 if it passed."), &["type", "name"])),
            checks: counters("etcd_server_healthchecks_total", "Checks of /livez and /readyz.", &["type", "name", "status"]),
        }
    }
}

/// Returns the buckets of etcd's histograms for requests and syncs, 1 ms to 8 s, and three below.
pub(super) fn latency_bounds() -> Vec<f64> {
    (-3..14).map(|power| 0.001 * 2f64.powi(power)).collect()
}

/// Adds up the series of a histogram that has the [`latency_bounds`].
pub fn durations_of(histogram: &dyn Collector) -> Durations {
    let bounds = latency_bounds();
    let mut sum = Durations { counts: vec![0; bounds.len()], bounds, ..Durations::default() };
    for series in histogram.collect().iter().flat_map(|family| family.get_metric()) {
        let series = series.get_histogram();
        sum.count += series.get_sample_count();
        sum.sum_seconds += series.get_sample_sum();
        for (count, bucket) in sum.counts.iter_mut().zip(series.get_bucket()) {
            *count += bucket.cumulative_count();
        }
    }
    sum
}

pub(super) fn counters(name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
    register(IntCounterVec::new(Opts::new(name, help), labels))
}

pub(super) fn histograms(
    name: &str,
    help: &str,
    labels: &[&str],
    bounds: Vec<f64>,
) -> HistogramVec {
    register(HistogramVec::new(HistogramOpts::new(name, help).buckets(bounds), labels))
}

fn counter(name: &str, help: &str) -> IntCounter {
    register(IntCounter::new(name, help))
}

fn gauge(name: &str, help: &str) -> IntGauge {
    register(IntGauge::new(name, help))
}

fn register<M: Collector + Clone + 'static>(metric: prometheus::Result<M>) -> M {
    let metric = metric.expect("its names are valid");
    REGISTRY.register(Box::new(metric.clone())).expect("its name is used once");
    metric
}

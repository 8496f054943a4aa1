//! The metrics of the traffic with each peer.

use super::counters::{counters, histograms};
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec};
use raft::NodeId;
use std::sync::LazyLock;

/// The counters, in the order of the fields of [`PeerMetrics`].
#[rustfmt::skip]
static COUNTERS: LazyLock<[IntCounterVec; 3]> = LazyLock::new(|| [
    counters("etcd_network_peer_sent_bytes_total", "Bytes sent to a peer.", &["To"]),
    counters("etcd_network_peer_received_bytes_total", "Bytes received from a peer.", &["From"]),
    counters("etcd_network_peer_sent_failures_total", "Failed attempts to connect to a peer.", &["To"]),
]);

static ROUND_TRIPS: LazyLock<HistogramVec> = LazyLock::new(|| {
    let name = "etcd_network_peer_round_trip_time_seconds";
    let bounds = (0..16).map(|power| 0.0001 * 2f64.powi(power)).collect();
    histograms(name, "Round trip of a ping on the connection to a peer.", &["To"], bounds)
});

/// The series of one peer.
pub struct PeerMetrics {
    pub sent_bytes: IntCounter,
    pub received_bytes: IntCounter,
    pub failures: IntCounter,
    pub round_trips: Histogram,
}

impl PeerMetrics {
    /// Returns the series of a peer, and creates them the first time.
    pub fn of(peer: NodeId) -> PeerMetrics {
        let labels = [format!("{:x}", peer.0)];
        let [sent_bytes, received_bytes, failures] =
            COUNTERS.each_ref().map(|family| family.with_label_values(&labels));
        let round_trips = ROUND_TRIPS.with_label_values(&labels);
        PeerMetrics { sent_bytes, received_bytes, failures, round_trips }
    }

    /// Removes the series of a peer that has left the cluster.
    pub fn remove(peer: NodeId) {
        let labels = [format!("{:x}", peer.0)];
        for family in COUNTERS.iter() {
            let _ = family.remove_label_values(&labels);
        }
        let _ = ROUND_TRIPS.remove_label_values(&labels);
    }
}

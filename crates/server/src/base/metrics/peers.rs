//! The metrics of the traffic with each peer.

use crate::base::metrics::registrar::Registrar;
use prometheus::{Histogram, HistogramVec, IntCounter, IntCounterVec};
use raft::NodeId;

/// The metrics of all peers.
pub struct PeerFamilies {
    /// In the order of the fields of [`PeerMetrics`].
    counters: [IntCounterVec; 3],
    round_trips: HistogramVec,
}

/// The series of one peer.
pub struct PeerMetrics {
    pub sent_bytes: IntCounter,
    pub received_bytes: IntCounter,
    pub failures: IntCounter,
    pub round_trips: Histogram,
}

impl PeerFamilies {
    #[rustfmt::skip]
    pub(super) fn new(new: &Registrar) -> PeerFamilies {
        let bounds = (0..16).map(|power| 0.0001 * 2f64.powi(power)).collect();
        PeerFamilies {
            counters: [
                new.counters("etcd_network_peer_sent_bytes_total", "Bytes sent to a peer.", &["To"]),
                new.counters("etcd_network_peer_received_bytes_total", "Bytes received from a peer.", &["From"]),
                new.counters("etcd_network_peer_sent_failures_total", "Failed attempts to connect to a peer.", &["To"]),
            ],
            round_trips: new.histograms("etcd_network_peer_round_trip_time_seconds", "Round trip of a ping on the connection to a peer.", &["To"], bounds),
        }
    }

    /// Returns the series of a peer, and creates them the first time.
    pub fn of(&self, peer: NodeId) -> PeerMetrics {
        let labels = [format!("{:x}", peer.0)];
        let [sent_bytes, received_bytes, failures] =
            self.counters.each_ref().map(|family| family.with_label_values(&labels));
        let round_trips = self.round_trips.with_label_values(&labels);
        PeerMetrics { sent_bytes, received_bytes, failures, round_trips }
    }

    /// Removes the series of a peer that has left the cluster.
    pub fn remove(&self, peer: NodeId) {
        let labels = [format!("{:x}", peer.0)];
        for family in &self.counters {
            let _ = family.remove_label_values(&labels);
        }
        let _ = self.round_trips.remove_label_values(&labels);
    }
}

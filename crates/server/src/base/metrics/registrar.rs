//! Creates metrics in the registry of a member.

use prometheus::core::Collector;
use prometheus::{
    HistogramOpts, HistogramVec, IntCounter, IntCounterVec, IntGauge, Opts, Registry,
};
use proto::monitor::Durations;

/// A registry that is being filled.
pub(super) struct Registrar(pub(super) Registry);

impl Registrar {
    pub(super) fn counters(&self, name: &str, help: &str, labels: &[&str]) -> IntCounterVec {
        self.register(IntCounterVec::new(Opts::new(name, help), labels))
    }

    pub(super) fn histograms(
        &self,
        name: &str,
        help: &str,
        labels: &[&str],
        bounds: Vec<f64>,
    ) -> HistogramVec {
        self.register(HistogramVec::new(HistogramOpts::new(name, help).buckets(bounds), labels))
    }

    pub(super) fn counter(&self, name: &str, help: &str) -> IntCounter {
        self.register(IntCounter::new(name, help))
    }

    pub(super) fn gauge(&self, name: &str, help: &str) -> IntGauge {
        self.register(IntGauge::new(name, help))
    }

    pub(super) fn register<M: Collector + Clone + 'static>(
        &self,
        metric: prometheus::Result<M>,
    ) -> M {
        let metric = metric.expect("its names are valid");
        self.0.register(Box::new(metric.clone())).expect("its name is used once");
        metric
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

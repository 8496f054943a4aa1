//! The metrics of each RPC. A series appears when it is first used, except those that dashboards
//! and alerts divide or subtract.

use crate::base::metrics::durations_of;
use crate::base::metrics::registrar::{Registrar, latency_bounds};
use prometheus::{DEFAULT_BUCKETS, Histogram, HistogramVec, IntCounter, IntCounterVec};
use std::sync::OnceLock;
use std::time::Duration;
use tonic::Code;

/// The names of gRPC's status codes in Go, by number.
#[rustfmt::skip]
const CODES: [&str; 17] = [
    "OK", "Canceled", "Unknown", "InvalidArgument", "DeadlineExceeded", "NotFound", "AlreadyExists",
    "PermissionDenied", "ResourceExhausted", "FailedPrecondition", "Aborted", "OutOfRange",
    "Unimplemented", "Internal", "Unavailable", "DataLoss", "Unauthenticated",
];

/// The metrics with their labels still open.
#[derive(Clone)]
pub struct CallFamilies {
    started: IntCounterVec,
    handled: IntCounterVec,
    received: IntCounterVec,
    sent: IntCounterVec,
    handling: HistogramVec,
    durations: HistogramVec,
}

#[rustfmt::skip]
impl CallFamilies {
    /// Returns the durations of all requests on keys.
    pub fn request_durations(&self) -> proto::monitor::Durations {
        durations_of(&self.durations)
    }

    pub(super) fn new(new: &Registrar) -> CallFamilies {
        let labels = ["grpc_type", "grpc_service", "grpc_method", "grpc_code"];
        let rpc = &labels[..3];
        CallFamilies {
            started: new.counters("grpc_server_started_total", "Calls that began, over gRPC or the gateway.", rpc),
            handled: new.counters("grpc_server_handled_total", "Calls that ended, by status.", &labels),
            received: new.counters("grpc_server_msg_received_total", "Messages received on streams.", rpc),
            sent: new.counters("grpc_server_msg_sent_total", "Messages sent on streams.", rpc),
            handling: new.histograms("grpc_server_handling_seconds", "Duration of calls; only with --metrics=extensive.", rpc, DEFAULT_BUCKETS.to_vec()),
            durations: new.histograms("etcd_server_request_duration_seconds", "Duration of ranges, puts, deletes and transactions.", &["type", "success"], latency_bounds()),
        }
    }
}

/// The directions in which an RPC streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RpcType {
    /// None.
    Unary,
    /// To the client.
    ServerStream,
    /// Both.
    BidiStream,
}

/// The series of one RPC.
pub struct RpcMetrics {
    /// The method's name, without its service.
    pub method: &'static str,
    /// Whether a long call is reported as slow. Streams, locks and maintenance take long by design.
    pub may_be_slow: bool,
    labels: [&'static str; 3],
    families: CallFamilies,
    started: OnceLock<IntCounter>,
    handled: [OnceLock<IntCounter>; CODES.len()],
    /// Messages received and sent, if it streams.
    messages: Option<OnceLock<[IntCounter; 2]>>,
    handling: OnceLock<Histogram>,
    /// Durations of failures and of successes, if it is a request on keys.
    durations: Option<[OnceLock<Histogram>; 2]>,
}

impl RpcMetrics {
    /// Creates the series of an RPC.
    pub fn new(
        families: &CallFamilies,
        service: &'static str,
        method: &'static str,
        kind: RpcType,
    ) -> RpcMetrics {
        let type_name = match kind {
            RpcType::Unary => "unary",
            RpcType::ServerStream => "server_stream",
            RpcType::BidiStream => "bidi_stream",
        };
        let is_on_keys = matches!(method, "Range" | "Put" | "DeleteRange" | "Txn");
        let is_common = is_on_keys || kind == RpcType::BidiStream;
        let metrics = RpcMetrics {
            method,
            may_be_slow: is_on_keys || service == "etcdserverpb.Lease" && kind == RpcType::Unary,
            labels: [type_name, service, method],
            families: families.clone(),
            started: OnceLock::new(),
            handled: Default::default(),
            messages: (kind != RpcType::Unary).then(OnceLock::new),
            handling: OnceLock::new(),
            durations: is_on_keys.then(Default::default),
        };
        if is_common {
            let _ =
                (metrics.started(), [Code::Ok, Code::Unavailable].map(|it| metrics.handled(it)));
        }
        metrics
    }

    /// Returns whether a call has one message each way.
    pub fn is_unary(&self) -> bool {
        self.messages.is_none()
    }

    /// Counts the beginning of a call.
    pub fn note_start(&self) {
        self.started().inc();
    }

    /// Counts the end of a call. `is_extensive` adds it to a histogram of this RPC's own.
    pub fn note_end(&self, code: Code, duration: Duration, is_extensive: bool) {
        self.handled(code).inc();
        let (seconds, is_ok) = (duration.as_secs_f64(), code == Code::Ok);
        if let Some(durations) = &self.durations {
            let labels = [self.method, if is_ok { "true" } else { "false" }];
            let create = || self.families.durations.with_label_values(&labels);
            durations[usize::from(is_ok)].get_or_init(create).observe(seconds);
        }
        if is_extensive {
            let create = || self.families.handling.with_label_values(&self.labels);
            self.handling.get_or_init(create).observe(seconds);
        }
    }

    /// Counts messages of a stream.
    pub fn note_messages(&self, received: u64, sent: u64) {
        let Some(messages) = &self.messages else { return };
        let series = |family: &IntCounterVec| family.with_label_values(&self.labels);
        let counters =
            messages.get_or_init(|| [&self.families.received, &self.families.sent].map(series));
        counters[0].inc_by(received);
        counters[1].inc_by(sent);
    }

    fn started(&self) -> &IntCounter {
        self.started.get_or_init(|| self.families.started.with_label_values(&self.labels))
    }

    fn handled(&self, code: Code) -> &IntCounter {
        self.handled[code as usize].get_or_init(|| {
            let [kind, service, method] = self.labels;
            self.families.handled.with_label_values(&[kind, service, method, code_name(code)])
        })
    }
}

/// Returns the name of a status code, as etcd's metrics have it.
pub fn code_name(code: Code) -> &'static str {
    CODES[code as usize]
}

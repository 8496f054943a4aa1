//! The record of a call, from which its metrics and the report of a slow request are made.

use crate::base::limits::RECORDED_KEY_BYTES;
use crate::base::metrics::{Metrics, RpcMetrics, RpcType};
use crate::rpc::call::caller::{Caller, Client};
use crate::rpc::call::load::LoadCounter;
use crate::rpc::call::slow::{Parts, SlowRequests, Stage};
use crate::settings::monitoring::MonitoringConfig;
use bytes::Bytes;
use replica::Actor;
use std::sync::Arc;
use std::time::Instant;
use tonic::Code;

/// The records of all calls at a member.
pub struct CallRecorder {
    pub(super) metrics: Arc<Metrics>,
    config: MonitoringConfig,
    pub load: LoadCounter,
    pub slow: SlowRequests,
}

/// The records of one RPC at a member.
pub struct RpcRecorder {
    pub(super) metrics: RpcMetrics,
    pub(super) calls: Arc<CallRecorder>,
}

impl CallRecorder {
    /// Creates empty records.
    pub fn new(metrics: &Arc<Metrics>, config: MonitoringConfig) -> Arc<CallRecorder> {
        let (load, slow) = (LoadCounter::new(), SlowRequests::new(metrics));
        Arc::new(CallRecorder { metrics: Arc::clone(metrics), config, load, slow })
    }

    /// Creates the records of an RPC.
    pub fn of_rpc(
        self: &Arc<Self>,
        service: &'static str,
        name: &'static str,
        kind: RpcType,
    ) -> Arc<RpcRecorder> {
        let metrics = RpcMetrics::new(&self.metrics.calls, service, name, kind);
        Arc::new(RpcRecorder { metrics, calls: Arc::clone(self) })
    }
}

/// The method and the client of a call.
#[derive(Clone)]
pub struct Origin {
    pub rpc: Arc<RpcRecorder>,
    pub client: Arc<Client>,
    /// Empty unless the client was identified.
    pub user: Bytes,
}

/// The record of a call in flight. The clock is read at its beginning and its end, and otherwise
/// only when it leaves the fast path.
pub(super) struct CallRecord {
    pub(super) origin: Origin,
    began: Instant,
    stage: Stage,
    stage_began: Instant,
    /// The durations of the earlier stages, if there were any.
    earlier: Option<Box<Parts>>,
    key: [u8; RECORDED_KEY_BYTES],
    key_len: usize,
    pub(super) received_bytes: usize,
    pub(super) sent_bytes: usize,
}

impl CallRecord {
    /// Begins the record of a call, unless its method is not one of a client port.
    pub(super) fn begin(caller: &mut Caller) -> Option<Box<CallRecord>> {
        let (rpc, began) = (caller.rpc.take()?, Instant::now());
        rpc.metrics.note_start();
        Some(Box::new(CallRecord {
            origin: Origin { rpc, client: Arc::clone(&caller.client), user: Bytes::new() },
            began,
            stage: Stage::Write,
            stage_began: began,
            earlier: None,
            key: [0; RECORDED_KEY_BYTES],
            key_len: 0,
            received_bytes: 0,
            sent_bytes: 0,
        }))
    }

    pub(super) fn note_actor(&mut self, actor: &Actor) {
        if let Actor::User { name, .. } = actor {
            self.origin.user = name.clone();
        }
    }

    /// Copies the beginning of a key, so that the record does not retain the request.
    pub(super) fn note_key(&mut self, key: &[u8]) {
        self.key_len = key.len().min(RECORDED_KEY_BYTES);
        self.key[..self.key_len].copy_from_slice(&key[..self.key_len]);
    }

    /// Corrects the current stage, without reading the clock.
    pub(super) fn rename_stage(&mut self, stage: Stage) {
        self.stage = stage;
    }

    /// Ends the current stage, and begins another.
    pub(super) fn enter(&mut self, stage: Stage) {
        if self.origin.rpc.metrics.may_be_slow && stage != self.stage {
            let now = Instant::now();
            let stalls = &self.origin.rpc.calls.metrics.stalls;
            self.earlier.get_or_insert_default().add(stalls, self.stage, self.stage_began, now);
            (self.stage, self.stage_began) = (stage, now);
        }
    }

    /// Counts the call, and reports it if it was slow.
    pub(super) fn end(&mut self, code: Code) {
        let (now, config) = (Instant::now(), &self.origin.rpc.calls.config);
        let duration = now - self.began;
        self.origin.rpc.metrics.note_end(code, duration, config.is_extensive);
        let counts =
            [self.origin.rpc.metrics.is_unary().into(), self.received_bytes, self.sent_bytes];
        self.origin.note_traffic(&self.key[..self.key_len], counts);
        if self.origin.rpc.metrics.may_be_slow
            && duration >= config.slow_apply.min(config.slow_request)
        {
            self.report_if_slow(code, now);
        }
    }

    #[cold]
    fn report_if_slow(&mut self, code: Code, now: Instant) {
        let (calls, duration) = (&self.origin.rpc.calls, now - self.began);
        let config = &calls.config;
        let mut parts = self.earlier.take().unwrap_or_default();
        parts.add(&calls.metrics.stalls, self.stage, self.stage_began, now);
        let is_slow_apply = parts.apply >= config.slow_apply;
        calls.metrics.clients.slow_applies.inc_by(is_slow_apply.into());
        if is_slow_apply || duration >= config.slow_request {
            let Origin { rpc, client, user } = &self.origin;
            calls.slow.report(
                (rpc.metrics.method, code),
                (client, user),
                &self.key[..self.key_len],
                &parts,
            );
        }
    }
}

impl Origin {
    /// Counts a message that was received on a stream.
    pub(super) fn note_received(&self, bytes: usize) {
        self.rpc.metrics.note_messages(1, 0);
        self.note_traffic(&[], [1, bytes, 0]);
    }

    /// Counts requests, received bytes and sent bytes.
    pub(super) fn note_traffic(
        &self,
        key: &[u8],
        counts @ [_, received_bytes, sent_bytes]: [usize; 3],
    ) {
        self.rpc.calls.load.note(self, key, counts);
        let clients = &self.rpc.calls.metrics.clients;
        clients.received_bytes.inc_by(received_bytes as u64);
        clients.sent_bytes.inc_by(sent_bytes as u64);
    }
}

//! The record of a call, from which its metrics, its audit record and the report of a slow request
//! are made.

use crate::base::limits::RECORDED_KEY_BYTES;
use crate::base::metrics::{Metrics, RpcMetrics, RpcType};
use crate::net::budget::account::Priority;
use crate::rpc::call::audit::{AuditLog, Audited, Kind, Subject, without_password};
use crate::rpc::call::caller::{Caller, Client};
use crate::rpc::call::load::LoadCounter;
use crate::rpc::call::slow::{Parts, SlowRequests, Stage};
use crate::rpc::call::waiting_calls::{CallSummary, Wait};
use crate::settings::monitoring::MonitoringConfig;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Instant;
use tonic::{Code, Status};

/// The records of all calls at a member.
pub struct CallRecorder {
    pub(super) metrics: Arc<Metrics>,
    config: MonitoringConfig,
    pub load: LoadCounter,
    pub slow: SlowRequests,
    audit: Option<AuditLog>,
}

/// The records of one RPC at a member.
pub struct RpcRecorder {
    pub(super) service: &'static str,
    pub(super) traits: RpcTraits,
    pub(super) metrics: RpcMetrics,
    pub(super) calls: Arc<CallRecorder>,
}

/// The properties of an RPC that decide about its budgets, rates and audit records.
#[derive(Clone, Copy)]
pub struct RpcTraits {
    pub priority: Priority,
    /// The kind of its calls, unless `describe` finds another one.
    pub kind: Kind,
    /// Adds the things that a request names to a subject.
    pub describe: fn(Bytes, &mut Subject),
}

impl RpcTraits {
    /// The traits of an RPC that names nothing and changes nothing.
    pub const PLAIN: RpcTraits =
        RpcTraits { priority: Priority::Normal, kind: Kind::Other, describe: |_, _| () };

    pub(super) fn subject(&self, request: Option<&Bytes>) -> Subject {
        let mut subject = Subject { kind: self.kind, ..Subject::default() };
        request.inspect(|request| (self.describe)(Bytes::clone(request), &mut subject));
        subject
    }
}

impl RpcRecorder {
    /// Returns the name of the method, such as `Put`.
    pub fn method(&self) -> &'static str {
        self.metrics.method
    }

    /// Returns whether its calls have one message each way.
    pub fn is_unary(&self) -> bool {
        self.metrics.is_unary()
    }
}

impl CallRecorder {
    /// Creates empty records.
    pub fn new(
        metrics: &Arc<Metrics>,
        config: MonitoringConfig,
        audit: Option<AuditLog>,
    ) -> Arc<CallRecorder> {
        let (load, slow) = (LoadCounter::new(), SlowRequests::new(metrics));
        Arc::new(CallRecorder { metrics: Arc::clone(metrics), config, load, slow, audit })
    }

    /// Creates the records of an RPC.
    pub fn of_rpc(
        self: &Arc<Self>,
        service: &'static str,
        name: &'static str,
        kind: RpcType,
        traits: RpcTraits,
    ) -> Arc<RpcRecorder> {
        let metrics = RpcMetrics::new(&self.metrics.calls, service, name, kind);
        Arc::new(RpcRecorder { service, traits, metrics, calls: Arc::clone(self) })
    }
}

/// The method and the client of a call.
#[derive(Clone)]
pub struct Origin {
    pub rpc: Arc<RpcRecorder>,
    pub client: Arc<Client>,
    /// Empty unless the client was identified.
    pub user: Bytes,
    /// `None` without an audit log.
    pub audited: Option<Arc<Audited>>,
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
        caller.note_user_agent();
        let audited = rpc.calls.audit.as_ref().map(|_| Arc::default());
        Some(Box::new(CallRecord {
            origin: Origin { rpc, client: Arc::clone(&caller.client), user: Bytes::new(), audited },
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

    /// Copies the beginning of a key, so that the record does not retain the request.
    pub(super) fn note_key(&mut self, key: &[u8]) {
        self.key_len = key.len().min(RECORDED_KEY_BYTES);
        self.key[..self.key_len].copy_from_slice(&key[..self.key_len]);
    }

    /// Lists the call among the waiting ones of its connection, until the result is dropped.
    pub(super) fn begin_wait(&self) -> Option<Wait> {
        // Otherwise every list of waiting calls would show its own request.
        if self.origin.rpc.service == "raftkv.clients.v1.Clients" {
            return None;
        }
        let CallRecord { began, key, key_len, .. } = *self;
        let call = CallSummary { method: self.origin.rpc.method(), began, key, key_len };
        Some(Wait::begin(&self.origin.client, call))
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
    pub(super) fn end(&mut self, code: Code, result: Result<(), &Status>) {
        if let (Some(log), Some(audited)) = (&self.origin.rpc.calls.audit, &self.origin.audited) {
            self.origin.audit_call(log, audited, result);
        }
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
            let Origin { rpc, client, user, .. } = &self.origin;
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
    /// Returns the priority of the call.
    pub fn priority(&self) -> Priority {
        self.rpc.traits.priority
    }

    /// Keeps the only request of a call for its audit record.
    #[inline]
    pub(super) fn note_request(&self, request: &Bytes) {
        self.audited.as_ref().inspect(|audited| _ = audited.request.set(request.clone()));
    }

    /// Keeps the revision of a call for its audit record. The first one counts.
    #[inline]
    pub fn note_revision(&self, revision: impl FnOnce() -> Option<i64>) {
        if let Some(audited) = &self.audited
            && let Some(revision) = audited.revision.get().copied().or_else(revision)
        {
            _ = audited.revision.set(revision);
        }
    }

    /// Keeps the id of the lease that a call grants, for its audit record.
    pub fn note_lease(&self, id: i64) {
        self.audited.as_ref().inspect(|audited| _ = audited.lease.set(id));
    }

    fn audit_call(&self, log: &AuditLog, audited: &Audited, result: Result<(), &Status>) {
        let traits = &self.rpc.traits;
        // A request can only lower the kind of its RPC, so most reads are never decoded.
        if log.covers(traits.kind, result) {
            let mut subject = traits.subject(audited.request.get());
            subject
                .details
                .extend(audited.lease.get().map(|id| ("lease", format!("{id:x}").into())));
            if let Some(name) = &subject.login {
                let is_known = result.is_ok() || audited.known_user.get().is_some();
                let name = if is_known { name } else { without_password(name) };
                subject.details.push(("name", name.to_owned().into()));
            }
            if log.covers(subject.kind, result) {
                let outcome = (audited.revision.get().copied(), audited.take_effects());
                log.record(self, &subject, outcome, result);
            }
        }
    }

    /// Records a request that was denied before it became a call.
    pub fn audit_denial(&self, status: &Status) {
        if let Some(log) = &self.rpc.calls.audit {
            log.record(self, &Subject::default(), (None, None), Err(status));
        }
    }

    /// Records a read of a range that one request of a stream asks for.
    pub fn audit_read(&self, op: &'static str, span: [&Bytes; 2], result: Result<(), &Status>) {
        if let Some(log) = self.rpc.calls.audit.as_ref().filter(|it| it.covers(Kind::Read, result))
        {
            let keys = vec![(op, span[0].clone(), span[1].clone())];
            log.record(self, &Subject { keys, ..Subject::default() }, (None, None), result);
        }
    }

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

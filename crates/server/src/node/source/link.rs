//! The connection to the source that a member's clients share, and the lag that it measures.

use super::{Credentials, FollowHost, SourceConnection};
use crate::base::limits::{RELAY_WINDOW_BYTES, SOURCE_PROBE_INTERVAL, SOURCE_PROBES_MAX};
use crate::node::shared::Shared;
use crate::rpc::call::decode;
use crate::settings::follow::FollowConfig;
use follow::{Member as _, Source};
use prost::Message as _;
use proto::etcdserverpb::{RangeRequest, RangeResponse};
use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tonic::Status;

type Connected = Arc<Source<SourceConnection>>;

/// The connection, and what it has found.
#[derive(Default)]
pub struct Link {
    source: watch::Sender<Option<Connected>>,
    /// Locked for a copy or one change.
    probes: Mutex<Probes>,
    /// The beginning of the last read for clients, and its result. Held during the next one.
    last_read: tokio::sync::Mutex<Option<(Instant, Option<i64>)>>,
}

#[derive(Default)]
struct Probes {
    /// The times and the source's revisions that the store has not reached, and the last one.
    pending: VecDeque<(Instant, i64)>,
    last: Option<(Instant, i64)>,
    failure: Option<String>,
    is_source_fenced: bool,
}

/// A member's distance from the source.
pub struct Lag {
    /// The source's revision when it last responded, or 0.
    pub source_revision: i64,
    /// The age of the oldest such revision that the store lacks, or of the last if the source is silent.
    pub time: Duration,
    /// The reason why the source does not respond.
    pub failure: Option<String>,
    /// Whether the source is a Raft-KV with a fence that is not this cluster's.
    pub is_source_fenced: bool,
}

impl Link {
    /// Keeps a connection while this cluster needs its source, and probes it.
    pub async fn maintain(&self, service: &Shared, config: &FollowConfig) {
        let host = FollowHost { service, config, window: RELAY_WINDOW_BYTES };
        // Members begin with different URLs.
        for attempt in service.setup.cluster.own.0 % 1024.. {
            host.until(|_| service.needs_source(&service.published.load())).await;
            let Err(error) = self.probe(&host, attempt).await else { continue };
            self.source.send_replace(None).inspect(|it| it.connection.close());
            let is_new = self.lock().failure.replace(error.to_string()).is_none();
            tokio::time::sleep(if is_new { Duration::ZERO } else { SOURCE_PROBE_INTERVAL / 5 })
                .await;
        }
    }

    /// Returns once the source is no longer needed. Calls in flight keep their connection.
    async fn probe(&self, host: &FollowHost<'_>, attempt: u64) -> Result<(), follow::Error> {
        let (service, mut source) = (host.service, Source::any(host, attempt).await?);
        source.connection.has_ordered_progress = source.has_ordered_progress().await;
        let source = Arc::new(source);
        while service.needs_source(&service.published.load()) {
            source.require(service.published.load().cluster.following.source)?;
            self.source.send_if_modified(|shared| shared.replace(Arc::clone(&source)).is_none());
            let probe = (Instant::now(), source.revision().await?);
            self.note(probe, service);
            let is_fenced = source.has_foreign_fence(host).await?;
            self.lock().is_source_fenced = is_fenced;
            let due = Instant::now() + SOURCE_PROBE_INTERVAL;
            while Instant::now() < due && !source.connection.is_closed() {
                tokio::time::sleep(SOURCE_PROBE_INTERVAL / 20).await;
            }
        }
        self.source.send_replace(None);
        *self.lock() = Probes::default();
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, Probes> {
        self.probes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn note(&self, probe: (Instant, i64), service: &Shared) {
        self.lag(service);
        let probes = &mut *self.lock();
        (probes.last, probes.failure) = (Some(probe), None);
        if probes.pending.len() < SOURCE_PROBES_MAX {
            probes.pending.push_back(probe);
        }
    }

    /// Returns this member's lag.
    pub fn lag(&self, service: &Shared) -> Lag {
        let (state, probes) = (service.published.load(), &mut *self.lock());
        let reached = if state.is_view_whole { state.view.revision().0 } else { 0 };
        probes.pending.retain(|(_, revision)| *revision > reached);
        let silent = probes.last.filter(|(_, it)| probes.failure.is_some() || *it > reached);
        Lag {
            source_revision: probes.last.map_or(0, |(_, revision)| revision),
            time: probes
                .pending
                .front()
                .copied()
                .or(silent)
                .map(|(at, _)| at.elapsed())
                .unwrap_or_default(),
            failure: probes.failure.clone(),
            is_source_fenced: probes.is_source_fenced && probes.failure.is_none(),
        }
    }

    /// Waits for a connection, for at most a request's time.
    ///
    /// # Errors
    /// When there is none. Nothing was sent.
    pub async fn source(&self, service: &Shared) -> Result<Connected, Status> {
        let (mut source, limit) = (self.source.subscribe(), service.config.request_timeout());
        let is_open =
            |it: &Option<Connected>| it.as_ref().is_some_and(|it| !it.connection.is_closed());
        let found = tokio::time::timeout(limit, source.wait_for(is_open)).await;
        found.ok().and_then(Result::ok).and_then(|it| it.clone()).ok_or_else(|| {
            Status::unavailable("raft-kv: the cluster that this one follows does not respond")
        })
    }

    /// Returns a revision that the source had after the call began. Concurrent calls share one read.
    /// `None` if it does not confirm one. A fenced Raft-KV does not, because it may have a successor.
    pub async fn current_revision(&self, service: &Shared) -> Option<i64> {
        let (arrived, mut last) = (Instant::now(), self.last_read.lock().await);
        if let Some((_, result)) = last.as_ref().filter(|(began, _)| *began > arrived) {
            return *result;
        }
        let (began, key) = (Instant::now(), "raft-kv/follow".into());
        let request = RangeRequest { key, count_only: true, ..Default::default() }.encode_to_vec();
        let read = async {
            let (source, call) =
                (self.source(service).await?, ("/etcdserverpb.KV/Range", Default::default()));
            let mut responses =
                source.connection.request(call, &Credentials::Root, (&request, false)).await?;
            let response: RangeResponse = decode(responses.bytes().await?.fields)?;
            responses.end().await.map(|()| response.header.unwrap_or_default().revision)
        };
        last.insert((began, read.await.ok())).1
    }
}

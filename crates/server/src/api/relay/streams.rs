//! Relays the calls that stream. They end at the promotion, and their clients open them again.

use super::credentials::{Client, Relayed};
use super::watches::Watches;
use super::{Target, host, pass_message};
use crate::api::row::Rule;
use crate::api::watch_access::{denial_reason, refusal};
use crate::base::limits::{RELAYED_PROGRESS_PAUSE, RELAYED_PROGRESS_TIMEOUT};
use crate::node::shared::{Needs, Shared};
use crate::node::source::{SourceConnection, SourceRequests, SourceResponses};
use crate::rpc::call::{Caller, Requests, Responses, StreamingCall, decode};
use follow::Source;
use prost::Message as _;
use proto::etcdserverpb as pb;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use tonic::Status;

/// One relayed call.
struct Stream<'a> {
    service: &'a Shared,
    target: Target,
    client: Client,
    source: Arc<Source<SourceConnection>>,
    /// Locked only by the call's task.
    watches: Mutex<Watches>,
}

pub(super) fn relay(
    service: Arc<Shared>,
    caller: &Caller,
    requests: Requests,
    responses: Responses,
) -> StreamingCall {
    let (client, origin) = (Client::of(caller), responses.origin());
    let priority = origin.as_ref().map(|it| it.priority()).unwrap_or_default();
    let share = (Arc::clone(&responses.budget), priority);
    let needs = Needs { leader: caller.requires_leader(), ..Needs::NOTHING };
    Box::pin(Arc::clone(&service).serve_lasting(share, needs, async move {
        let target = Target::of(&service, origin.as_deref())?;
        let source =
            follow::relay(&host(&service)?, false, || service.link.source(&service)).await?;
        let source = source.ok_or_else(promoted)?;
        let stream =
            Stream { service: &service, target, client, source, watches: Mutex::default() };
        Box::pin(stream.run(requests, responses.lasting())).await
    }))
}

fn promoted() -> Status {
    Status::unavailable("raft-kv: this cluster has taken over from its source; call again")
}

/// Waits until this member serves its clients itself.
pub(super) async fn until_local(service: &Shared) {
    let _ = service.continuity.subscribe().wait_for(|it| !it.relays).await;
}

impl Stream<'_> {
    async fn run(self, requests: Requests, mut responses: Responses) -> Result<(), Status> {
        let (service, name) = (self.service, self.target.rpc.name);
        let credentials = self.client.credentials(service, &self.source, name).await?;
        let (mut upstream, received) = self
            .source
            .connection
            .start(&self.target.path(), &credentials.sent, self.client.headers())
            .await?;
        let (refusals, refused) = channel(1);
        let sending = async {
            self.send_requests(requests, &mut upstream, &credentials, refusals).await?;
            // A watch that the client has finished stays open for the requests of a promotion.
            if name != "Watch" {
                upstream.finish();
            }
            std::future::pending().await
        };
        let receiving = async {
            let received = async { received.await.map_err(|it| credentials.explained(it)) };
            self.pass_responses(received, &mut responses, refused)
                .await
                .map_err(|it| credentials.explained(it))
        };
        let mut receiving = std::pin::pin!(receiving);
        tokio::select! {
            failed = sending => return failed,
            ended = &mut receiving => return ended,
            () = until_local(service) => {}
        }
        // The source is fenced, so its response to this follows all events.
        let progress =
            pb::watch_request::RequestUnion::ProgressRequest(pb::WatchProgressRequest {});
        let progress = pb::WatchRequest { request_union: Some(progress) }.encode_to_vec();
        let asking = async {
            while name == "Watch" && self.watches().is_behind(self.last_revisions().1) {
                upstream.send(&progress).await;
                tokio::time::sleep(RELAYED_PROGRESS_PAUSE).await;
            }
        };
        self.watches().is_ending = true;
        tokio::select! {
            ended = receiving => ended,
            _ = tokio::time::timeout(RELAYED_PROGRESS_TIMEOUT, asking) => Err(promoted()),
        }
    }

    /// Returns the source's last revision, and the one that the last notification names.
    fn last_revisions(&self) -> (i64, i64) {
        let state = self.service.published.load();
        let last = state.cluster.following.promoted_at;
        let is_ordered = self.source.connection.has_ordered_progress;
        (last, if is_ordered { last } else { state.view.compacted().min(last) })
    }

    fn watches(&self) -> MutexGuard<'_, Watches> {
        self.watches.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends the client's requests until it has finished.
    async fn send_requests(
        &self,
        mut requests: Requests,
        upstream: &mut SourceRequests,
        first: &Relayed,
        refusals: Sender<pb::WatchResponse>,
    ) -> Result<(), Status> {
        let (service, name) = (self.service, self.target.rpc.name);
        if self.target.rpc.rule != Rule::EachRequest {
            let request = requests.only().await?;
            first.authorize(service, name, &request)?;
            upstream.send(&request).await;
            return Ok(());
        }
        while let Some(request) = requests.next().await? {
            // A member that is cut off would renew leases at the fenced source after a promotion.
            follow::relay(&host(service)?, false, || async { Ok(()) })
                .await?
                .ok_or_else(promoted)?;
            let current = self.client.credentials(service, &self.source, name).await?;
            if !current.is_sent_like(first) {
                return Err(Status::unavailable(
                    "raft-kv: the source's authentication has changed; call again",
                ));
            }
            match current.authorize(service, name, &request) {
                Err(status) if name == "Watch" => {
                    let header = service.header_of(&service.published.load());
                    let _ = refusals.send(refusal(header, denial_reason(&status))).await;
                    continue;
                }
                allowed => allowed?,
            }
            if name == "Watch" {
                self.watches().note_request(decode(request.clone())?);
            }
            upstream.send(&request).await;
        }
        Ok(())
    }

    async fn pass_responses(
        &self,
        received: impl Future<Output = Result<SourceResponses, Status>>,
        responses: &mut Responses,
        mut refused: Receiver<pb::WatchResponse>,
    ) -> Result<(), Status> {
        let mut received = std::pin::pin!(received);
        // The source sends its headers with the first response.
        let mut source = loop {
            tokio::select! {
                source = &mut received => break source?,
                Some(refusal) = refused.recv() => responses.send(&refusal).await?,
            }
        };
        loop {
            let len = tokio::select! {
                len = source.begin() => len?,
                Some(refusal) = refused.recv() => {
                    responses.send(&refusal).await?;
                    continue;
                }
            };
            let Some(len) = len else { return Ok(()) };
            responses.room().await?;
            if self.target.rpc.name == "Watch" {
                self.pass_events(len, &mut source, responses).await?;
            } else {
                pass_message(len, &mut source, responses).await?;
            }
        }
    }

    /// Sends a watch response, and notes how far it has brought its watcher.
    async fn pass_events(
        &self,
        len: usize,
        source: &mut SourceResponses,
        responses: &mut Responses,
    ) -> Result<(), Status> {
        let mut piece = source.fields().await?.ok_or_else(promoted)?;
        let mut head: pb::WatchResponse = decode(piece.fields.clone())?;
        let last = self.watches().last_responses(&head, self.last_revisions());
        if let Some(last) = last {
            for response in last {
                responses.send(&response).await?;
            }
            return Err(promoted());
        }
        if self.watches().is_own_progress(&head) {
            return Ok(());
        }
        responses.start_message(len).await?;
        loop {
            responses.send_encoded(piece.fields).await?;
            if piece.is_last {
                self.watches().note_response(&head);
                return Ok(());
            }
            piece = source.fields().await?.ok_or_else(promoted)?;
            head.events = decode::<pb::WatchResponse>(piece.fields.clone())?.events;
        }
    }
}

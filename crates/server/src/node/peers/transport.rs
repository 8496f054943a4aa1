//! Streams to the peers: dials and accepts them, and moves messages between them and the node.

use crate::base::limits::{
    DIAL_BACKOFF_MAX, DIAL_BACKOFF_MIN, DRAIN_TIMEOUT, JOIN_TIMEOUT, PEER_HANDSHAKE_TIMEOUT,
    PEERS_MAX, PIECE_TIMEOUT, SECOND_DIALLER_DELAY,
};
use crate::base::logging::warnings::warn_rate_limited;
use crate::base::metrics::PeerMetrics;
use crate::base::urls::Url;
use crate::net::connections::accept::LimitedListener;
use crate::net::connections::socket::Socket;
use crate::net::dialer::{Dialer, root_cause, within};
use crate::node::handle::MemberHandle;
use crate::node::peers::connection::{self, CLOSED, PeerSocket, SILENT, keep_alive, poll_silent};
use crate::node::peers::frames::Frames;
use crate::node::peers::handshake::{Handshake, PeerIdentity};
use crate::node::peers::hello::CONNECT;
use crate::node::peers::incoming::{InboundMessages, NodeGone};
use crate::node::peers::member_key::Standing;
use crate::node::peers::outgoing::{Origin, Outgoing, StreamSender};
use crate::node::peers::pieces::FETCH_PIECES;
use crate::node::setup::Setup;
use crate::node::threads::inbox::NodeInbox;
use crate::rpc::call::Client;
use crate::rpc::{grpc, http2};
use bytes::Bytes;
use futures_util::TryFutureExt as _;
use futures_util::future::BoxFuture;
use h2::server::SendResponse;
use h2::{RecvStream, SendStream};
use http::Request;
use raft::NodeId;
use replica::{
    Input, Members, NextFrame, NodeEvent, PeerMessage, Received, Unreadable, WRITE_BYTES_MAX,
    encode_batch, encode_hello, encode_part_head,
};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::future::poll_fn;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;
use std::time::Instant;
use tokio::sync::watch;
use tracing::{debug, info, warn};

/// The call by which a member joins. It may take as long as an election and a change of members.
const JOIN: &str = "/raftkv.members.v1.Members/Join";

/// The API's part of the peer port: the rights of callers, and the requests that open no stream.
pub struct OtherCalls {
    /// Decides whether the sender of a request may open a stream.
    pub admits: Box<Admits>,
    /// Serves one request.
    pub http2: Box<ServeRequest>,
    /// Serves a whole connection.
    pub http1: Box<dyn Fn(PeerSocket) -> BoxFuture<'static, ()> + Send + Sync>,
}

type Admits = dyn Fn(&Arc<Client>, &Request<RecvStream>) -> Option<Standing> + Send + Sync;
type ServeRequest = dyn Fn(&Arc<Client>, Request<RecvStream>, SendResponse<Bytes>) + Send + Sync;

/// The transport of one member. It lives on the node's thread.
#[derive(Clone)]
pub struct Transport {
    inner: Arc<Inner>,
}

struct Inner {
    setup: Arc<Setup>,
    own: NodeId,
    outgoing: Arc<Outgoing>,
    inbox: NodeInbox,
    handshake: Handshake,
    other_calls: OtherCalls,
}

impl Transport {
    /// Creates the transport of a member. Nothing is connected yet.
    pub fn new(
        service: &Arc<MemberHandle>,
        outgoing: Arc<Outgoing>,
        inbox: NodeInbox,
        other_calls: OtherCalls,
    ) -> Transport {
        let (setup, handshake) = (Arc::clone(&service.setup), Handshake::new(Arc::clone(service)));
        let own = setup.cluster.own.into();
        Transport { inner: Arc::new(Inner { setup, own, outgoing, inbox, handshake, other_calls }) }
    }

    /// Follows the list of members: dials each whenever there is no stream to it, until it is gone.
    pub async fn follow(self, mut list: watch::Receiver<Members>) {
        let mut dialled = BTreeSet::from([self.inner.own]);
        loop {
            let members = list.borrow_and_update().clone();
            for member in members.present().filter(|member| dialled.insert(member.id)) {
                self.inner.outgoing.add(member.id);
                tasks::spawn(Arc::clone(&self.inner).keep_dialling(member.id));
            }
            let own = members.present().find(|member| member.id == self.inner.own);
            if let Some((own, tls)) = own.zip(self.inner.setup.config.peer_tls.as_ref()) {
                tls.set_own_urls(&Vec::from_iter(
                    own.peer_urls.iter().flat_map(|url| Url::parse(url)),
                ));
            }
            // A peer that dials first is never looked up otherwise, and `member status` cannot wait
            // for a slow name server.
            let others = members.present().filter(|member| member.id != self.inner.own);
            for url in others.flat_map(|member| self.inner.setup.addresses.of(member)) {
                let dialer = self.inner.setup.addresses.dialer.clone();
                tasks::spawn(async move { _ = dialer.look_up(&url).await });
            }
            for peer in self.inner.outgoing.peers().into_iter().filter(|id| members.is_gone(*id)) {
                let inner = Arc::clone(&self.inner);
                tasks::spawn(async move {
                    // It has yet to hear that it is gone, and what became of its clients' last writes.
                    tokio::time::sleep(DRAIN_TIMEOUT).await;
                    inner.outgoing.remove(peer);
                    inner.setup.metrics.peers.remove(peer);
                });
            }
            if list.changed().await.is_err() {
                return;
            }
        }
    }

    /// Serves the peers that dial this member, for ever.
    pub async fn accept(self, listener: LimitedListener) {
        loop {
            let (incoming, from, permit) = listener.next().await;
            let inner = Arc::clone(&self.inner);
            tasks::spawn(async move {
                let Some(socket) = incoming.open().await else { return };
                let Err(why) = inner.serve(socket).await;
                debug!(%from, reason = why, "connection on the peer port closed");
                drop(permit);
            });
        }
    }
}

impl Inner {
    /// Serves one connection to the peer port, until it ends.
    async fn serve(self: Arc<Self>, socket: Socket) -> Result<Infallible, String> {
        let client = Client::of_peer_port(&socket);
        let mut socket = connection::peer_socket(socket);
        if !within(PEER_HANDSHAKE_TIMEOUT, socket.announces_http2().map_err(root_cause)).await? {
            (self.other_calls.http1)(socket).await;
            return Err("it used HTTP/1".to_owned());
        }
        let mut connection = connection::accept(socket).await?;
        let mut keep_alive = keep_alive(connection.ping_pong());
        // Set once the other end has proved to be a peer.
        let peer = Arc::new(OnceLock::new());
        let began = tokio::time::Instant::now();
        // Time for the connection's handshake, then for that of its stream: a stranger holds it no longer.
        let mut handshake_deadline = pin!(tokio::time::sleep(2 * PEER_HANDSHAKE_TIMEOUT));
        loop {
            let next = poll_fn(|context| {
                if peer.get().is_none() && handshake_deadline.as_mut().poll(context).is_ready() {
                    return Poll::Ready(Err("timed out waiting for a peer handshake".to_owned()));
                }
                match poll_silent(&mut keep_alive, peer.get(), context) {
                    Poll::Ready(()) => Poll::Ready(Err(SILENT.to_owned())),
                    Poll::Pending => connection.poll_accept(context).map(Ok),
                }
            });
            let (request, respond) = match next.await? {
                Some(call) => call.map_err(root_cause)?,
                None => return Err(CLOSED.to_owned()),
            };
            if request.uri().path() == CONNECT {
                let standing = (self.other_calls.admits)(&client, &request);
                let call = (request, respond);
                tasks::spawn(Arc::clone(&self).answer(call, standing, Arc::clone(&peer)));
            } else {
                match request.uri().path() {
                    JOIN => handshake_deadline.as_mut().reset(began + JOIN_TIMEOUT),
                    FETCH_PIECES => handshake_deadline.as_mut().reset(began + PIECE_TIMEOUT),
                    _ => {}
                }
                (self.other_calls.http2)(&client, request, respond);
            }
        }
    }

    /// Serves a stream that a peer opens: refuses it, or uses it until it ends.
    async fn answer(
        self: Arc<Self>,
        (request, mut respond): (Request<RecvStream>, SendResponse<Bytes>),
        standing: Option<Standing>,
        metrics: Arc<OnceLock<PeerMetrics>>,
    ) {
        let mut frames = Frames::new(request.into_body());
        let peer = match self.handshake.receive(&mut frames, standing).await {
            Ok(peer) => peer,
            Err(status) => return grpc::refuse(&mut respond, &status),
        };
        let metrics = metrics.get_or_init(|| self.setup.metrics.peers.of(peer.id));
        let Ok(mut out) = respond.send_response(grpc::head(), false) else { return };
        if http2::send::send(&mut out, encode_hello(self.handshake.hello(peer.id))).await.is_ok()
            && self.is_confirmed(peer.id, &mut frames).await
            && let Some(number) = self.established(peer, Origin::Accepted)
        {
            tokio::select! {
                biased;
                () = self.receive(peer, number, (&mut frames, metrics)) => {}
                () = self.send(peer.id, number, (&mut out, metrics)) => {}
            }
        }
    }

    /// Sends queued messages until another stream is used instead. If this one breaks, the reading side
    /// notices and ends both.
    async fn send(
        &self,
        to: NodeId,
        number: u64,
        (out, metrics): (&mut SendStream<Bytes>, &PeerMetrics),
    ) {
        let sending = StreamSender::new(&self.outgoing, to, number);
        loop {
            poll_fn(|context| sending.poll_ready(context)).await;
            // The next frame is chosen when it can leave, not before: until then something more urgent may
            // come.
            let mut sent = http2::send::wait_for_room(out, WRITE_BYTES_MAX).await;
            if sent.is_ok() {
                let mut send = |bytes: Bytes| {
                    metrics.sent_bytes.inc_by(bytes.len() as u64);
                    out.send_data(bytes, false)
                };
                sent = match sending.next_frame() {
                    NextFrame::Batch(messages) => {
                        let messages = messages.into_iter().map(PeerMessage::encode).collect();
                        send(encode_batch(messages))
                    }
                    NextFrame::Part { bytes, rest } => {
                        send(encode_part_head(&bytes, rest)).and_then(|()| send(bytes))
                    }
                    NextFrame::Wait => Ok(()),
                    NextFrame::Ended => return,
                };
            }
            if sent.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Takes a stream into use and returns its number; `None` if another one is preferred.
    fn established(&self, peer: PeerIdentity, origin: Origin) -> Option<u64> {
        let PeerIdentity { id: peer, support, .. } = peer;
        // It may have joined while this member was away.
        if self.outgoing.peers().len() < PEERS_MAX && !self.is_gone(peer) {
            self.outgoing.add(peer);
        }
        let number = self.outgoing.open(peer, origin, Instant::now())?;
        info!(
            peer = self.handshake.label(peer),
            dialled = origin == Origin::Dialled,
            "connected to a peer"
        );
        // Messages that the node sends after it has heard of the stream go there, earlier ones do not.
        let _ = self.inbox.send(
            NodeEvent::Inputs(vec![Input::Connected(peer), Input::Supports(peer, support)]).into(),
        );
        Some(number)
    }

    /// Waits until the peer that dialled has accepted the handshake of this member, and uses the stream.
    async fn is_confirmed(&self, from: NodeId, frames: &mut Frames) -> bool {
        let first = within(PEER_HANDSHAKE_TIMEOUT, frames.next_complete()).await;
        let is_confirmed = matches!(first, Ok(Some(Received::Messages(_))));
        // The peer drops the stream silently when there is another one already.
        if !is_confirmed && self.outgoing.stream_of(from).is_none() {
            warn_rate_limited(format!(
                "peer {} opened a stream and closed it during the handshake; see its log for the \
                 reason",
                self.handshake.label(from)
            ));
        }
        is_confirmed
    }

    /// Gives the messages of a peer to the node until the stream breaks.
    async fn receive(
        &self,
        peer: PeerIdentity,
        number: u64,
        (frames, metrics): (&mut Frames, &PeerMetrics),
    ) {
        let from = peer.id;
        let mut inbound =
            InboundMessages::new(from, self.inbox.clone(), self.setup.config.heartbeat / 4);
        let why = loop {
            let received = tokio::select! {
                biased;
                Err(NodeGone) = inbound.send_held(), if inbound.has_held() => return,
                received = frames.next() => received,
            };
            metrics.received_bytes.inc_by(std::mem::take(&mut frames.uncounted_bytes));
            if self.outgoing.stream_of(from) != Some(number) {
                return; // A newer stream took over.
            }
            let pushed = match received {
                Ok(Some(Received::Messages(messages))) => {
                    let messages = messages.into_iter();
                    inbound
                        .push(messages.filter_map(|message| self.read(peer, message)).collect())
                        .await
                }
                Ok(Some(Received::Unknown(kind))) => {
                    let unreadable = Unreadable::Message { kind };
                    warn_rate_limited(format!(
                        "peer {} sent {unreadable}",
                        self.handshake.label(from)
                    ));
                    Ok(())
                }
                Ok(Some(Received::Bytes)) => inbound.note_contact(),
                Ok(Some(Received::Hello(_))) => {
                    break "the peer sent a second handshake".to_owned();
                }
                Ok(None) => break CLOSED.to_owned(),
                Err(why) => break why,
            };
            if let Err(NodeGone) = pushed {
                return;
            }
        };
        self.broken(from, number, &why);
    }

    fn broken(&self, peer: NodeId, number: u64, why: &str) {
        if !self.outgoing.close(peer, number) {
            return;
        }
        if !self.is_gone(peer) {
            self.setup.metrics.peers.of(peer).failures.inc();
            warn!(peer = self.handshake.label(peer), reason = why, "lost the connection to a peer");
        }
        let _ = self.inbox.send(NodeEvent::Inputs(vec![Input::Disconnected(peer)]).into());
    }

    fn is_gone(&self, peer: NodeId) -> bool {
        self.handshake.service.published.load().known_members.is_gone(peer)
    }

    /// Returns the URLs that a peer has now; `None` if it is no member any more.
    fn urls_of(&self, peer: NodeId) -> Option<Vec<Url>> {
        Some(
            self.setup.addresses.of(self
                .handshake
                .service
                .published
                .load()
                .known_members
                .get(peer)?),
        )
    }

    async fn keep_dialling(self: Arc<Self>, peer: NodeId) {
        let mut backoff = DIAL_BACKOFF_MIN;
        let mut routes: BTreeMap<Url, Route> = BTreeMap::new();
        let metrics = self.setup.metrics.peers.of(peer);
        for attempt in 0.. {
            self.outgoing.disconnected(peer).await;
            if self.own < peer {
                tokio::time::sleep(SECOND_DIALLER_DELAY).await;
                if self.outgoing.stream_of(peer).is_some() {
                    continue;
                }
            }
            let Some(urls) = self.urls_of(peer).filter(|urls| !urls.is_empty()) else { return };
            routes.retain(|url, _| urls.contains(url));
            let url = urls[attempt % urls.len()].clone();
            let route = routes.entry(url.clone()).or_insert_with(|| Route::new(url));
            let began = Instant::now();
            match self.try_route((peer, &metrics), route).await {
                Ok(()) => {
                    backoff = DIAL_BACKOFF_MIN;
                    // A stream that was in use is replaced at once: without it, the peer may wait for a
                    // leader.
                    if began.elapsed() >= DIAL_BACKOFF_MAX {
                        continue;
                    }
                }
                Err(why) => {
                    metrics.failures.inc();
                    let (peer, url) = (self.handshake.label(peer), &route.url);
                    warn_rate_limited(format!("cannot reach peer {peer} at {url}: {why}"));
                    backoff = (backoff * 2).min(DIAL_BACKOFF_MAX);
                }
            }
            tokio::time::sleep(backoff).await;
        }
    }

    /// Dials the addresses of a URL in turn, until there was a stream to one.
    async fn try_route(
        &self,
        peer: (NodeId, &PeerMetrics),
        route: &mut Route,
    ) -> Result<(), String> {
        let (dialer, url) = (&self.setup.addresses.dialer, route.url.clone());
        if url.socket_path().is_some() {
            return self.try_dial(peer, &url, dialer.dial(&url)).await;
        }
        let addresses = route.addresses(dialer).await?;
        let mut failures = Vec::new();
        for &address in &addresses {
            match self.try_dial(peer, &url, dialer.dial_address(&url, address)).await {
                Ok(()) => {
                    route.last = Some(address);
                    return Ok(());
                }
                Err(why) if addresses.len() == 1 => failures.push(why),
                Err(why) => failures.push(format!("{}: {why}", address.ip())),
            }
        }
        Err(failures.join("; "))
    }

    /// Waits for a dialled connection, and uses its stream until it ends.
    async fn try_dial(
        &self,
        (peer, metrics): (NodeId, &PeerMetrics),
        url: &Url,
        socket: impl Future<Output = Result<Socket, String>>,
    ) -> Result<(), String> {
        let (calls, mut connection) = connection::open(socket.await?).await?;
        let mut keep_alive = keep_alive(connection.ping_pong());
        let mut connection = pin!(connection);
        let mut ended =
            poll_fn(|context| match poll_silent(&mut keep_alive, Some(metrics), context) {
                Poll::Ready(()) => Poll::Ready(SILENT.to_owned()),
                Poll::Pending => connection.as_mut().poll(context).map(|ended| match ended {
                    Ok(()) => CLOSED.to_owned(),
                    Err(error) => root_cause(error),
                }),
            });
        let handshake = within(PEER_HANDSHAKE_TIMEOUT, self.handshake.exchange(peer, url, calls));
        let (identity, mut frames, mut out) = tokio::select! {
            biased;
            why = &mut ended => return Err(why),
            peer_hello = handshake => peer_hello?,
        };
        let Some(number) = self.established(identity, Origin::Dialled) else { return Ok(()) };
        tokio::select! {
            biased;
            why = &mut ended => self.broken(peer, number, &why),
            () = self.receive(identity, number, (&mut frames, metrics)) => {}
            () = self.send(peer, number, (&mut out, metrics)) => {}
        }
        Ok(())
    }

    /// Decodes a message of a peer, and logs one that cannot be read.
    fn read(&self, peer: PeerIdentity, message: wire::peer::PeerMessage) -> Option<PeerMessage> {
        let PeerIdentity { id: from, incarnation, .. } = peer;
        let read = PeerMessage::decode(from, self.own, incarnation, message);
        let unreadable = match &read {
            Ok(message) => message.unknown_request(),
            Err(unreadable) => Some(unreadable.clone()),
        };
        if let Some(unreadable) = unreadable {
            warn_rate_limited(format!("peer {} sent {unreadable}", self.handshake.label(from)));
        }
        read.ok()
    }
}

/// A URL of a peer.
struct Route {
    url: Url,
    /// The address that answered last. It is tried before the name is looked up again: a slow resolver does
    /// not delay a peer that was connected a moment ago.
    last: Option<SocketAddr>,
}

impl Route {
    fn new(url: Url) -> Route {
        Route { url, last: None }
    }

    async fn addresses(&mut self, dialer: &Dialer) -> Result<Vec<SocketAddr>, String> {
        match self.last.take() {
            Some(address) => Ok(vec![address]),
            None => dialer.look_up(&self.url).await,
        }
    }
}

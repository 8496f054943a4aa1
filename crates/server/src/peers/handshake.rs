//! The handshake on a stream between members: who they are, and whether their logs belong together.

use crate::config::Config;
use crate::config::cluster::label;
use crate::config::urls::Url;
use crate::http2;
use crate::limits::PEER_HANDSHAKE_TIMEOUT;
use crate::logging::warnings::warn_rate_limited;
use crate::peers::connection::{root_cause, within};
use crate::peers::frames::Frames;
use arc_swap::ArcSwap;
use bytes::Bytes;
use h2::SendStream;
use http::Request;
use raft::{Incarnation, NodeId};
use replica::{
    FeatureLevel, NoPeer, PROTOCOL_VERSION, PROTOCOL_VERSION_MIN, ReadState, Received,
    encode_hello, negotiate,
};
use std::sync::Arc;
use tokio::sync::watch;
use tonic::{Code, Status};
use wire::peer::Hello;

/// The one call that members make.
pub const CONNECT: &str = "/raftkv.peer.v1.Peer/Connect";

/// The member at the other end of a stream, as its handshake says.
#[derive(Clone, Copy)]
pub struct PeerIdentity {
    pub id: NodeId,
    pub incarnation: Incarnation,
    /// The highest that its release supports.
    pub feature_level: FeatureLevel,
}

impl PeerIdentity {
    fn of(hello: &Hello) -> PeerIdentity {
        let Hello { incarnation_start: start, incarnation_id: id, .. } = *hello;
        // Releases before level 2 do not say it.
        let feature_level = FeatureLevel(hello.feature_level).max(FeatureLevel::FIRST);
        PeerIdentity {
            id: NodeId(hello.from),
            incarnation: Incarnation { start, id },
            feature_level,
        }
    }
}

/// Makes and checks the handshakes of streams.
pub struct Handshake {
    pub config: Arc<Config>,
    pub published: Arc<ArcSwap<ReadState>>,
    /// Set when a peer says that this member was removed.
    pub is_removed: watch::Sender<bool>,
}

impl Handshake {
    /// Names a member as log lines do.
    pub fn label(&self, member: NodeId) -> String {
        label(&self.published.load().known_members, member)
    }

    /// Encodes the handshake of this member to a peer.
    pub fn hello(&self, to: NodeId) -> Bytes {
        let published = self.published.load();
        let logs = &published.logs;
        encode_hello(Hello {
            cluster_id: self.config.cluster.id.0,
            from: self.config.cluster.own.0,
            to: to.0,
            protocol_version: PROTOCOL_VERSION,
            incarnation_start: logs.own.start,
            incarnation_id: logs.own.id,
            history: logs.history,
            protocol_version_min: PROTOCOL_VERSION_MIN,
            feature_level: FeatureLevel::LATEST.0,
            members_version: published.known_members.version,
            is_alone: published.is_alone,
        })
    }

    /// Reads the handshake of a peer that dialled.
    pub(super) async fn receive(&self, frames: &mut Frames) -> Result<PeerIdentity, Status> {
        let first = within(PEER_HANDSHAKE_TIMEOUT, frames.next_complete()).await;
        let Ok(Some(Received::Hello(hello))) = first else {
            return Err(Status::invalid_argument(
                "the first message on a stream must be a handshake",
            ));
        };
        if let Err(why) = self.validate(&hello) {
            warn_rate_limited(format!(
                "refused a stream from {}: {why}",
                self.label(NodeId(hello.from))
            ));
            return Err(Status::failed_precondition(why));
        }
        Ok(PeerIdentity::of(&hello))
    }

    /// Opens a stream to a peer that was dialled, and exchanges handshakes.
    pub(super) async fn exchange(
        &self,
        peer: NodeId,
        url: &Url,
        calls: h2::client::SendRequest<Bytes>,
    ) -> Result<(PeerIdentity, Frames, SendStream<Bytes>), String> {
        let mut calls = calls.ready().await.map_err(root_cause)?;
        let request = Request::post(format!("http://{}{CONNECT}", url.authority()))
            .header(http::header::CONTENT_TYPE, "application/grpc")
            .header(http::header::TE, "trailers")
            .body(())
            .map_err(|error| error.to_string())?;
        let (response, mut out) = calls.send_request(request, false).map_err(root_cause)?;
        http2::send::send(&mut out, self.hello(peer)).await.map_err(root_cause)?;
        let response = response.await.map_err(root_cause)?;
        match Status::from_header_map(response.headers()) {
            Some(status) if status.code() != Code::Ok => {
                if status.message() == was_removed(self.config.cluster.own.0) {
                    self.is_removed.send_replace(true);
                }
                return Err(format!("refused: {}", status.message()));
            }
            _ => {}
        }
        let mut frames = Frames::new(response.into_body());
        let Some(Received::Hello(hello)) = frames.next_complete().await? else {
            return Err("the peer sent no handshake".to_owned());
        };
        if hello.from != peer.0 {
            return Err(format!(
                "a different member, {}, listens at that address; check the peer URLs",
                self.label(NodeId(hello.from))
            ));
        }
        self.validate(&hello)?;
        Ok((PeerIdentity::of(&hello), frames, out))
    }

    /// Checks that a handshake comes from a peer, and is meant for this member.
    fn validate(&self, hello: &Hello) -> Result<(), String> {
        let Hello { cluster_id, from, to, history, .. } = *hello;
        let cluster = self.config.cluster.id;
        if cluster_id != cluster.0 {
            return Err(format!(
                "cluster ID mismatch: the stream is for cluster {cluster_id:x}, but member {:x} \
                 belongs to cluster {}; compare --initial-cluster and --initial-cluster-token on \
                 both members",
                self.config.cluster.own.0, cluster
            ));
        }
        let published = self.published.load();
        let PeerIdentity { id, incarnation, .. } = PeerIdentity::of(hello);
        let is_member = published.known_members.check_peer(id, hello.members_version);
        // Whomever it has meant: another member may have taken that place since. But it must not end by the word of a
        // member of another history.
        if is_member == Err(NoPeer::Gone) && [0, published.logs.history].contains(&history) {
            return Err(was_removed(from));
        }
        if to != self.config.cluster.own.0 {
            return Err(format!(
                "member ID mismatch: the stream is for member {to:x}, but reached member {:x}; \
                 check the peer URLs",
                self.config.cluster.own.0
            ));
        }
        if from == to || is_member == Err(NoPeer::Unknown) {
            return Err(format!("{from:x} is not a member of cluster {cluster}"));
        }
        negotiate(hello)?;
        published.logs.check(id, incarnation, history).map_err(|foreign| foreign.to_string())?;
        if published.is_older_copy(hello.members_version, hello.is_alone) {
            return Err(format!(
                "member {from:x} is running as a separate cluster, on a stale copy of its data \
                 from when it was the only member: stop it, then start it with an empty --data-dir \
                 and --join"
            ));
        }
        is_member.map_err(|_| format!("{from:x} is no longer a member of cluster {cluster}"))
    }
}

/// Returns the refusal of a member that is gone. The text is part of the protocol: that member ends when it reads it.
fn was_removed(member: u64) -> String {
    format!("member {member:x} was removed from the cluster")
}

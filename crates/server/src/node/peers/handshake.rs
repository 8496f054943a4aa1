//! The handshake on a stream between members: who they are, and whether their logs belong together.

use crate::base::cluster::{Cluster, label};
use crate::base::limits::PEER_HANDSHAKE_TIMEOUT;
use crate::base::logging::warnings::warn_rate_limited;
use crate::base::urls::Url;
use crate::net::dialer::within;
use crate::node::handle::MemberHandle;
use crate::node::peers::frames::Frames;
use crate::node::peers::hello::{self, Response};
use crate::node::peers::member_key::{Standing, UNPROVED};
use crate::node::peers::releases::Releases;
use bytes::Bytes;
use h2::SendStream;
use raft::{Incarnation, NodeId};
use replica::{
    FeatureLevel, Founding, LogSummary, Mismatch, NoPeer, ROOT, ReadState, Received, Support,
    negotiate,
};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;
use tonic::Status;
use wire::peer::Hello;

/// The member at the other end of a stream, as its handshake says.
#[derive(Clone, Copy)]
pub struct PeerIdentity {
    pub id: NodeId,
    pub incarnation: Incarnation,
    pub support: Support,
}

impl PeerIdentity {
    /// Reads a valid handshake, and records the peer's version.
    fn accept(hello: &Hello, releases: &Releases) -> PeerIdentity {
        releases.note(NodeId(hello.from), &hello.release);
        let Hello { incarnation_start: start, incarnation_id: id, .. } = *hello;
        PeerIdentity {
            id: NodeId(hello.from),
            incarnation: Incarnation { start, id },
            support: Support {
                level: FeatureLevel(hello.feature_level),
                holds: hello.holds_upgrade,
            },
        }
    }
}

/// Makes and checks the handshakes of streams.
pub struct Handshake {
    pub service: Arc<MemberHandle>,
    /// Locked briefly, never across an await.
    founding: Mutex<Founding>,
}

impl Handshake {
    /// Creates it for a member that has met no peer yet.
    pub fn new(service: Arc<MemberHandle>) -> Handshake {
        let founding = Mutex::new(Founding::new(service.config.bootstrap.waits_for_founders));
        Handshake { service, founding }
    }

    /// Names a member as log lines do.
    pub fn label(&self, member: NodeId) -> String {
        label(&self.service.published.load().known_members, member)
    }

    /// Returns the handshake of this member to a peer.
    pub fn hello(&self, to: NodeId) -> Hello {
        let published = self.service.published.load();
        let own = published.known_members.get(published.status.id);
        let url = own.and_then(|own| own.peer_urls.first()).cloned().unwrap_or_default();
        let release = self.service.setup.build.release();
        let holds_upgrade = self.service.config.holds_upgrade;
        let hello = Hello { release, holds_upgrade, ..LogSummary::of(&published, to).encode(url) };
        hello::addressed(self.cluster(), to, hello)
    }

    /// Reads the handshake of a peer that dialled. One without a `standing` is refused, and still
    /// gets this member's handshake, by which a wiped or stale member finds out that it is one.
    pub(super) async fn receive(
        &self,
        frames: &mut Frames,
        standing: Option<Standing>,
    ) -> Result<PeerIdentity, Status> {
        let first = within(PEER_HANDSHAKE_TIMEOUT, frames.next_complete()).await;
        let Ok(Some(Received::Hello(hello))) = first else {
            return Err(Status::invalid_argument(
                "the first message on a stream must be a handshake",
            ));
        };
        let from = NodeId(hello.from);
        if hello.is_probe {
            return Err(hello::refusal("a probe opens no stream".to_owned(), &self.hello(from)));
        }
        if let Err(why) = self.validate(&hello, standing) {
            warn_rate_limited(format!("refused a stream from {}: {why}", self.label(from)));
            return Err(hello::refusal(why, &self.hello(from)));
        }
        Ok(PeerIdentity::accept(&hello, &self.service.releases))
    }

    /// Opens a stream to a peer that was dialled, and exchanges handshakes.
    pub(super) async fn exchange(
        &self,
        peer: NodeId,
        url: &Url,
        calls: h2::client::SendRequest<Bytes>,
    ) -> Result<(PeerIdentity, Frames, SendStream<Bytes>), String> {
        let key = self.service.member_key();
        match hello::send(self.hello(peer), &key, url, calls.clone()).await? {
            Response::Accepted(hello, ..) if hello.from != peer.0 => Err(format!(
                "a different member, {}, listens at that address; check the peer URLs",
                self.label(NodeId(hello.from))
            )),
            Response::Accepted(hello, frames, out) => {
                self.validate(&hello, Some(Standing::Member))?;
                Ok((PeerIdentity::accept(&hello, &self.service.releases), frames, out))
            }
            Response::Refused(why, None) => Err(format!("refused: {why}")),
            Response::Refused(why, Some(hello)) => {
                // The verdict of an unsupported release must not halt this member.
                negotiate(&hello)?;
                if why == was_removed(self.cluster().own.0) {
                    self.service.lifecycle.set_removed();
                } else if hello::is_for(self.cluster(), &hello) {
                    let verdict = self.check_log(&self.service.published.load(), &hello);
                    if verdict.is_err() && hello.from != peer.0 {
                        // A wiped founder at its successor's address has no peer to dial, and
                        // judges only a handshake that is meant for it.
                        hello::send(self.hello(NodeId(hello.from)), &key, url, calls).await?;
                    }
                    // Another timeline has another key, which is not the cause.
                    if why == UNPROVED {
                        verdict?;
                    }
                }
                Err(format!("refused: {why}"))
            }
        }
    }

    fn cluster(&self) -> &Cluster {
        &self.service.setup.cluster
    }

    /// Compares a peer's log with this member's, and halts if this member is the one at fault.
    fn check_log(&self, published: &ReadState, hello: &Hello) -> Result<(), String> {
        match LogSummary::of(published, NodeId(hello.from)).check(&LogSummary::decode(hello)) {
            Ok(()) => Ok(()),
            Err(Mismatch::Refuse(foreign)) => Err(foreign.to_string()),
            Err(Mismatch::Stop(reason)) => {
                self.service.setup.exclude(published, reason, hello::url_of(hello));
                Err("the member has halted".to_owned())
            }
        }
    }

    /// Compares the logs. That can halt this member, so it needs a member, unless there is nothing to
    /// lose: two timelines have different keys, and wiped founders do not dial the members that had
    /// joined them. The claim of any other caller is only reported.
    fn check_caller(
        &self,
        published: &ReadState,
        hello: &Hello,
        standing: Option<Standing>,
    ) -> Result<(), String> {
        if standing == Some(Standing::Member) || is_empty(published) {
            self.check_log(published, hello)?;
        } else {
            match LogSummary::of(published, NodeId(hello.from)).check(&LogSummary::decode(hello)) {
                Err(Mismatch::Stop(_)) => {
                    let url =
                        hello::url_of(hello).map(|it| format!(" at {it}")).unwrap_or_default();
                    warn_rate_limited(format!(
                        "member {:x}{url} is of an earlier cluster, and knows this member with other \
                         data; see `raft-kv status`",
                        hello.from
                    ));
                    self.service.contested_at.store(Some(Arc::new(Instant::now())));
                    return Err(UNPROVED.to_owned());
                }
                Err(Mismatch::Refuse(why)) if standing.is_some() => return Err(why.to_string()),
                Err(Mismatch::Refuse(_)) | Ok(()) => {}
            }
        }
        standing.map(drop).ok_or_else(|| UNPROVED.to_owned())
    }

    /// Checks that a handshake comes from a peer, and is meant for this member.
    fn validate(&self, hello: &Hello, standing: Option<Standing>) -> Result<(), String> {
        let Hello { cluster_id, from, to, .. } = *hello;
        let cluster = self.cluster().id;
        if cluster_id != cluster.0 {
            return Err(format!(
                "cluster ID mismatch: the stream is for cluster {cluster_id:x}, but member {:x} \
                 belongs to cluster {}; compare --initial-cluster and --initial-cluster-token on \
                 both members",
                self.cluster().own.0,
                cluster
            ));
        }
        let published = self.service.published.load();
        let id = NodeId(from);
        let is_member = published.known_members.check_peer(id, hello.members_version);
        // Whomever it has meant: another member may have taken that place since. But it must not end by the word of a
        // member of another timeline.
        if is_member == Err(NoPeer::Gone)
            && !LogSummary::of(&published, id).diverges_from(&LogSummary::decode(hello))
        {
            return Err(was_removed(from));
        }
        if to != self.cluster().own.0 {
            return Err(format!(
                "member ID mismatch: the stream is for member {to:x}, but reached member {:x}; \
                 check the peer URLs",
                self.cluster().own.0
            ));
        }
        if from == to {
            return Err(format!("{from:x} is not a member of cluster {cluster}"));
        }
        negotiate(hello)?;
        // Also for a stranger: it may have joined after the copy that this member runs on was made.
        self.check_caller(&published, hello, standing)?;
        if is_member == Err(NoPeer::Unknown) {
            return Err(format!("{from:x} is not a member of cluster {cluster}"));
        }
        is_member.map_err(|_| format!("{from:x} is no longer a member of cluster {cluster}"))?;
        self.check_founders(&published, hello)
    }

    /// Refuses a valid handshake while this member waits for other founders.
    fn check_founders(&self, published: &ReadState, hello: &Hello) -> Result<(), String> {
        let mut founding = self.founding.lock().unwrap_or_else(PoisonError::into_inner);
        let missing = founding.meet(published, &self.cluster().first, &LogSummary::decode(hello));
        if missing.is_empty() {
            return Ok(());
        }
        Err(format!(
            "a new cluster needs all of its founders, and {} still waits for {}; start them. If the \
             cluster has run before, they may hold its data: see docs/recovery.md. To found it \
             without them, restart the others with --wait-for-founders=false",
            self.label(published.status.id),
            Vec::from_iter(missing.into_iter().map(|id| self.label(id))).join(", ")
        ))
    }
}

/// Returns whether no client has stored anything. `--root-password` creates the user root.
fn is_empty(state: &ReadState) -> bool {
    (state.view.revision().0, state.view.lease_count()) == (1, 0)
        && state.cluster.auth.user_names().all(|it| it == ROOT)
        && state.status.applied == state.status.last.index
}

/// Returns the refusal of a member that is gone. The text is part of the protocol: that member ends when it reads it.
fn was_removed(member: u64) -> String {
    format!("member {member:x} was removed from the cluster")
}

#[cfg(test)]
mod tests;

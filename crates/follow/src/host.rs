//! The traits through which this crate reaches its member, the network and the disk.

use crate::comparison::Absent;
use crate::error::Error;
use crate::source::Kind;
use bytes::Bytes;
use prost::Message;
use replica::{ClusterState, FeatureLevel, Following, RequestKind};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use store::View;
use tonic::Status;
use wire::checkpoint::RequestSizes;
use wire::log::follow_change::Step;
use wire::log::follow_report::Finding;
use wire::log::{FollowChange, FollowReport};

/// The replicated state, as far as a member has applied it.
#[derive(Clone, Debug)]
pub struct State {
    /// Everything outside the store.
    pub cluster: Arc<ClusterState>,
    /// The store, with its partial copy if it holds one.
    pub store: View,
}

/// A member of the following cluster.
pub trait Member {
    /// Returns its state.
    fn state(&self) -> State;

    /// Waits for a state in which the condition holds.
    async fn until(&self, holds: impl Fn(&State) -> bool) -> State;

    /// Waits until its state has every entry that was committed before the call.
    async fn catch_up(&self) -> Result<(), Status>;

    /// Commits a request of the member itself, and waits until its state shows that. Returns false if
    /// the entry was void. After an error it may still be committed.
    async fn propose(&self, kind: RequestKind, request: Bytes) -> Result<bool, Status>;
}

/// A member that knows where the source is.
pub trait Host: Member {
    /// A connection to one member of the source.
    type Connection: Connection;
    /// A temporary file.
    type Scratch: Scratch;

    /// Returns this cluster's id.
    fn cluster_id(&self) -> u64;

    /// Returns the URLs in this member's `--follow`.
    fn urls(&self) -> &[String];

    /// Returns its other settings.
    fn settings(&self) -> Settings;

    /// Returns the findings of its probes of the source, and of the other members' probes.
    fn contact(&self) -> Contact;

    /// Keeps the result of its last look at the rival with this number, for [`Contact::of_rivals`].
    fn note_rival(&self, number: usize, obstacle: Option<String>);

    /// Returns whether it has recently relayed a request with this [key](crate::key_hash) or
    /// [lease](crate::lease_hash).
    fn has_relayed(&self, hash: u64) -> bool;

    /// Connects to a URL of the source, and logs in.
    async fn connect(&self, url: &str) -> Result<Self::Connection, Status>;

    /// Creates a temporary file, if there is space for so many bytes.
    fn scratch(&self, bytes: u64) -> io::Result<Self::Scratch>;

    /// Saves keys durably for the operator, in place of any with this name.
    async fn save_keys(&self, name: &str, keys: Absent<'_>) -> Result<(), Error>;

    /// Returns at least 32 secret random bytes.
    fn secret(&self) -> io::Result<Bytes>;
}

/// The settings of a member that following depends on.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    /// Whether it has `--follow-relay`.
    pub relays: bool,
    /// Whether relaying would give no client its certificate for the source.
    pub can_relay: bool,
    /// Whether URLs beside those of its flag may get its password, if it has one.
    pub may_log_in_anywhere: bool,
    /// The largest request that it accepts.
    pub limits: RequestSizes,
    /// Whether it compacts automatically.
    pub compacts: bool,
}

/// A member's knowledge of its source.
#[derive(Clone, Debug, Default)]
pub struct Contact {
    /// The source's revision when it last responded, or 0.
    pub source_revision: i64,
    /// The age of the oldest such revision that the store lacks, or of the last if the source is silent.
    pub lag: Duration,
    /// The reason why the source does not respond.
    pub failure: Option<Error>,
    /// Whether the source has a fence that is not this cluster's.
    pub is_source_fenced: bool,
    /// The source's program, while it responds.
    pub source_kind: Option<Kind>,
    /// The client URLs that the source advertises.
    pub source_client_urls: Vec<String>,
    /// After a promotion: the obstacles that the last looks at earlier primaries have found.
    pub of_rivals: Vec<String>,
    /// Whether this member has a leader.
    pub has_quorum: bool,
    /// Whether the leader has reported that it does not reach the source.
    pub leader_lacks_source: bool,
    /// The name of another connected member that has not reported that.
    pub peer_with_source: Option<String>,
}

/// A connection that calls the source as root. A fenced Raft-KV still serves its reads.
pub trait Connection {
    /// The responses of one call.
    type Stream: Stream;

    /// Makes a call of `/package.Service/Method` with one response.
    async fn call(&self, path: &'static str, request: Bytes) -> Result<Bytes, Status>;

    /// Begins a call with one request. If it `lasts`, the request stream stays open.
    async fn open(
        &self,
        path: &'static str,
        request: Bytes,
        lasts: bool,
    ) -> Result<Self::Stream, Status>;
}

/// The responses of one call.
pub trait Stream {
    /// Returns the next piece; `None` when the call has succeeded.
    async fn next(&mut self) -> Result<Option<Piece>, Status>;
}

/// Whole fields of a response. So a long response takes no more memory than its longest field.
#[derive(Clone, Debug)]
pub struct Piece {
    /// The encoded fields.
    pub fields: Bytes,
    /// Whether they end the response.
    pub is_last: bool,
}

/// A temporary file, which is gone when it is dropped.
pub trait Scratch: snapshot::Source {
    /// Writes bytes at an offset. Fails before it would fill the disk.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
}

/// Takes the current step of long work, and its bytes done and in all; both 0 if it has no size.
pub type Progress<'a> = &'a dyn Fn(&'static str, u64, u64);

impl State {
    /// Returns the state of following.
    pub fn following(&self) -> &Following {
        &self.cluster.following
    }

    /// Returns whether the store equals the source at this revision or a later one.
    pub fn has_reached(&self, revision: i64) -> bool {
        self.following().partial.is_none() && self.store.revision().0 >= revision
    }

    /// Returns whether all members support the steps of a switchover.
    pub fn can_switch_over(&self) -> bool {
        self.cluster.feature_level >= FeatureLevel::SWITCHOVER
    }

    /// Returns the client URLs that this cluster's members advertise.
    pub(crate) fn client_urls(&self) -> Vec<String> {
        self.cluster.members.all.iter().flat_map(|it| it.client_urls.iter().cloned()).collect()
    }
}

/// Returns the URLs of the source: those of the last command or switchover, then those of the flag.
pub(crate) fn urls(host: &impl Host) -> Vec<String> {
    let mut urls = host.state().following().urls.clone();
    let of_flag: Vec<_> = host.urls().iter().filter(|it| !urls.contains(it)).cloned().collect();
    urls.extend(of_flag);
    urls
}

/// Returns the state with every entry that was committed before the call.
pub(crate) async fn current(member: &impl Member) -> Result<State, Error> {
    member.catch_up().await.map_err(Error::of_own)?;
    Ok(member.state())
}

/// Commits a step. Returns false if it was void.
pub(crate) async fn propose(member: &impl Member, step: Step) -> Result<bool, Status> {
    let kind = Following::kind_of(&step);
    member.propose(kind, FollowChange { step: Some(step) }.encode_to_vec().into()).await
}

/// Commits a step, which must not be void.
pub(crate) async fn commit(member: &impl Member, step: Step) -> Result<(), Error> {
    let is_applied = propose(member, step).await.map_err(Error::of_own)?;
    if is_applied { Ok(()) } else { Err(Error::Superseded) }
}

/// Commits a finding of a session.
pub(crate) async fn report(member: &impl Member, session: u64, it: Finding) -> Result<(), Error> {
    commit(member, Step::Report(FollowReport { session, finding: Some(it) })).await
}

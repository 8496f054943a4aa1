//! The traits through which this crate reaches its member, the network and the disk.

use crate::error::Error;
use bytes::Bytes;
use prost::Message;
use replica::{ClusterState, Following, RequestKind};
use std::io;
use std::sync::Arc;
use store::View;
use tonic::Status;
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

    /// Returns the URLs of the source.
    fn urls(&self) -> &[String];

    /// Connects to one of them, and logs in.
    async fn connect(&self, url: &str) -> Result<Self::Connection, Status>;

    /// Creates a temporary file, if there is space for so many bytes.
    fn scratch(&self, bytes: u64) -> io::Result<Self::Scratch>;

    /// Returns at least 32 secret random bytes.
    fn secret(&self) -> io::Result<Bytes>;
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
}

/// Returns the state with every entry that was committed before the call.
pub(crate) async fn current(member: &impl Member) -> Result<State, Error> {
    member.catch_up().await.map_err(Error::of_own)?;
    Ok(member.state())
}

/// Commits a step, which must not be void.
pub(crate) async fn commit(member: &impl Member, step: Step) -> Result<(), Error> {
    let request = FollowChange { step: Some(step) }.encode_to_vec().into();
    let is_applied = member.propose(RequestKind::Follow, request).await.map_err(Error::of_own)?;
    if is_applied { Ok(()) } else { Err(Error::Superseded) }
}

/// Commits a finding of a session.
pub(crate) async fn report(member: &impl Member, session: u64, it: Finding) -> Result<(), Error> {
    commit(member, Step::Report(FollowReport { session, finding: Some(it) })).await
}

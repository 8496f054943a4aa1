//! A running member, as the crate `follow` sees it.

use super::SourceConnection;
use crate::base::limits::{FOLLOW_FREE_BYTES_MIN, FOLLOW_WINDOW_BYTES};
use crate::node::client;
use crate::node::handle::MemberHandle;
use crate::node::standby::gap_files;
use crate::rpc::auth::simple_token::SimpleToken;
use crate::rpc::call::status;
use crate::settings::follow::FollowConfig;
use bytes::Bytes;
use follow::{Absent, Contact, Settings, State};
use replica::{Actor, Proposal, Reply, RequestKind};
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::sync::Arc;
use tonic::Status;
use wire::checkpoint::RequestSizes;

/// A running member. Its requests must run on a thread that takes requests.
pub struct FollowHost<'a> {
    pub service: &'a MemberHandle,
    pub config: &'a FollowConfig,
    /// The bytes of each call that the source may send before they are read.
    pub window: u32,
}

/// A file without a name in the data directory.
pub struct ScratchFile(File);

impl MemberHandle {
    /// Returns this member for the copy, and for operators' requests.
    pub fn follow_host(&self) -> FollowHost<'_> {
        FollowHost { service: self, config: &self.config.follow, window: FOLLOW_WINDOW_BYTES }
    }
}

impl FollowHost<'_> {
    /// Returns the settings that following depends on.
    pub fn follow_settings(&self) -> Settings {
        let (config, follow) = (&self.service.config, &self.service.config.follow);
        let (bytes, txn_ops) = (config.request_bytes_max as u64, config.txn_ops_max as u64);
        Settings {
            relays: follow.relays,
            can_relay: follow.can_relay,
            // Without users, any client can name the URLs.
            may_log_in_anywhere: follow.login.is_none()
                || follow.verifies_source()
                || self.service.published.load().cluster.auth.is_enabled(),
            has_tls_flags: !follow.certificate_files.is_empty(),
            limits: RequestSizes { bytes, txn_ops },
        }
    }

    /// Commits a request of this member about following. Returns false if it was void.
    ///
    /// # Errors
    /// When it is refused, or its outcome is unknown.
    pub async fn propose_following(
        &self,
        kind: RequestKind,
        request: &[u8],
    ) -> Result<bool, Status> {
        if self.service.published.load().cluster.feature_level < kind.level() {
            return Err(Status::failed_precondition(
                "raft-kv: not all members have started with a release that supports this step of \
                 following, or the upgrade is held; see `raft-kv upgrade status`",
            ));
        }
        let proposal = Proposal::encoded_for(&Actor::Member, kind, request);
        match client::propose(proposal).await {
            Reply::Recorded | Reply::AppliedLazily { .. } => Ok(true),
            Reply::Applied { outcome, .. } => Ok(outcome.is_ok()),
            Reply::Void | Reply::Denied(_) => Ok(false),
            reply => Err(status::failed(&reply, status::Access::Write)),
        }
    }
}

impl follow::Member for FollowHost<'_> {
    fn state(&self) -> State {
        let state = self.service.published.load();
        State { cluster: Arc::clone(&state.cluster), store: state.stored().clone() }
    }

    fn clock_revision(&self) -> i64 {
        replica::clock_revision(self.service.agreed_time())
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) -> State {
        loop {
            let published = self.service.standby.changed.notified();
            if let Some(state) = Some(self.state()).filter(&holds) {
                return state;
            }
            published.await;
        }
    }

    async fn catch_up(&self) -> Result<(), Status> {
        client::read_barrier().await
    }

    async fn propose(&self, kind: RequestKind, request: Bytes) -> Result<bool, Status> {
        self.propose_following(kind, &request).await
    }
}

impl follow::Host for FollowHost<'_> {
    type Connection = SourceConnection;
    type Scratch = ScratchFile;

    fn cluster_id(&self) -> u64 {
        self.service.setup.cluster.id.0
    }

    fn urls(&self) -> &[String] {
        &self.config.urls
    }

    fn settings(&self) -> Settings {
        self.follow_settings()
    }

    fn contact(&self) -> Contact {
        let (link, state) = (&self.service.standby.link, self.service.published.load());
        let (lag, own) = (link.lag(self.service), state.status.id);
        let lacks_source = |id| state.health.following_of(own, id).lacks_source;
        let peer = state.health.peers.keys().find(|id| !lacks_source(**id));
        let name = |id| state.cluster.members.get(id).map(|it| it.name.clone());
        Contact {
            source_revision: lag.source_revision,
            lag: lag.time,
            failure: lag.failure,
            is_source_fenced: lag.is_source_fenced,
            source_kind: link.responding().map(|it| it.kind),
            source_client_urls: link.source_client_urls(),
            has_open_member_list: link.has_open_member_list(&state),
            silence_of_standbys: self
                .service
                .standby
                .standbys
                .silence(&state.cluster.following.standbys),
            of_rivals: link.of_rivals().values().flatten().cloned().collect(),
            has_quorum: state.may_reach_quorum(),
            leader_lacks_source: state.status.leader.is_some_and(lacks_source),
            peer_with_source: peer.and_then(|id| name(*id)),
        }
    }

    fn note_rival(&self, number: usize, obstacle: Option<String>) {
        self.service.standby.link.of_rivals().insert(number, obstacle);
    }

    fn has_relayed(&self, hash: u64) -> bool {
        self.service.standby.relayed.contains(hash)
    }

    async fn connect(&self, url: &str) -> Result<SourceConnection, Status> {
        let mut connection = SourceConnection::connect(self.config, url, self.window).await?;
        if !self.settings().may_log_in_anywhere && !self.config.urls.iter().any(|it| it == url) {
            connection.login = None;
        }
        Ok(connection)
    }

    fn scratch(&self, bytes: u64) -> io::Result<ScratchFile> {
        let file = ScratchFile(tempfile::tempfile_in(&self.service.setup.dir.files)?);
        file.check_space(bytes).map(|()| file)
    }

    async fn save_keys(&self, name: &str, keys: Absent<'_>) -> Result<(), follow::Error> {
        gap_files::save(&self.service.setup.disk, name, keys).await
    }

    fn secret(&self) -> io::Result<Bytes> {
        SimpleToken::new_key().ok_or_else(|| io::Error::other("cannot generate a key for tokens"))
    }
}

impl ScratchFile {
    fn check_space(&self, bytes: u64) -> io::Result<()> {
        let volume = rustix::fs::fstatvfs(&self.0)?;
        let needed = bytes.saturating_add(FOLLOW_FREE_BYTES_MIN);
        if volume.f_bavail.saturating_mul(volume.f_frsize) >= needed {
            return Ok(());
        }
        // Rounded, so that the text of the obstacle stays the same.
        let gibibytes = needed.div_ceil(1 << 30);
        Err(io::Error::other(format!("it needs up to {gibibytes} GiB of free space; add space")))
    }
}

impl follow::Scratch for ScratchFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.check_space(bytes.len() as u64)?;
        self.0.write_all_at(bytes, offset)
    }
}

impl snapshot::Source for ScratchFile {
    fn bytes(&self) -> io::Result<u64> {
        snapshot::Source::bytes(&self.0)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        self.0.read_exact_at(buffer, offset)
    }
}

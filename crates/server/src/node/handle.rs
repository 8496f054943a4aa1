//! The state that the threads of a running member share.

pub use crate::node::standby::StreamGuard;

use crate::base::identity::Id;
use crate::base::limits::LONG_LIVED_CALL_BYTES;
use crate::base::urls::Url;
use crate::net::budget::account::Priority;
use crate::net::budget::charge::Charge;
use crate::net::budget::shares::Resource;
use crate::net::budget::{ConnectionBudget, SharedResources};
use crate::node::access::Access;
use crate::node::backup::Backup;
use crate::node::client;
use crate::node::connections::Connections;
use crate::node::lease_ids::LeaseIds;
use crate::node::lease_uses::LeaseUses;
use crate::node::lifecycle::Lifecycle;
use crate::node::membership::Membership;
use crate::node::monitors::crowding::Crowding;
use crate::node::peers::releases::Releases;
use crate::node::setup::Setup;
use crate::node::standby::{self, Continuity, Mode, StandbyState};
use crate::node::threads::compaction_hashes::CompactionHashes;
use crate::node::threads::watching::WatchingThreads;
use crate::rpc::call::{CallRecorder, Caller, RpcRecorder, status};
use crate::settings::Config;
use arc_swap::ArcSwap;
use proto::etcdserverpb::ResponseHeader;
use replica::{LeaderContact, Proposal, ReadState, RequestKind};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Instant;
use std::time::SystemTime;
use store::Revision;
use tokio::sync::{Notify, watch};
use tonic::Status;

/// A running member, as its threads and the API's handlers see it.
pub struct MemberHandle {
    /// The member's settings.
    pub config: Arc<Config>,
    /// Everything else that the start has settled.
    pub setup: Arc<Setup>,
    /// The load and the slow requests of clients.
    pub calls: Arc<CallRecorder>,
    /// The recorder of each RPC, in the order of the API's table.
    pub rpcs: Vec<Arc<RpcRecorder>>,
    /// The versions of the peers.
    pub releases: Releases,
    /// The replica's state as of its last round.
    pub published: Arc<ArcSwap<ReadState>>,
    /// The stages that this member has reached.
    pub lifecycle: Lifecycle,
    /// The list of members.
    pub membership: Membership,
    /// Tokens, passwords and rates.
    pub access: Access,
    /// The state of the backup at this member.
    pub backup: Backup,
    /// This member's part in following another cluster.
    pub standby: StandbyState,
    /// Bytes that are still to come of the checkpoint that this member receives.
    pub missing_bytes: AtomicU64,
    /// The longest turn of the node's loop in the last minute or two, in microseconds.
    pub longest_turn: AtomicU64,
    /// Threads and budgets that the connections of all clients share.
    pub resources: Arc<SharedResources>,
    /// The threads that may have watchers.
    pub watching: Arc<WatchingThreads>,
    /// The time of this member's start.
    pub started: SystemTime,
    /// This member's part of its health report.
    pub declared: watch::Sender<replica::Declared>,
    /// The last time at which a caller without the members' key claimed that this member must stop.
    pub contested_at: arc_swap::ArcSwapOption<Instant>,
    /// The teams that may add no more history or leases.
    pub crowding: Crowding,
    /// Ids of leases whose clients choose none.
    pub lease_ids: LeaseIds,
    /// The open connections of clients.
    pub connections: Connections,
    /// The connections that have granted and renewed leases.
    pub lease_uses: LeaseUses,
    /// The published state's contact with a leader, for calls that wait until it changes.
    pub leader_contact: watch::Sender<LeaderContact>,
    /// Notified whenever the store has grown, or was swept, by a noticeable part of the memory limit.
    pub memory_changed: Notify,
    /// The hashes at the revisions of the last compactions.
    pub compaction_hashes: CompactionHashes,
}

/// The conditions without which a long-lived call ends.
#[derive(Clone, Copy)]
pub struct Needs {
    /// A leader, which is missing for long.
    pub leader: bool,
    /// A history without jumps.
    pub history: bool,
    /// A cluster that is not fenced.
    pub service: bool,
    /// Whether the call ends by itself when the member stops, once it has responded to its
    /// requests.
    pub drains: bool,
}

impl Needs {
    /// The needs of a call that does not depend on keys.
    pub const NOTHING: Needs =
        Needs { leader: false, history: false, service: false, drains: false };
    /// The needs of a call that waits for keys, whether there is a leader or not.
    pub const KEYS: Needs = Needs { history: true, service: true, ..Needs::NOTHING };

    /// Returns the needs of a stream about keys or leases.
    pub fn of(caller: &Caller) -> Needs {
        Needs { leader: caller.requires_leader(), service: !caller.is_follower(), ..Needs::KEYS }
    }
}

impl MemberHandle {
    /// Returns this member's mode in a state.
    #[inline]
    pub fn mode(&self, state: &ReadState) -> Mode {
        Mode::of(&self.config.follow, state)
    }

    /// Returns whether the flags ask for a root password, but authentication is off.
    #[inline]
    pub fn lacks_authentication(&self, state: &ReadState) -> bool {
        self.config.auth.root_password.is_some() && !state.cluster.auth.is_enabled()
    }

    /// Returns whether this member serves no client for that reason. A standby and a fenced cluster
    /// cannot enable authentication, so they serve as they would without the flag.
    #[inline]
    pub fn is_unprotected(&self, state: &ReadState) -> bool {
        self.lacks_authentication(state) && self.mode(state) == Mode::Primary
    }

    /// Waits until this member is not [unprotected](MemberHandle::is_unprotected).
    pub async fn until_protected(&self) {
        let _ = self.standby.continuity().wait_for(|it| !it.is_unprotected).await;
    }

    /// Fails if this member cannot serve its clients although it is healthy.
    ///
    /// # Errors
    /// The error that clients get.
    pub fn check_serving(&self) -> Result<(), Status> {
        standby::check_following(self)
    }

    /// Wakes the calls and tasks that wait for a state that was just published.
    pub fn note_published(&self, before: &ReadState, now: &ReadState) {
        standby::note_following(self, before, now);
    }

    /// Makes the header of a response at `revision`.
    pub fn header(&self, revision: Revision) -> ResponseHeader {
        ResponseHeader { revision: revision.0, ..self.header_without_revision() }
    }

    /// Makes the header of a response that was read from this state.
    pub fn header_of(&self, published: &ReadState) -> ResponseHeader {
        let revision = published.view.revision().0;
        let raft_term = published.status.term.0;
        ResponseHeader { revision, raft_term, ..self.ids() }
    }

    fn ids(&self) -> ResponseHeader {
        let Id(cluster_id) = self.setup.cluster.id;
        let Id(member_id) = self.setup.cluster.own;
        ResponseHeader { cluster_id, member_id, ..ResponseHeader::default() }
    }

    pub fn header_without_revision(&self) -> ResponseHeader {
        let raft_term = self.published.load().status.term.0;
        ResponseHeader { raft_term, ..self.ids() }
    }

    /// Serves a call that would never end by itself until this member stops, another client needs
    /// its memory, or there is no leader for long and the client needs one.
    pub async fn serve_long_lived<T>(
        self: Arc<Self>,
        (budget, priority): (Arc<ConnectionBudget>, Priority),
        needs: Needs,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, Status> {
        let (account, resource) = (&budget.account, Resource::LongLivedCalls);
        // Boxed, so that an idle stream does not carry the state of this future.
        if !Box::pin(account.make_room(resource, LONG_LIVED_CALL_BYTES, priority)).await {
            return Err(status::busy());
        }
        let _charge = Charge::new(&budget, resource, LONG_LIVED_CALL_BYTES);
        tokio::select! {
            biased;
            status = self.interruption(needs) => Err(status),
            () = account.revocation(resource, priority) => Err(status::revoked()),
            result = call => result,
        }
    }

    /// Waits until this member can no longer serve a long-lived call, and returns the reason.
    async fn interruption(&self, needs: Needs) -> Status {
        let (mut stopped, mut contact) =
            (self.lifecycle.stopped(), self.leader_contact.subscribe());
        let is_leaderless = |contact: &LeaderContact| *contact == LeaderContact::LongAbsent;
        let mut continuity = self.standby.continuity();
        let before = *continuity.borrow();
        let failure = |it: &Continuity| match it {
            _ if it.is_unprotected => Some(status::unprotected()),
            _ if needs.service && it.is_fenced => Some(status::fenced()),
            // By requiring a leader, a client asks to be told of a member that is not current.
            _ => it.jump_since(&before).or((needs.leader && it.is_stale).then(status::no_leader)),
        };
        tokio::select! {
            biased;
            Ok(now) = continuity.wait_for(|it| failure(it).is_some()), if needs.history => {
                failure(&now).unwrap_or_else(status::copying)
            }
            _ = stopped.wait_for(|stopped| *stopped), if !needs.drains => status::stopped(),
            _ = contact.wait_for(is_leaderless), if needs.leader => status::no_leader(),
            // All the branches above may be disabled.
            never = std::future::pending() => never,
        }
    }

    /// Returns the proposal that publishes this member's name and client URLs.
    pub fn own_attributes(&self) -> Proposal {
        let attributes = wire::log::MemberAttributes {
            member_id: self.setup.cluster.own.0,
            name: self.config.name.clone(),
            client_urls: self.config.advertise_client_urls.iter().map(Url::to_string).collect(),
        };
        Proposal::new(RequestKind::MemberAttributes, &attributes)
    }

    /// Waits until this member can tell that no quorum would confirm a read, or `gives_up` holds.
    pub async fn quorum_lost(&self, mut gives_up: impl FnMut(&ReadState) -> bool) {
        let mut waits = |state: &ReadState| state.may_reach_quorum() && !gives_up(state);
        while waits(&self.published.load()) {
            tokio::time::sleep(self.config.heartbeat).await;
        }
    }

    /// Waits until a call that also works without a leader should stop waiting for one. That takes an
    /// election timeout while a quorum may be there, because a suspected leader may well be alive.
    pub async fn leader_missed(&self) {
        let mut had_quorum_at = Instant::now();
        let gives_up = move |state: &ReadState| {
            if state.has_quorum {
                had_quorum_at = Instant::now();
            }
            had_quorum_at.elapsed() > self.config.election
        };
        self.quorum_lost(gives_up).await;
    }

    /// Waits for a read barrier, unless the [leader is missed](MemberHandle::leader_missed).
    ///
    /// # Errors
    /// When this member has a leader, which does not confirm it in time.
    pub async fn read_barrier_if_led(&self) -> Result<(), Status> {
        tokio::select! {
            biased;
            () = self.leader_missed() => Ok(()),
            confirmed = client::read_barrier() => {
                if self.published.load().has_quorum { confirmed } else { Ok(()) }
            }
        }
    }
}

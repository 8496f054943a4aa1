//! The replicated state of a member: all that follows from the log, and nothing else.

use crate::reply::{AlarmKind, Reply};
use crate::state::auth::{Action, Actor, AuthRefusal, LeaseChecks};
use crate::state::cluster::following::Following;
use crate::state::cluster::following::steps::Parts;
use crate::state::cluster::members::{Member, Members};
use crate::state::cluster::{ClusterCommand, ClusterState};
use crate::state::entry::{Header, Origin, Proposal, is_of_level, orders_of, revoked_lease};
use crate::state::feature_level::FeatureLevel;
use crate::state::frozen::FrozenState;
use crate::state::kind::{Part, RequestKind};
use crate::state::kv_hash::Compaction;
use crate::state::schedule::Schedule;
use crate::state::unsupported::Unsupported;
use bytes::Bytes;
use raft::{Entry, EntryKind, Index, LogBase, Membership, Node, Position};
use std::io;
use std::sync::Arc;
use store::{Cache, Command, CostLimits, Lease, LeaseId, LongOutcome, Revision, Store, View};
use wire::log::follow_change::Step;

/// The store, the cluster's state, and the position up to which the log was applied to them.
///
/// Two members that have applied the same entries have equal state, whatever else happened to them.
#[derive(Debug)]
pub struct StateMachine {
    applied: Position,
    store: Store,
    /// Shared with readers and frozen states, and copied when it changes.
    cluster: Arc<ClusterState>,
    /// Compacted revisions are still in memory.
    is_sweeping: bool,
    schedule: Schedule,
    /// The limits of one step, from which the feature level derives those of the store.
    cost_limits: CostLimits,
    /// The lease that the unfinished command revokes.
    revoked: Option<LeaseId>,
    lease_checks: LeaseChecks,
    /// The last whole state of a store that holds a partial copy, if this process has seen one.
    last_whole: Option<View>,
}

/// The result of an applied entry.
#[derive(Debug, Default)]
pub(crate) struct Effect {
    /// The response to the request that the entry holds, if somebody waits for one.
    pub(crate) reply: Option<Reply>,
    /// The list of members changed, or whom consensus counts.
    pub(crate) members_changed: bool,
    /// The lease that the entry has granted, or was to revoke.
    pub(crate) lease: Option<LeaseId>,
    /// The compaction that the entry has made for a client.
    pub(crate) compaction: Option<Box<Compaction>>,
    /// Whether the cluster has begun to accept writes, so that all leases begin anew.
    pub(crate) became_primary: bool,
}

impl StateMachine {
    /// An empty store and these members, with nothing applied.
    pub(crate) fn new(members: Vec<Member>, cache: &Arc<Cache>) -> StateMachine {
        let cluster = ClusterState::new(members);
        StateMachine::restore(
            Position::ORIGIN,
            Store::with_cache(cache),
            cluster,
            Schedule::default(),
        )
    }

    /// The state that a checkpoint holds.
    pub(crate) fn restore(
        applied: Position,
        store: Store,
        cluster: ClusterState,
        schedule: Schedule,
    ) -> StateMachine {
        let (cluster, cost_limits) = (Arc::new(cluster), CostLimits::default());
        let mut state = StateMachine {
            applied,
            store,
            cluster,
            is_sweeping: false,
            schedule,
            cost_limits,
            revoked: None,
            lease_checks: LeaseChecks::default(),
            last_whole: None,
        };
        state.set_cost_limits(cost_limits);
        state
    }

    pub(crate) fn cluster(&self) -> &Arc<ClusterState> {
        &self.cluster
    }

    pub(crate) fn schedule(&self) -> &Schedule {
        &self.schedule
    }

    /// The last entry that was applied.
    pub(crate) fn applied(&self) -> Position {
        self.applied
    }

    pub(crate) fn feature_level(&self) -> FeatureLevel {
        self.cluster.feature_level
    }

    pub(crate) fn revision(&self) -> Revision {
        self.store.revision()
    }

    /// Returns the oldest revision that can be read; -1 before the first compaction.
    pub(crate) fn compacted(&self) -> i64 {
        self.store.compacted()
    }

    /// Returns the size of the store that counts against the quota, in bytes.
    pub(crate) fn store_bytes(&self) -> u64 {
        self.store.size()
    }

    /// Returns the store, for whatever does not change the replicated state.
    pub(crate) fn store(&self) -> &Store {
        &self.store
    }

    /// Does the same for the supply and the files of long values.
    pub(crate) fn store_mut(&mut self) -> &mut Store {
        &mut self.store
    }

    /// Returns the store's size, plus the memory beyond `spare_bytes` that deleting all keys may add.
    pub(crate) fn charged_bytes(&self, spare_bytes: Option<u64>) -> u64 {
        self.store.as_view().charged_bytes(spare_bytes)
    }

    /// The store as it is now; later entries do not change it.
    pub(crate) fn view(&self) -> View {
        self.store.view()
    }

    /// Returns the newest state of the store that readers may see. There is none during the first
    /// copy of another cluster, and after a start within a later one.
    pub(crate) fn whole_view(&self) -> Option<&View> {
        match self.cluster.following.partial() {
            None => Some(self.store.as_view()),
            Some(_) => self.last_whole.as_ref(),
        }
    }

    /// Keeps that state of the machine that this one replaces.
    pub(crate) fn succeed(&mut self, replaced: &StateMachine) {
        let partial = self.cluster.following.partial().filter(|it| it.whole_revision > 0);
        // The empty store of a new member is no state of the source.
        let whole = replaced.whole_view().filter(|view| view.revision().0 > 1);
        self.last_whole = partial.and(whole).cloned();
    }

    pub(crate) fn members(&self) -> Arc<[Member]> {
        Arc::clone(&self.cluster.members.all)
    }

    /// Returns the members with those that were removed.
    pub(crate) fn member_list(&self) -> &Members {
        &self.cluster.members
    }

    /// Notes whom consensus counts after the entry that was just applied.
    pub(crate) fn note_counted(&mut self, counted: &Membership) {
        Arc::make_mut(&mut self.cluster).members.note_counted(counted);
    }

    /// Returns a lease, if it exists.
    pub(crate) fn lease(&self, id: LeaseId) -> Option<Lease> {
        self.store.lease(id)
    }

    /// Counts the keys that all entries so far came to ([`Store::total_cost`]).
    pub(crate) fn total_cost(&self) -> u64 {
        self.store.total_cost()
    }

    /// Freezes the state if a checkpoint is due: after an entry that requests one or, below feature
    /// level 7, after `bytes` of entries. `node` supplies the admissions and the membership.
    pub(crate) fn freeze(&mut self, bytes: usize, node: &Node) -> Option<FrozenState> {
        let counts_bytes = self.feature_level() < FeatureLevel::ONLY_REQUESTED_CHECKPOINTS;
        let is_due = self.schedule.is_due(self.applied.index, counts_bytes.then_some(bytes));
        is_due.then(|| self.freeze_now(node))
    }

    /// Freezes the state for a checkpoint that no other member writes.
    pub(crate) fn freeze_now(&mut self, node: &Node) -> FrozenState {
        let (admitted, timeline) = (node.admitted().clone(), node.timeline());
        let membership = Some(node.membership_at(self.applied.index).clone());
        let lineage = node.lineage().up_to(self.applied.index);
        self.freeze_at(LogBase { position: self.applied, admitted, timeline, lineage, membership })
    }

    /// Freezes the state for a checkpoint that stands for the log up to `base`.
    pub(crate) fn freeze_at(&mut self, base: LogBase) -> FrozenState {
        FrozenState {
            is_beyond_log: base.position > self.applied,
            base,
            cluster: Arc::clone(&self.cluster),
            store: self.store.freeze(),
            schedule: self.schedule.clone(),
        }
    }

    pub(crate) fn set_cost_limits(&mut self, cost_limits: CostLimits) {
        self.cost_limits = cost_limits;
        self.store.set_cost_limits(self.feature_level().cost_limits(cost_limits));
    }

    /// Raises the revision and compacts there, as a restore does. Returns false if it is too high.
    pub(crate) fn bump_to(&mut self, revision: i64) -> bool {
        self.store.compact_up_to(revision);
        // The checkpoints of lower levels have no place for this record.
        if self.feature_level() >= FeatureLevel::FOLLOWING {
            self.store.set_bump_revision(revision);
        }
        self.is_sweeping = true;
        self.note_skipped_revisions();
        self.compacted() == revision
    }

    /// Notes that another cluster may have had writes since the last sample of the time.
    fn note_skipped_revisions(&mut self) {
        if self.feature_level() >= FeatureLevel::CLOCK_REVISIONS {
            let revision = self.revision();
            Arc::make_mut(&mut self.cluster).times.end_term(revision);
        }
    }

    /// Whether compacted revisions are still in memory.
    pub(crate) fn is_sweeping(&self) -> bool {
        self.is_sweeping
    }

    /// Removes about so many bytes of compacted revisions from memory, up to the revision `until`.
    /// Returns whether more of these are left.
    pub(crate) fn sweep(&mut self, until: i64, bytes_max: usize) -> bool {
        let has_more = self.store.sweep_until(until, bytes_max);
        self.is_sweeping = has_more || until < self.compacted();
        has_more
    }

    /// Returns whether an entry has been applied in part. No other method shows that part.
    pub(crate) fn is_applying(&self) -> bool {
        self.store.is_applying()
    }

    /// Applies the next entry of the log. `is_awaited` tells whether somebody waits for the
    /// response to the request of this origin: a response may be as large as a client likes, so no
    /// other is made. Returns `None` for a long command, which [`StateMachine::resume`] continues.
    ///
    /// # Errors
    /// When this release cannot apply the entry. The state is unchanged, and no later entry may be applied.
    ///
    /// # Panics
    /// If the entry does not follow the last one.
    pub(crate) fn apply(
        &mut self,
        entry: &Entry,
        is_awaited: impl FnOnce(Origin) -> bool,
    ) -> Result<Option<Effect>, Unsupported> {
        assert!(entry.at.index == self.applied.index.next(), "entries are applied in order");
        if entry.kind != EntryKind::Command {
            return Ok(Some(self.apply_of_consensus(entry)));
        }
        let (header, body) = Header::decode(&entry.payload).map_err(Unsupported::Command)?;
        if !is_of_level(&entry.payload, self.cluster.feature_level) {
            return Err(Unsupported::EarlyCommand(self.cluster.feature_level));
        }
        let is_awaited = is_awaited(header.origin);
        let actor = self.cluster.auth.is_enabled().then(|| Actor::of_entry(&entry.payload, &body));
        // Automatic compactions can come every second, which is too often to hash the whole store.
        let is_hashed = header.kind == RequestKind::Compact
            && Actor::of_entry(&entry.payload, &body) != Actor::Member;
        let effect = match header.kind.part() {
            _ if !self.cluster.following.is_primary() && is_client_write(header, entry, &body) => {
                let lease = revoked_lease(&entry.payload);
                Ok(Effect { reply: Some(Reply::NotPrimary), lease, ..Effect::default() })
            }
            Part::Following => {
                header.kind.decode_for_following(body).map(|it| self.follow(&it, entry.at.index))
            }
            Part::Store => match &header.kind.decode_command(body) {
                Ok(command) => {
                    let effect = match actor.and_then(|actor| self.denial(&actor, command)) {
                        None if is_hashed => self.compact_for_client(command, is_awaited),
                        None => self.apply_to_store(command, is_awaited),
                        denied => denied,
                    };
                    return Ok(effect.inspect(|_| self.advance_to(entry)));
                }
                Err(malformed) => Err(*malformed),
            },
            Part::Cluster => {
                let command = header.kind.decode_for_cluster(body);
                command.map(|command| self.apply_to_cluster(&actor.unwrap_or_default(), command))
            }
            Part::Checkpoint => header.kind.decode_for_checkpoint(body).map(|()| {
                self.schedule.note_request();
                Effect { reply: Some(Reply::Defragmented), ..Effect::default() }
            }),
        };
        self.name_timeline(entry);
        self.advance_to(entry);
        let malformed = |_| Effect { reply: Some(Reply::Malformed), ..Effect::default() };
        Ok(Some(effect.unwrap_or_else(malformed)))
    }

    /// Applies an entry that holds no request.
    fn apply_of_consensus(&mut self, entry: &Entry) -> Effect {
        if entry.at.term != self.applied.term
            && self.feature_level() >= FeatureLevel::UNDATED_WRITES
        {
            let revision = self.revision();
            Arc::make_mut(&mut self.cluster).times.end_term(revision);
        }
        self.name_timeline(entry);
        self.advance_to(entry);
        Effect { members_changed: entry.kind == EntryKind::Membership, ..Effect::default() }
    }

    /// Applies the next slice of the entry that [`StateMachine::apply`] has begun. Returns its effect
    /// after the last one.
    pub(crate) fn resume(&mut self, entry: &Entry) -> Option<Effect> {
        let result = self.store.resume()?;
        self.advance_to(entry);
        let revision = self.store.revision();
        let reply = match result {
            Ok(LongOutcome::Lazy(outcome)) => {
                Reply::AppliedLazily { outcome: Box::new(outcome), revision }
            }
            Ok(LongOutcome::Whole(outcome)) => Reply::Applied { outcome: Ok(outcome), revision },
            Err(refusal) => Reply::Applied { outcome: Err(refusal), revision },
        };
        Some(Effect { reply: Some(reply), lease: self.revoked.take(), ..Effect::default() })
    }

    /// Applies the next entry completely, for a caller that serves nobody meanwhile. This may wait for
    /// the disk.
    ///
    /// # Errors
    /// Those of [`StateMachine::apply`], and a value that cannot be read.
    pub(crate) fn replay(&mut self, entry: &Entry) -> io::Result<()> {
        self.apply(entry, |_| false)?;
        while self.is_applying() {
            self.store.supply_now(orders_of(&entry.payload))?;
            self.resume(entry);
        }
        if self.is_sweeping {
            self.sweep(i64::MAX, usize::MAX);
        }
        Ok(())
    }

    /// Returns the digest of the store, as a checkpoint of this state has it.
    pub(crate) fn store_digest(&self) -> u64 {
        self.store.freeze().checkpoint().digest()
    }

    /// Returns a copy of the store.
    pub(crate) fn copy_store(&self) -> Store {
        self.store.copy()
    }

    /// Names a timeline that has just begun. The entry is a leader's first, which has its mark, or
    /// a request, which has the random boot id of a member.
    fn name_timeline(&mut self, entry: &Entry) {
        if self.cluster.ancestry.id() == 0 && self.feature_level() >= FeatureLevel::TIMELINES {
            Arc::make_mut(&mut self.cluster).ancestry.draw(&entry.payload);
        }
    }

    fn advance_to(&mut self, entry: &Entry) {
        self.applied = entry.at;
        self.schedule.note(entry.bytes());
    }

    /// Returns whether a write to the store would be denied if it were the next entry.
    pub(crate) fn would_deny(&self, write: &Proposal) -> bool {
        let Ok(command) = write.kind().decode_command(Bytes::copy_from_slice(write.request()))
        else {
            return false;
        };
        let (view, leases) = (self.store.as_view(), &mut LeaseChecks::default());
        self.cluster
            .auth
            .authorize(&write.actor(), Action::Command(&command), view, leases)
            .is_err()
    }

    /// Decides whether an actor may change the cluster.
    pub(crate) fn authorize_admin(&self, actor: &Actor) -> Result<(), AuthRefusal> {
        let (view, leases) = (self.store.as_view(), &mut LeaseChecks::default());
        self.cluster.auth.authorize(actor, Action::Administer, view, leases)
    }

    /// Returns the effect of a command that the actor may not apply; `None` if it may.
    fn denial(&mut self, actor: &Actor, command: &Command) -> Option<Effect> {
        let (view, leases) = (self.store.as_view(), &mut self.lease_checks);
        let denied = self.cluster.auth.authorize(actor, Action::Command(command), view, leases);
        let reply = Some(Reply::Denied(denied.err()?));
        let lease = if let Command::LeaseRevoke(revoke) = command { Some(revoke.id) } else { None };
        Some(Effect { reply, lease, ..Effect::default() })
    }

    fn apply_to_cluster(&mut self, actor: &Actor, command: ClusterCommand) -> Effect {
        let allowed = match command {
            ClusterCommand::ChangeAlarm(_)
            | ClusterCommand::ChangeAuth(_)
            | ClusterCommand::Revoke(_)
            | ClusterCommand::SetRates(_) => self.authorize_admin(actor),
            // Only members propose these.
            ClusterCommand::SetAttributes(_)
            | ClusterCommand::RaiseLevel(_)
            | ClusterCommand::RaiseRevision(_)
            | ClusterCommand::RecordTime(_) => Ok(()),
            // The leader has put a refusal in the place of a change that it denied, so that the
            // list of members can be rebuilt from the log without the users.
            ClusterCommand::ChangeMembers(_) => Ok(()),
        };
        if let Err(refusal) = allowed {
            return Effect { reply: Some(Reply::Denied(refusal)), ..Effect::default() };
        }
        if let ClusterCommand::RaiseRevision(it) = &command
            && self.cluster.is_revision_due
            && it.revision > self.revision().0
        {
            self.bump_to(it.revision);
        }
        let before = self.cluster.members.clone();
        let reply = Arc::make_mut(&mut self.cluster).apply(command);
        self.set_cost_limits(self.cost_limits);
        let members_changed = self.cluster.members != before;
        Effect { reply: Some(reply), members_changed, ..Effect::default() }
    }

    /// Applies a step of following. Only members propose these.
    fn follow(&mut self, step: &Step, index: Index) -> Effect {
        let is_copy = matches!(step, Step::Copy(_));
        // Earlier releases refuse deletions too, and their logs must replay alike.
        let needs_space = Following::adds_data(step)
            || is_copy && self.feature_level() < FeatureLevel::SWITCHOVER;
        let refusals = [(AlarmKind::Corrupt, is_copy), (AlarmKind::NoSpace, needs_space)];
        let is_refused = |(kind, is_subject): &(AlarmKind, bool)| {
            *is_subject && self.cluster.alarms.restrict(*kind)
        };
        if let Some((kind, _)) = refusals.into_iter().find(is_refused) {
            return Effect { reply: Some(Reply::Alarmed(kind)), ..Effect::default() };
        }
        let before = self.whole_view().cloned();
        let (was_primary, compacted) = (self.cluster.following.is_primary(), self.compacted());
        let ClusterState {
            feature_level, following, auth, times, archived, alarms, ancestry, ..
        } = Arc::make_mut(&mut self.cluster);
        let parts = &mut Parts { level: *feature_level, store: &mut self.store, auth, ancestry };
        let is_applied = following.apply(step, parts);
        if is_applied && matches!(step, Step::Start(start) if start.discards) {
            following.note_discarded(index);
            (*times, *archived) = Default::default();
            // An alarm waits until space is freed, which a store that was empty before never does.
            alarms.forget_quotas();
        }
        self.last_whole = following.partial().filter(|it| it.whole_revision > 0).and(before);
        self.is_sweeping |= self.store.compacted() != compacted;
        let became_primary = following.is_primary() && !was_primary;
        if became_primary && Following::is_failover(step) {
            self.note_skipped_revisions();
        }
        let reply = Some(if is_applied { Reply::Recorded } else { Reply::Void });
        Effect { reply, became_primary, ..Effect::default() }
    }

    /// Applies a compaction. Unless it is refused, its effect holds the store from before.
    fn compact_for_client(&mut self, command: &Command, is_awaited: bool) -> Option<Effect> {
        let before = self.store.view();
        let effect = self.apply_to_store(command, is_awaited)?;
        let revision = self.store.compacted();
        // In a request for a hash, 0 means the current revision.
        let is_new = revision > before.compacted().max(0);
        let compaction = is_new.then(|| Box::new(Compaction { before, revision }));
        Some(Effect { compaction, ..effect })
    }

    fn apply_to_store(&mut self, command: &Command, is_awaited: bool) -> Option<Effect> {
        if !self.cluster.alarms.is_empty()
            && let Some(kind) = self.cluster.alarms.refusal(command)
        {
            return Some(Effect { reply: Some(Reply::Alarmed(kind)), ..Effect::default() });
        }
        self.is_sweeping |= matches!(command, Command::Compact(_));
        let outcome = self.store.begin(command, is_awaited).transpose();
        let lease = match command {
            Command::LeaseGrant(grant) if matches!(outcome, Some(Ok(_))) => Some(grant.id),
            Command::LeaseRevoke(revoke) => Some(revoke.id),
            _ => None,
        };
        let Some(outcome) = outcome else {
            self.revoked = lease;
            return None;
        };
        let reply = is_awaited.then(|| Reply::Applied { outcome, revision: self.store.revision() });
        Some(Effect { reply, lease, ..Effect::default() })
    }
}

/// Returns whether only a primary applies an entry. A follower's members copy quotas and rates with
/// the entries of clients, and replace the key for tokens after a recovery.
#[cold]
fn is_client_write(Header { kind, .. }: Header, entry: &Entry, body: &Bytes) -> bool {
    use RequestKind::{AuthChange, SetQuota, SetRates};
    let is_setting = matches!(kind, SetQuota | SetRates | AuthChange);
    kind.is_of_primary() && !(is_setting && Actor::of_entry(&entry.payload, body) == Actor::Member)
}

//! The replicated state of following another cluster, and its steps.
//!
//! The crate `follow` proposes the steps. Each names the state that it was made for, and is void in
//! any other, so the late entry of a deposed leader changes nothing.

pub(crate) mod succession;

use crate::state::auth::Auth;
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use std::borrow::Cow;
use std::ops::Deref;
use std::sync::Arc;
use store::{Address, LeaseId, Store, Version};
use wire::checkpoint::following::Phase;
use wire::checkpoint::{self as pb, PartialCopy};
use wire::log::follow_change::Step;
use wire::log::follow_report::Finding;
use wire::log::{Attach, CopiedSettings, CopiedVersion, CopyBatch, FollowReport, Promote};

/// The revisions that a restore skips by default: more than a cluster can have made meanwhile.
pub const SKIPPED_REVISIONS: i64 = 1_000_000_000;
/// The changes that one entry undoes: a few milliseconds.
const UNDONE_CHANGES_MAX: usize = 4096;
/// Maximum number of fences.
const FENCES_MAX: usize = 256;

/// Returns the revisions that a promotion without the source skips.
///
/// The lost source may have been restored unnoticed, even repeatedly. The lower levels skip no more
/// than one restore, because release 0.2.0 must apply their entries alike.
pub fn takeover_skip(level: FeatureLevel) -> i64 {
    SKIPPED_REVISIONS * if level >= FeatureLevel::SWITCHOVER { 1000 } else { 1 }
}

/// The relation of the cluster to one that it follows, or that follows it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Following(pub(super) pb::Following);

// prost derives it for no message that has a list of messages.
impl Eq for Following {}

impl Deref for Following {
    type Target = pb::Following;

    fn deref(&self) -> &pb::Following {
        &self.0
    }
}

impl Following {
    /// Returns whether the cluster accepts writes.
    #[inline]
    pub fn is_primary(&self) -> bool {
        self.phase == Phase::Primary as i32
    }

    /// Returns whether the cluster copies its source, or would if it did not differ from it.
    pub fn follows(&self) -> bool {
        matches!(self.phase(), Phase::Following | Phase::Promoting)
    }

    /// Returns whether the store is being filled from a snapshot.
    pub fn is_copying(&self) -> bool {
        self.partial.is_some_and(|it| it.whole_revision == 0 || it.snapshot_compacted.is_some())
    }

    /// Returns whether the store holds a part of its first copy, and thus no state of the source.
    pub fn is_in_first_copy(&self) -> bool {
        self.partial.is_some_and(|it| it.whole_revision == 0)
    }

    /// Returns whether the cluster may begin to follow: it is new, and no client has changed it.
    pub fn is_unused(&self, view: &store::View, auth: &Auth) -> bool {
        (self.source, self.was_fenced) == (0, false)
            && (view.revision().0, view.compacted(), view.lease_count()) == (1, -1, 0)
            && auth.revision() == 1
    }

    /// Returns the id of the next attempt at a promotion.
    pub fn next_attempt(&self) -> u64 {
        self.first_attempt.wrapping_add(self.attempts)
    }

    /// Returns the id of the attempt that is in progress, or that has promoted the cluster.
    pub fn standing_attempt(&self) -> Option<u64> {
        let stands = self.phase() == Phase::Promoting
            || self.is_primary() && self.attempts > 0 && !self.was_source_lost;
        stands.then(|| self.next_attempt().wrapping_sub(1))
    }

    /// Returns whether a fence is that of an attempt of this cluster. The next one counts, because this
    /// member may not have applied its beginning yet.
    pub fn is_own_fence(&self, id: u64) -> bool {
        self.source != 0 && id.wrapping_sub(self.first_attempt) <= self.attempts
    }

    /// Returns whether an attempt with this id was made, and can no longer make this cluster primary.
    pub fn has_given_up(&self, attempt: u64) -> bool {
        self.follows()
            && attempt.wrapping_sub(self.first_attempt) < self.attempts
            && self.standing_attempt() != Some(attempt)
    }

    /// Returns the kind of entry that carries a step.
    pub fn kind_of(step: &Step) -> RequestKind {
        match step {
            Step::Start(_)
            | Step::Stop(_)
            | Step::Relay(_)
            | Step::StepDown(_)
            | Step::TakeBack(_)
            | Step::NoteRelayed(_)
            | Step::NotePosition(_)
            | Step::Ask(_)
            | Step::Explain(_)
            | Step::SetRivals(_) => RequestKind::Switchover,
            _ => RequestKind::Follow,
        }
    }

    /// Returns whether a step adds keys or values, and so needs space.
    pub(crate) fn adds_data(step: &Step) -> bool {
        matches!(step, Step::Copy(batch) if batch.versions.iter().any(|it| it.version != 0))
    }

    /// Applies a committed step. Returns false if it is void.
    pub fn apply(
        &mut self,
        step: &Step,
        level: FeatureLevel,
        store: &mut Store,
        auth: &mut Arc<Auth>,
    ) -> bool {
        match *step {
            Step::Attach(ref attach) => return self.attach(attach, store, auth),
            Step::EndSession(session) if self.is_session(session) => {
                (self.0.session, self.0.is_verified) = (session.wrapping_add(1), false);
            }
            Step::Copy(ref batch) if self.is_session(batch.session) => {
                if let Err(revision) = self.copy(batch, store) {
                    self.0.difference =
                        format!("the change at revision {revision} does not follow from the copy");
                    return false;
                }
            }
            // A promotion reads these itself, after the source has stopped changing them.
            Step::Update(_) if self.phase() == Phase::Promoting => {}
            Step::Update(ref update) if self.is_session(update.session) => {
                update.settings.iter().for_each(|it| self.update(it, store, auth));
            }
            Step::Report(ref report) if report.session == self.session => self.report(report),
            Step::NoteUserChange(_) if self.follows() || self.source == 0 => {
                self.0.user_changes += 1;
                if self.phase() == Phase::Promoting {
                    self.0.set_phase(Phase::Following);
                }
            }
            Step::Begin(begin)
                if self.phase() == Phase::Following
                    && !self.is_stopped
                    && (begin.attempt, begin.user_changes)
                        == (self.next_attempt(), self.user_changes) =>
            {
                self.0.attempts += 1;
                self.0.set_phase(Phase::Promoting);
            }
            Step::Abort(attempt) if self.is_attempting(attempt) => {
                self.0.set_phase(Phase::Following);
            }
            Step::Promote(ref promote) => return self.promote(promote, store, auth),
            Step::TakeOver(_) => return self.take_over(level, store),
            Step::Fence(id) => return self.fence(id),
            Step::Unfence(id) if self.phase() == Phase::Fenced => {
                self.0.fences.retain(|fence| *fence != id);
                if self.fences.is_empty() && self.successor.is_none() {
                    self.0.set_phase(Phase::Primary);
                }
            }
            _ => return self.apply_switchover(step, store, auth),
        }
        true
    }

    /// Applies a step of [`RequestKind::Switchover`].
    fn apply_switchover(&mut self, step: &Step, store: &mut Store, auth: &Auth) -> bool {
        match *step {
            Step::Start(ref start) => return self.start(start, store, auth),
            Step::StepDown(ref step) => return self.step_down(step),
            Step::TakeBack(session) => return self.take_back(session, store),
            Step::Stop(_) if !matches!(self.phase(), Phase::Promoting | Phase::TakingOver) => {
                self.0.is_stopped = true;
                self.0.obstacle.clear();
                if self.is_primary() {
                    // The new session voids a late step that would list the old source again.
                    self.0.session = self.session.wrapping_add(1);
                }
            }
            Step::SetRivals(ref set) if set.session != self.session => return false,
            Step::SetRivals(ref set) if set.dropped_urls.is_empty() => {
                self.0.rivals.clone_from(&set.rivals);
            }
            Step::SetRivals(ref set) if self.is_primary() => {
                let rivals = self.0.rivals.iter_mut().map(|it| &mut it.urls);
                for urls in rivals.chain([&mut self.0.urls]) {
                    urls.retain(|url| !set.dropped_urls.contains(url));
                }
                self.0.rivals.retain(|it| !it.urls.is_empty());
                // As for a stop, this voids a late step with the earlier list.
                self.0.session = self.session.wrapping_add(1);
            }
            Step::NotePosition(note) if self.is_session(note.session) => {
                self.0.source_position = note.position;
            }
            Step::Relay(relays) if self.follows() => self.0.relays = Some(relays),
            Step::NoteRelayed(new) if self.follows() => {
                let all = self.0.relayed.get_or_insert_default();
                (all.bytes, all.txn_ops) = (all.bytes.max(new.bytes), all.txn_ops.max(new.txn_ops));
            }
            Step::Ask(ref asked) if self.follows() => self.0.unexplained.clone_from(&asked.hashes),
            Step::Explain(ref known) => self.0.unexplained.retain(|it| !known.hashes.contains(it)),
            _ => return false,
        }
        true
    }

    /// Returns a store without the incomplete part of a copy.
    pub(crate) fn whole(&self, mut store: Store) -> Store {
        if let Some(partial) = self.partial {
            store.undo_from(Address(partial.address), usize::MAX);
            store.compact_up_to(store.revision().0 + 1);
        }
        store
    }

    fn is_session(&self, session: u64) -> bool {
        self.follows() && self.difference.is_empty() && !self.is_stopped && self.session == session
    }

    fn is_attempting(&self, attempt: u64) -> bool {
        self.phase() == Phase::Promoting && self.standing_attempt() == Some(attempt)
    }

    fn attach(&mut self, attach: &Attach, store: &Store, auth: &Auth) -> bool {
        if attach.revision == 0 && self.is_unused(store.as_view(), auth) {
            self.0.partial =
                Some(PartialCopy { address: store.view().end().0, ..Default::default() });
        } else if attach.revision != store.revision().0
            || !matches!(self.phase(), Phase::Following | Phase::Fenced)
        {
            return false;
        }
        self.follow(attach);
        true
    }

    /// Begins to follow, and keeps only the state that does not concern an earlier source.
    fn follow(&mut self, attach: &Attach) {
        let pb::Following { session, first_attempt, attempts, user_changes, .. } = self.0;
        let pb::Following { partial, jumps, relays, discarded_at, .. } = self.0;
        self.0 = pb::Following {
            phase: Phase::Following.into(),
            source: attach.source,
            session: session.wrapping_add(1),
            first_attempt: if attempts == 0 { attach.first_attempt } else { first_attempt },
            attempts,
            user_changes,
            partial,
            jumps,
            urls: std::mem::take(&mut self.0.urls),
            relays,
            discarded_at,
            ..pb::Following::default()
        };
    }

    /// Appends versions. Fails with the revision of the first one that cannot follow.
    fn copy(&mut self, batch: &CopyBatch, store: &mut Store) -> Result<(), i64> {
        let partial = self.0.partial.get_or_insert(PartialCopy {
            whole_revision: store.revision().0,
            address: store.as_view().end().0,
            next_sub_revision: u64::MAX,
            snapshot_compacted: None,
        });
        partial.snapshot_compacted = partial.snapshot_compacted.max(batch.snapshot_compacted);
        for lease in &batch.leases {
            if store.lease(LeaseId(lease.id)).is_none() {
                store.set_lease(LeaseId(lease.id), lease.ttl);
            }
        }
        for copied in &batch.versions {
            let (mut new, next) =
                (version(copied), (store.revision().0, partial.next_sub_revision));
            if partial.snapshot_compacted.is_none() {
                new.sub_revision = if new.mod_revision == next.0 { next.1 } else { 0 };
                if new.mod_revision > next.0 + 1 || !store.as_view().is_next_version(&new) {
                    return Err(new.mod_revision);
                }
            }
            if (new.mod_revision, new.sub_revision) < next || new.sub_revision == u64::MAX {
                return Err(new.mod_revision);
            }
            store.append(&new).map_err(|_| new.mod_revision)?;
            partial.next_sub_revision = new.sub_revision + 1;
        }
        if let Some(partial) = self.0.partial.take_if(|_| batch.is_last)
            && let Some(compacted) = partial.snapshot_compacted
        {
            store.compact_up_to(compacted);
            store.set_bump_revision(batch.bump_revision);
            self.0.jumps += 1;
        }
        Ok(())
    }

    fn update(&self, settings: &CopiedSettings, store: &mut Store, auth: &mut Arc<Auth>) {
        settings.leases.iter().for_each(|it| store.set_lease(LeaseId(it.id), it.ttl));
        if let Some(users) = auth.replaced_by(&settings.users) {
            *auth = Arc::new(users);
        }
        // Undoing a partial copy needs the history and the leases from before it.
        if self.partial.is_none() {
            settings.ended_leases.iter().for_each(|id| store.remove_unused_lease(LeaseId(*id)));
            if (1..=store.revision().0).contains(&settings.compacted) {
                store.compact_up_to(settings.compacted);
            }
        }
    }

    fn report(&mut self, report: &FollowReport) {
        match &report.finding {
            Some(Finding::Obstacle(text)) => text.clone_into(&mut self.0.obstacle),
            Some(Finding::Difference(text)) if self.follows() => {
                text.clone_into(&mut self.0.difference);
            }
            Some(Finding::Verified(revision)) => {
                (self.0.verified, self.0.is_verified) = (*revision, true);
            }
            Some(Finding::Difference(_)) | None => {}
        }
    }

    fn promote(&mut self, promote: &Promote, store: &mut Store, auth: &mut Arc<Auth>) -> bool {
        let is_current = self.partial.is_none() && store.revision().0 == promote.revision;
        if !(self.is_attempting(promote.attempt) && is_current && self.difference.is_empty()) {
            return false;
        }
        promote.settings.iter().for_each(|it| self.update(it, store, auth));
        self.0.promoted_at = promote.revision;
        self.0.generation = self.0.generation.saturating_add(i64::from(self.0.generation > 0));
        self.become_primary();
        true
    }

    fn take_over(&mut self, level: FeatureLevel, store: &mut Store) -> bool {
        let kept = self.partial.map_or(store.revision().0, |partial| partial.whole_revision);
        if kept == 0 || !matches!(self.phase(), Phase::Following | Phase::TakingOver) {
            return false;
        }
        self.0.set_phase(Phase::TakingOver);
        if let Some(partial) = &mut self.0.partial
            && let Some(next) = store.undo_from(Address(partial.address), UNDONE_CHANGES_MAX)
        {
            partial.address = next.0;
            return true;
        }
        // The copy may be from before the source's own promotion.
        let last = store.revision().0.max(self.highest_known_generation());
        store.compact_up_to(last.saturating_add(takeover_skip(level)));
        if level >= FeatureLevel::SWITCHOVER {
            self.0.generation = store.revision().0;
        }
        (self.0.partial, self.0.promoted_at, self.0.was_source_lost) = (None, kept, true);
        self.0.jumps += 1;
        self.become_primary();
        true
    }

    fn become_primary(&mut self) {
        self.0.set_phase(Phase::Primary);
        self.0.session = self.session.wrapping_add(1);
        self.0.obstacle.clear();
        self.0.difference.clear();
        self.0.unexplained.clear();
        (self.0.is_stopped, self.0.relayed) = (false, None);
    }

    fn fence(&mut self, id: u64) -> bool {
        let can_fence = matches!(self.phase(), Phase::Primary | Phase::Fenced);
        match self.fences.binary_search(&id) {
            Err(place) if can_fence && self.fences.len() < FENCES_MAX => {
                self.0.fences.insert(place, id);
                self.0.set_phase(Phase::Fenced);
                self.0.was_fenced = true;
                true
            }
            found => found.is_ok(),
        }
    }
}

fn version(copied: &CopiedVersion) -> Version<'_> {
    let CopiedVersion { mod_revision, sub_revision, create_revision, version, lease, .. } = *copied;
    let (key, value) = (&copied.key[..], Cow::Borrowed(&copied.value[..]));
    Version { key, value, mod_revision, sub_revision, create_revision, version, lease }
}

//! The steps that each phase accepts. `succession` has those that change the phase.

use super::invariants::Outline;
use super::{Following, Phase, STANDBYS_MAX, Stage, Tenure};
use crate::state::auth::Auth;
use crate::state::cluster::ancestry::Ancestry;
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use std::sync::Arc;
use store::Store;
use wire::checkpoint::{self as pb, KnownStandby};
use wire::log::follow_change::Step;
use wire::log::follow_report::Finding;
use wire::log::{Failover, FollowReport, SetRivals};

/// The other parts of the replicated state that a step may change.
pub struct Parts<'a> {
    /// The cluster's feature level.
    pub level: FeatureLevel,
    /// The keys and the leases.
    pub store: &'a mut Store,
    /// The users and roles.
    pub auth: &'a mut Arc<Auth>,
    /// The timeline. If a step ends it, the caller [draws](Ancestry::draw) the next one.
    pub ancestry: &'a mut Ancestry,
}

impl Parts<'_> {
    /// Takes the timeline of the source, once the feature level allows that.
    pub(super) fn adopt(&mut self, source: Option<&pb::Ancestry>) {
        if self.level >= FeatureLevel::TIMELINES {
            self.ancestry.adopt(source);
        }
    }
}

impl Following {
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
            Step::Detach(_)
            | Step::Withdraw(_)
            | Step::Rejoin(_)
            | Step::NoteStandby(_)
            | Step::ForgetStandby(_) => RequestKind::Independence,
            Step::Learn(_) => RequestKind::Learn,
            Step::Failover(_) => RequestKind::Failover,
            _ => RequestKind::Follow,
        }
    }

    /// Returns the step of a promotion without the source at this feature level: for a standby, or
    /// for a fenced cluster in this `session`.
    pub fn failover(level: FeatureLevel, clock_revision: i64, session: Option<u64>) -> Step {
        if level >= RequestKind::Failover.level() {
            Step::Failover(Failover { clock_revision, session })
        } else {
            session.map_or(Step::TakeOver(true), Step::TakeBack)
        }
    }

    /// Returns whether a step is one of [`Following::failover`].
    pub fn is_failover(step: &Step) -> bool {
        matches!(step, Step::Failover(_) | Step::TakeOver(_) | Step::TakeBack(_))
    }

    /// Returns whether a step adds keys or values, and so needs space.
    pub(crate) fn adds_data(step: &Step) -> bool {
        matches!(step, Step::Copy(batch) if batch.versions.iter().any(|it| it.version != 0))
    }

    /// Applies a committed step. Returns false if it is void.
    ///
    /// # Panics
    /// If the step breaks an invariant, which no input can cause.
    pub fn apply(&mut self, step: &Step, parts: &mut Parts<'_>) -> bool {
        let before = Outline::of(self, parts.ancestry);
        let is_applied = self.apply_in_any_phase(step, parts).unwrap_or_else(|| match self.phase {
            Phase::Standby(_) => self.apply_as_standby(step, parts),
            Phase::Primary(_) | Phase::Fenced(_) => self.apply_as_source(step, parts),
        });
        self.assert_invariants(&before, step, parts.ancestry);
        is_applied
    }

    /// Returns `None` for a step that depends on the phase.
    fn apply_in_any_phase(&mut self, step: &Step, parts: &mut Parts<'_>) -> Option<bool> {
        let is_changing = matches!(self.stage(), Some(Stage::Promoting | Stage::TakingOver));
        match *step {
            Step::Attach(ref attach) => return Some(self.attach(attach, None, parts)),
            Step::Start(ref start) => return Some(!is_changing && self.start(start, parts)),
            Step::Report(ref report) if report.session == self.session => self.report(report),
            Step::SetRivals(ref set) if set.session == self.session => {
                return Some(self.set_rivals(set));
            }
            Step::Learn(ref learn) if learn.session == self.session => {
                self.learned = learn.learned.clone().unwrap_or_default();
            }
            Step::NoteUserChange(_) if self.follows() || self.source == 0 => {
                self.user_changes += 1;
                if let Phase::Standby(standby) = &mut self.phase
                    && standby.stage == Stage::Promoting
                {
                    standby.stage = Stage::Following;
                }
            }
            Step::Stop(_) if !is_changing => {
                (self.is_stopped, self.obstacle) = (true, None);
                if self.is_primary() {
                    // The new session voids a late step that would list the old source again.
                    self.session = self.session.wrapping_add(1);
                }
            }
            Step::Explain(ref known) => {
                if let Phase::Standby(standby) = &mut self.phase {
                    standby.unexplained.retain(|it| !known.hashes.contains(it));
                }
            }
            _ => return None,
        }
        Some(true)
    }

    fn apply_as_standby(&mut self, step: &Step, parts: &mut Parts<'_>) -> bool {
        let (follows, next_attempt) = (self.follows(), self.next_attempt());
        let is_copied = follows && self.difference().is_none() && !self.is_stopped;
        let (session, attempt) = (is_copied.then_some(self.session), self.standing_attempt());
        let Phase::Standby(standby) = &mut self.phase else { return false };
        match *step {
            Step::EndSession(it) if Some(it) == session => {
                (self.session, self.is_verified) = (it.wrapping_add(1), false);
            }
            Step::Copy(ref it) if Some(it.session) == session => {
                match standby.copy(it, parts.store) {
                    Ok(has_jumped) => self.jumps += u64::from(has_jumped),
                    Err(revision) => {
                        let text = format!(
                            "the change at revision {revision} does not follow from the copy"
                        );
                        standby.difference = Some(text);
                        return false;
                    }
                }
            }
            // A promotion reads these itself, after the source has stopped changing them.
            Step::Update(_) if standby.stage == Stage::Promoting => {}
            Step::Update(ref update) if Some(update.session) == session => {
                update.settings.iter().for_each(|it| standby.update(it, parts));
            }
            Step::NotePosition(ref note) if Some(note.session) == session => {
                self.source_position = note.position;
                note.ancestry.iter().for_each(|it| parts.adopt(Some(it)));
            }
            Step::Begin(begin)
                if standby.stage == Stage::Following
                    && !self.is_stopped
                    && (begin.attempt, begin.user_changes) == (next_attempt, self.user_changes) =>
            {
                self.attempts += 1;
                standby.stage = Stage::Promoting;
            }
            Step::Abort(it) if Some(it) == attempt => standby.stage = Stage::Following,
            Step::Promote(ref it) if Some(it.attempt) == attempt => return self.promote(it, parts),
            Step::TakeOver(_) => return self.take_over(0, parts),
            Step::Failover(Failover { clock_revision, session: None }) => {
                return self.take_over(clock_revision, parts);
            }
            Step::Detach(_) if standby.stage == Stage::Following && standby.partial.is_none() => {
                return self.leave(parts.store.revision().0, parts);
            }
            Step::Relay(relays) if follows => self.relays = Some(relays),
            Step::NoteRelayed(new) if follows => {
                let all = standby.relayed.get_or_insert_default();
                (all.bytes, all.txn_ops) = (all.bytes.max(new.bytes), all.txn_ops.max(new.txn_ops));
            }
            Step::Ask(ref asked) if follows => standby.unexplained.clone_from(&asked.hashes),
            _ => return false,
        }
        true
    }

    fn apply_as_source(&mut self, step: &Step, parts: &mut Parts<'_>) -> bool {
        match *step {
            Step::Fence(id) => self.fence(id),
            Step::Unfence(id) => self.unfence(id),
            Step::StepDown(ref step) if step.session == self.session => self.step_down(step),
            Step::TakeBack(session) if session == self.session => self.take_back(0, parts),
            Step::Failover(it) if it.session == Some(self.session) => {
                self.take_back(it.clock_revision, parts)
            }
            Step::Withdraw(session) if session == self.session => self.withdraw(parts),
            Step::Rejoin(session) if session == self.session && self.is_primary() => {
                parts.ancestry.rejoin();
                // This voids the same step of another member.
                self.session = session.wrapping_add(1);
                true
            }
            Step::NoteStandby(ref standby) => self.note_standby(standby),
            Step::ForgetStandby(cluster) => {
                self.standbys.retain(|it| it.cluster != cluster);
                true
            }
            _ => false,
        }
    }

    fn report(&mut self, report: &FollowReport) {
        let unless_empty = |text: &String| Some(text.clone()).filter(|it| !it.is_empty());
        match (&report.finding, &mut self.phase) {
            (Some(Finding::Obstacle(text)), _) => self.obstacle = unless_empty(text),
            (Some(Finding::Difference(text)), Phase::Standby(it))
                if it.stage != Stage::TakingOver =>
            {
                it.difference = unless_empty(text);
            }
            (Some(Finding::Verified(revision)), _) => {
                (self.verified, self.is_verified) = (*revision, true);
            }
            (Some(Finding::Difference(_)) | None, _) => {}
        }
    }

    fn set_rivals(&mut self, set: &SetRivals) -> bool {
        if matches!(self.tenure(), Some(Tenure::Detached { .. })) {
            return false;
        }
        if set.dropped_urls.is_empty() {
            self.rivals.clone_from(&set.rivals);
        } else if self.is_primary() {
            let of_source = [&mut self.urls, &mut self.learned.urls];
            for urls in self.rivals.iter_mut().map(|it| &mut it.urls).chain(of_source) {
                urls.retain(|url| !set.dropped_urls.contains(url));
            }
            self.rivals.retain(|it| !it.urls.is_empty());
            // As for a stop, this voids a late step with the earlier list.
            self.session = self.session.wrapping_add(1);
        } else {
            return false;
        }
        true
    }

    fn note_standby(&mut self, new: &KnownStandby) -> bool {
        // A standby that was rebuilt on the same machines may have another id.
        let shares_url = |it: &KnownStandby| it.urls.iter().any(|url| new.urls.contains(url));
        self.standbys.retain(|it| it.cluster != new.cluster && !shares_url(it));
        let has_room = self.standbys.len() < STANDBYS_MAX;
        self.standbys.extend(has_room.then(|| new.clone()));
        has_room
    }
}

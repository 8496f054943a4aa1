//! Changes of members: the log has the list of those that there are to be, and consensus follows it.
//!
//! A client's request changes the list, like any write. The leader then has consensus count the same members,
//! one change after the other (`raft::Node::change_members`); whoever leads next goes on. A new voter is a learner
//! there until it is ready. The request gets a response when the change is complete: a member that
//! was removed may be switched off then.
//!
//! Whether members are alive only the leader knows, and a change that needs it must not be half done. So the leader
//! looks at each request before it proposes it, and proposes its refusal in its place.

use crate::context::Context;
use crate::health::coordinator::Health;
use crate::leases::Leases;
use crate::members::readiness::ReadinessChecks;
use crate::outbox::Outbox;
use crate::reply::{Reply, RequestId};
use crate::state::auth::Actor;
use crate::state::cluster::members::{Member, MemberRefusal, Members};
use crate::state::command::parse;
use crate::state::entry::{Header, with_request};
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use bytes::Bytes;
use raft::{ChangeError, Entry, EntryKind, Index, Membership, NodeId, Position, Term};
use std::collections::BTreeSet;
use std::sync::Arc;
use wire::log::member_change::Change;
use wire::log::{MemberChange, RefuseChange};

/// Everything about changes of members that is not replicated.
#[derive(Debug, Default)]
pub(crate) struct MemberChanges {
    requests: Vec<MemberRequest>,
    /// The members that consensus counts, after the last entry that is applied.
    pub(crate) counted: Arc<Membership>,
    /// See [`Config::planned_members`](crate::Config::planned_members); 0 once all have joined.
    pub(crate) planned: usize,
    pub(crate) readiness: ReadinessChecks,
    /// The last change of the list that this member proposed.
    proposed: Position,
    /// The last term in which this member tried to transfer leadership because it is leaving.
    transferred_in: Term,
    /// The tick at which this member last applied a removal.
    removed_at: u64,
}

/// A request whose change is in the list of members, and not complete.
#[derive(Debug)]
struct MemberRequest {
    request: RequestId,
    deadline: u64,
    change: MemberChange,
    result: Result<(), MemberRefusal>,
}

impl MemberChanges {
    /// Counts the requests that have no response yet.
    pub(crate) fn requests(&self) -> usize {
        self.requests.len()
    }

    pub(crate) fn cancel(&mut self, cancelled: &BTreeSet<RequestId>) {
        self.requests.retain(|waiter| !cancelled.contains(&waiter.request));
    }

    /// Follows an entry that has changed the list, or whom consensus counts.
    pub(crate) fn on_changed(&mut self, context: &mut Context, leases: &mut Leases, entry: &Entry) {
        self.note_counted(context, leases);
        if entry.kind == EntryKind::Command && !context.state.member_list().leaving.is_empty() {
            self.removed_at = context.now;
        }
        if entry.kind == EntryKind::Membership && self.counted.is_joint() {
            leases.on_other_voters(context, &self.counted);
        }
    }

    /// Notes whom consensus counts after the last entry that is applied.
    pub(crate) fn note_counted(&mut self, context: &mut Context, leases: &mut Leases) {
        let counted = context.node.membership_at(context.state.applied().index);
        context.state.note_counted(counted);
        // A round of renewals may wait for somebody who is gone.
        leases.renewals.begin_anew();
        self.counted = Arc::new(counted.clone());
        if counted.voter_count() >= self.planned {
            self.planned = 0;
        }
        context.has_news = true;
    }

    /// Replies to the request of this entry once its change is complete. "Not found" waits for a
    /// member that is leaving, because tools take it as permission to stop that member.
    pub(crate) fn reply_when_complete(
        &mut self,
        context: &mut Context,
        request: RequestId,
        entry: &Entry,
        result: Result<(), MemberRefusal>,
        outbox: &mut Outbox,
    ) {
        let change = Header::decode(&entry.payload).ok().and_then(|(_, body)| parse(body).ok());
        let is_leaving = |id| context.state.member_list().get(NodeId(id)).is_some();
        let must_wait = |change: &MemberChange| {
            result.is_ok() || result == Err(MemberRefusal::NotFound) && is_leaving(change.member_id)
        };
        let Some(change) = change.filter(must_wait) else {
            return context.reply(outbox, request, Reply::MembersChanged(result));
        };
        let deadline = context.deadline();
        self.requests.push(MemberRequest { request, deadline, change, result });
    }

    /// Responds to requests whose changes are complete, and those that have waited for long.
    pub(crate) fn respond_to_requests(&mut self, context: &mut Context, outbox: &mut Outbox) {
        for waiting in std::mem::take(&mut self.requests) {
            if self.is_complete(context, &waiting) {
                context.reply(outbox, waiting.request, Reply::MembersChanged(waiting.result));
            } else if waiting.deadline <= context.now {
                context.reply(outbox, waiting.request, Reply::TimedOut);
            } else {
                self.requests.push(waiting);
            }
        }
    }

    fn is_complete(
        &self,
        context: &Context,
        MemberRequest { change, result, .. }: &MemberRequest,
    ) -> bool {
        let (id, counted) = (NodeId(change.member_id), &self.counted);
        let is_counted = match change.change {
            _ if result.is_err() => false,
            Some(Change::Add(_)) => counted.contains(id),
            Some(Change::Promote(_)) => counted.is_voter(id),
            Some(Change::Remove(_)) => false,
            Some(Change::Update(_) | Change::Refuse(_)) | None => return true,
        };
        is_counted && !counted.is_joint() || context.state.member_list().is_gone(id)
    }

    /// Returns whether this member leads, and has applied all changes of the list that its log has.
    pub(crate) fn has_latest_list(&self, context: &Context) -> bool {
        let applied = context.state.applied();
        context.leads(applied.term) && applied >= self.proposed
    }

    /// Has consensus count the members that the list has, if this member leads and that is not so.
    pub(crate) fn follow_list(&mut self, context: &mut Context, leases: &Leases, health: &Health) {
        let is_due = context.state.feature_level() >= FeatureLevel::MEMBERS
            && self.has_latest_list(context)
            // Only the voters of before can tell when leases were renewed.
            && leases.is_ready()
            && !context.node.is_changing_members();
        if !is_due {
            return;
        }
        let (mut voters, mut learners) = roles(&context.state.members());
        if !voters.contains(&context.id) {
            self.transfer_before_leaving(context, health, &voters);
        }
        if self.is_removed_member_draining(context) {
            return;
        }
        learners.extend(
            voters.extract_if(.., |id| !self.readiness.is_fit_to_vote(context, health, *id)),
        );
        while let Err(ChangeError::Behind(id)) =
            context.node.change_members(voters.iter().copied(), learners.iter().copied())
        {
            voters.remove(&id);
            learners.insert(id);
        }
    }

    /// Returns whether to wait for a removed member, which may be killed as soon as it is gone. One
    /// that does not report in time gets an election timeout.
    fn is_removed_member_draining(&self, context: &Context) -> bool {
        let Context { now, limits, state, .. } = context;
        *now < self.removed_at + limits.election_ticks
            && state
                .member_list()
                .leaving
                .iter()
                .any(|member| self.readiness.is_draining(context, member.id))
    }

    /// Transfers leadership to one who stays, once in a term. Consensus would do that in the middle of the change,
    /// when no majority knows how old leases are, and all would begin anew.
    fn transfer_before_leaving(
        &mut self,
        context: &mut Context,
        health: &Health,
        staying: &BTreeSet<NodeId>,
    ) {
        let term = context.state.applied().term;
        let is_able =
            |id: &NodeId| context.node.membership().is_voter(*id) && context.node.keeps_up(*id);
        let fit = health.fit_to_lead(context).into_keys();
        let best = health.preferred_successor(context).into_iter().chain(fit);
        let mut candidates = best.filter(|id| staying.contains(id)).chain(staying.iter().copied());
        if let Some(to) = candidates.find(is_able)
            && self.transferred_in < term
            && context.node.transfer(Some(to)).is_ok()
        {
            self.transferred_in = term;
        }
    }

    /// Puts refusals in the place of those changes of members that this leader must not propose.
    pub(crate) fn judge(&mut self, context: &Context, health: &Health, entries: &mut [Bytes]) {
        for (entry, number) in entries.iter_mut().zip(1..) {
            if entry.get(1) == Some(&(RequestKind::MemberChange as u8))
                && let Ok((_, body)) = Header::decode(entry)
                && let Ok(change) = parse(body.clone())
            {
                if let Err(refusal) =
                    self.check(context, health, &Actor::of_entry(entry, &body), &change)
                {
                    let refuse = Some(Change::Refuse(RefuseChange { reason: refusal as u32 }));
                    *entry = with_request(entry, &body, &MemberChange { change: refuse, ..change });
                } else {
                    let Position { term, index } = context.node.status().last;
                    self.proposed = Position::new(term, Index(index.0 + number));
                }
            }
        }
    }

    fn check(
        &self,
        context: &Context,
        health: &Health,
        actor: &Actor,
        change: &MemberChange,
    ) -> Result<(), MemberRefusal> {
        let require = |holds: bool, refusal| if holds { Ok(()) } else { Err(refusal) };
        // Two removals may be harmless each, and too many together.
        require(self.has_latest_list(context), MemberRefusal::InProgress)?;
        context.state.authorize_admin(actor).map_err(|_| MemberRefusal::Denied)?;
        let before = context.state.member_list();
        let after = before.after(change)?;
        let keeps_up =
            |id| context.node.keeps_up(id) && self.readiness.is_fit_to_vote(context, health, id);
        // A failed joiner has no vote. One that has never started counts all the same, as in etcd.
        let counts = |member: &&Member| {
            member.id == NodeId(change.member_id)
                || member.name.is_empty()
                || context.node.membership().is_voter(member.id)
                || keeps_up(member.id)
        };
        let voters_of = |list: &Members| -> BTreeSet<NodeId> {
            list.all.iter().filter(|it| !it.is_learner).filter(counts).map(|it| it.id).collect()
        };
        let (voters_before, mut voters) = (voters_of(before), voters_of(&after));
        // One member could never become two otherwise.
        let is_second = voters_before.len() == 1 && voters.len() == 2;
        let is_strict = change.is_strict && voters != voters_before && !is_second;
        let has_started = |id| after.get(id).is_some_and(|member| !member.name.is_empty());
        require(!is_strict || is_majority(&voters, has_started), MemberRefusal::NotEnoughStarted)?;
        let cluster = health.of_cluster(context);
        let would_work = |voters: &BTreeSet<NodeId>| cluster.has_quorum_of(voters, keeps_up);
        match &change.change {
            Some(Change::Promote(_)) => {
                require(keeps_up(NodeId(change.member_id)), MemberRefusal::Behind)?;
            }
            Some(Change::Add(add)) => {
                require(!context.node.hears(NodeId(add.replaces)), MemberRefusal::Alive)?;
                require(!is_strict || would_work(&voters), MemberRefusal::NoQuorum)?;
            }
            _ => {}
        }
        let loses_voter = !voters.is_superset(&voters_before);
        // Who has never kept up is no voter yet.
        voters.retain(|id| context.node.membership().is_voter(*id) || keeps_up(*id));
        require(!loses_voter || would_work(&voters), MemberRefusal::NoQuorum)
    }

    pub(crate) fn assert_invariants(&self, context: &Context) {
        assert!(
            *self.counted == *context.node.membership_at(context.state.applied().index),
            "the published membership is that of the last applied entry"
        );
        assert!(
            self.requests.first().is_none_or(|oldest| oldest.deadline >= context.now),
            "a change of members is answered by its deadline"
        );
        self.readiness.assert_invariants(context);
    }
}

fn is_majority(voters: &BTreeSet<NodeId>, holds: impl Fn(NodeId) -> bool) -> bool {
    voters.iter().filter(|id| holds(**id)).count() > voters.len() / 2
}

/// Returns the members that are to vote, and the others.
fn roles(members: &[Member]) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
    let (learners, voters): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.is_learner);
    let ids = |members: Vec<&Member>| members.into_iter().map(|member| member.id).collect();
    (ids(voters), ids(learners))
}

//! Changes of members: the log has the list of those that there are to be, and consensus follows it.
//!
//! A client's request changes the list, like any write. The leader then has consensus count the same members,
//! one change after the other (`raft::Node::change_members`); whoever leads next goes on. Who is to vote is a learner
//! there until it keeps up. The request is answered when the change is complete: a member that was removed may be
//! switched off then.
//!
//! Whether members are alive only the leader knows, and a change that needs it must not be half done. So the leader
//! looks at each request before it proposes it, and proposes its refusal in its place.

use super::Replica;
use crate::command::parse;
use crate::entry::{Header, RequestKind, with_request};
use crate::feature_level::FeatureLevel;
use crate::input::RequestId;
use crate::members::Member;
use crate::outbox::{Outbox, Reply};
use bytes::Bytes;
use proto::log::member_change::Change;
use proto::log::{MemberChange, RefuseChange};
use raft::{ChangeError, Entry, Membership, NodeId};
use std::collections::BTreeSet;

/// A request whose change is in the list of members, and not complete.
#[derive(Debug)]
pub(super) struct MemberRequest {
    pub(super) request: RequestId,
    deadline: u64,
    change: MemberChange,
}

impl Replica {
    /// Returns the members as consensus counts them now.
    pub fn membership(&self) -> &Membership {
        self.node.membership()
    }

    /// Returns whether consensus is about to count other members.
    pub fn is_changing_members(&self) -> bool {
        self.node.is_changing_members()
    }

    /// Returns whether this member was removed and nobody needs it any more: its process may end.
    pub fn is_removed(&self) -> bool {
        self.state.has_removed(self.id)
            && !self.node.is_changing_members()
            && !self.node.membership().contains(self.id)
    }

    /// Answers a request when the change of members that it asked for, in this entry, is complete.
    pub(super) fn wait_for_members(&mut self, request: RequestId, entry: &Entry) {
        let change = Header::decode(&entry.payload).map(|(_, body)| parse(body));
        let Ok(Ok(change)) = change else { return };
        let deadline = self.deadline();
        self.member_requests.push(MemberRequest { request, deadline, change });
    }

    /// Answers requests whose changes are complete, and those that have waited for long.
    pub(super) fn answer_member_requests(&mut self, outbox: &mut Outbox) {
        if self.member_requests.is_empty() {
            return;
        }
        let is_changing = self.node.is_changing_members();
        let membership = self.node.membership().clone();
        let is_complete = |MemberChange { member_id, change }: &MemberChange| {
            let id = NodeId(*member_id);
            !is_changing
                && match change {
                    Some(Change::Add(_)) => membership.contains(id),
                    Some(Change::Remove(_)) => !membership.contains(id),
                    Some(Change::Promote(_)) => membership.is_voter(id),
                    Some(Change::Update(_) | Change::Refuse(_)) | None => true,
                }
        };
        for MemberRequest { request, deadline, change } in std::mem::take(&mut self.member_requests)
        {
            if is_complete(&change) {
                self.reply(outbox, request, Reply::MembersChanged(Ok(())));
            } else if deadline <= self.now {
                self.reply(outbox, request, Reply::TimedOut);
            } else {
                self.member_requests.push(MemberRequest { request, deadline, change });
            }
        }
    }

    /// Has consensus count the members that the list has, if this member leads and that is not so.
    pub(super) fn follow_members(&mut self) {
        let is_due = self.state.feature_level() >= FeatureLevel::MEMBERS
            && self.leads(self.state.applied().term)
            && self.leases.knowledge.is_ready
            && !self.node.is_changing_members();
        if !is_due {
            return;
        }
        let (mut voters, mut learners) = roles(&self.state.members());
        while let Err(ChangeError::Behind(id)) =
            self.node.change_members(voters.iter().copied(), learners.iter().copied())
        {
            voters.remove(&id);
            learners.insert(id);
        }
    }

    /// Puts refusals in the place of those changes of members that this leader must not propose.
    pub(super) fn judge_member_changes(&self, entries: &mut [Bytes]) {
        let is_change =
            |entry: &&mut Bytes| entry.get(1) == Some(&(RequestKind::MemberChange as u8));
        for entry in entries.iter_mut().filter(is_change) {
            if let Some(refusal) = self.refuse_member_change(entry) {
                *entry = refusal;
            }
        }
    }

    fn refuse_member_change(&self, entry: &Bytes) -> Option<Bytes> {
        let (_, body) = Header::decode(entry).ok()?;
        let change: MemberChange = parse(body.clone()).ok()?;
        // What the list itself refuses, it will refuse again.
        let members = self.state.members_after(&change).ok()?;
        let (mut voters, _) = roles(&members);
        let id = NodeId(change.member_id);
        let is_behind =
            matches!(change.change, Some(Change::Promote(_))) && !self.node.keeps_up(id);
        // Who has never kept up is no voter yet.
        voters.retain(|id| self.node.membership().is_voter(*id) || self.node.keeps_up(*id));
        let is_removal = matches!(change.change, Some(Change::Remove(_)));
        let has_quorum = || Membership::new(voters).is_quorum(|id| self.node.keeps_up(id));
        if !is_behind && (!is_removal || has_quorum()) {
            return None;
        }
        let change = Some(Change::Refuse(RefuseChange { is_behind }));
        Some(with_request(entry, &body, &MemberChange { member_id: id.0, change }))
    }
}

/// Returns the members that are to vote, and the others.
fn roles(members: &[Member]) -> (BTreeSet<NodeId>, BTreeSet<NodeId>) {
    let (learners, voters): (Vec<_>, Vec<_>) = members.iter().partition(|member| member.is_learner);
    let ids = |members: Vec<&Member>| members.into_iter().map(|member| member.id).collect();
    (ids(voters), ids(learners))
}

//! The members of the cluster, as the log tells.

use proto::log::member_change::Change;
use proto::log::{AddMember, MemberAttributes, MemberChange, UpdateMember};
use raft::NodeId;
use std::collections::BTreeSet;
use std::sync::Arc;

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The id.
    pub id: NodeId,
    /// The name; empty until it was started for the first time.
    pub name: String,
    /// Where its peers find it.
    pub peer_urls: Vec<String>,
    /// Where clients find it; empty until it was started for the first time.
    pub client_urls: Vec<String>,
    /// Receives the log, and is not to vote.
    pub is_learner: bool,
}

/// The reason why the members were not changed. Nothing has happened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberRefusal {
    /// The id is that of a member, or of one that was removed.
    IdInUse,
    /// Another member has one of these URLs.
    UrlInUse,
    /// There is no member with this id.
    NotFound,
    /// The member is no learner.
    NotLearner,
    /// The member lacks too much of the log to vote.
    Behind,
    /// Too few of the voters that are left would be alive.
    NoQuorum,
}

/// All members, ascending by id. Replicated: the same on all members at the same index. Consensus follows the list;
/// who is to vote may be a learner there until it keeps up.
#[derive(Clone, Debug)]
pub(crate) struct Members {
    all: Arc<[Member]>,
    /// The ids of members that were removed. They are never used again: what a removed member still says must not
    /// count.
    removed: Arc<BTreeSet<NodeId>>,
}

impl Members {
    pub(crate) fn new(
        mut members: Vec<Member>,
        removed: impl IntoIterator<Item = NodeId>,
    ) -> Members {
        members.sort_by_key(|member| member.id);
        Members { all: members.into(), removed: Arc::new(removed.into_iter().collect()) }
    }

    pub(crate) fn all(&self) -> Arc<[Member]> {
        Arc::clone(&self.all)
    }

    pub(crate) fn removed(&self) -> &BTreeSet<NodeId> {
        &self.removed
    }

    /// Sets the name and the client addresses of a member. Returns whether they changed.
    pub(crate) fn set_attributes(&mut self, attributes: MemberAttributes) -> bool {
        let mut all = self.all.to_vec();
        let Some(member) = all.iter_mut().find(|member| member.id.0 == attributes.member_id) else {
            return false;
        };
        if member.name == attributes.name && member.client_urls == attributes.client_urls {
            return false;
        }
        member.name = attributes.name;
        member.client_urls = attributes.client_urls;
        self.all = all.into();
        true
    }

    /// Changes the list.
    pub(crate) fn change(&mut self, change: &MemberChange) -> Result<(), MemberRefusal> {
        self.all = self.after(change)?.into();
        if let Some(Change::Remove(_)) = change.change {
            Arc::make_mut(&mut self.removed).insert(NodeId(change.member_id));
        }
        Ok(())
    }

    /// Returns the list as it would be after a change.
    pub(crate) fn after(&self, change: &MemberChange) -> Result<Vec<Member>, MemberRefusal> {
        let id = NodeId(change.member_id);
        let mut all = self.all.to_vec();
        let found = all.binary_search_by_key(&id, |member| member.id);
        let are_taken = |urls: &[String]| {
            let others = self.all.iter().filter(|member| member.id != id);
            others.flat_map(|member| &member.peer_urls).any(|url| urls.contains(url))
        };
        match (&change.change, found) {
            (Some(Change::Add(AddMember { peer_urls, is_learner })), Err(at)) => {
                if id == NodeId(0) || self.removed.contains(&id) {
                    return Err(MemberRefusal::IdInUse);
                }
                if are_taken(peer_urls) {
                    return Err(MemberRefusal::UrlInUse);
                }
                let (peer_urls, is_learner) = (peer_urls.clone(), *is_learner);
                let (name, client_urls) = (String::new(), Vec::new());
                all.insert(at, Member { id, name, peer_urls, client_urls, is_learner });
            }
            (Some(Change::Add(_)), Ok(_)) => return Err(MemberRefusal::IdInUse),
            (Some(Change::Refuse(refuse)), _) => {
                let is_behind = refuse.is_behind;
                return Err(if is_behind {
                    MemberRefusal::Behind
                } else {
                    MemberRefusal::NoQuorum
                });
            }
            (None, _) | (_, Err(_)) => return Err(MemberRefusal::NotFound),
            (Some(Change::Remove(_)), Ok(at)) => {
                all.remove(at);
                if all.iter().all(|member| member.is_learner) {
                    return Err(MemberRefusal::NoQuorum);
                }
            }
            (Some(Change::Update(UpdateMember { peer_urls })), Ok(at)) => {
                if are_taken(peer_urls) {
                    return Err(MemberRefusal::UrlInUse);
                }
                all[at].peer_urls.clone_from(peer_urls);
            }
            (Some(Change::Promote(_)), Ok(at)) => {
                if !std::mem::replace(&mut all[at].is_learner, false) {
                    return Err(MemberRefusal::NotLearner);
                }
            }
        }
        Ok(all)
    }
}

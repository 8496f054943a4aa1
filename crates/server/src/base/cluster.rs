//! The members of a cluster.

use crate::base::identity::Id;
use crate::base::urls::Url;
use proto::members::JoinRequest;
use raft::NodeId;
use replica::{FeatureLevel, Member, Members};

/// A cluster, as one of its members knows it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The cluster's id.
    pub id: Id,
    /// This member's id.
    pub own: Id,
    /// The members with which the cluster began.
    pub first: Vec<Member>,
    /// The newest list of members that this one knows.
    pub known: Members,
}

/// The request of a member that does not know its cluster yet to those that do.
#[derive(Clone, Debug, PartialEq)]
pub struct Join {
    /// Members that are asked.
    pub urls: Vec<Url>,
    /// The request.
    pub request: JoinRequest,
}

impl Join {
    /// Creates the request of a member that is listed already, and asks for no change.
    pub(crate) fn request(name: &str, peer_urls: &[Url]) -> JoinRequest {
        JoinRequest {
            name: name.to_owned(),
            peer_urls: peer_urls.iter().map(Url::to_string).collect(),
            feature_level: FeatureLevel::LATEST.0,
            ..JoinRequest::default()
        }
    }
}

impl Cluster {
    /// Creates a cluster whose members have not changed.
    pub fn new(id: Id, own: Id, first: Vec<Member>) -> Cluster {
        let known = Members::first(first);
        Cluster { id, own, first: known.all.to_vec(), known }
    }

    /// Returns whether a member can start with this: the cluster began with voters, and knows the member.
    pub fn is_valid(&self) -> bool {
        let own = self.own.into();
        self.first.iter().any(|member| !member.is_learner)
            && (self.known.get(own).is_some() || self.known.is_gone(own))
    }

    /// Returns whether there is no other voter, from which this member could get what it has lost.
    pub fn is_alone(&self) -> bool {
        self.known.present().all(|member| member.is_learner || member.id == self.own.into())
    }

    /// Returns the owner of this member's log.
    pub fn identity(&self) -> wal::Identity {
        wal::Identity { cluster: self.id.0, member: self.own.0 }
    }
}

/// Creates a voter that has not published its client URLs.
pub fn voter(id: Id, name: &str, peer_urls: &[Url]) -> Member {
    let peer_urls = peer_urls.iter().map(Url::to_string).collect();
    Member {
        id: id.into(),
        name: name.to_owned(),
        peer_urls,
        client_urls: Vec::new(),
        is_learner: false,
    }
}

/// Returns the peer URLs in the member list. To reach the member, use
/// `PeerAddresses::of`.
pub fn peer_urls(member: &Member) -> Vec<Url> {
    member.peer_urls.iter().filter_map(|url| Url::parse(url).ok()).collect()
}

/// Names a member as log lines do: by its name and its id.
pub fn label(members: &Members, id: NodeId) -> String {
    match members.get(id).filter(|member| !member.name.is_empty()) {
        Some(member) => format!("{} ({})", member.name, Id::from(id)),
        None => Id::from(id).to_string(),
    }
}

//! The service `raftkv.members.v1.Members`: what Raft-KV adds to etcd's service `Cluster`.

use crate::api::etcd::cluster::{self, checked_urls, new_id};
use crate::api::raftkv::status::member_status;
use crate::api::routing::access::authorize;
use crate::api::routing::router;
use crate::api::routing::rpc_table::{Rpc, Rule};
use crate::base::cluster::label;
use crate::base::identity::Id;
use crate::base::limits::PEER_URLS_BYTES_MAX;
use crate::node::client;
use crate::node::handle::MemberHandle;
use crate::rpc::call::status;
use proto::members::{JoinRequest, JoinResponse};
use raft::NodeId;
use replica::{Action, Actor, Member, Members, ReadState};
use std::sync::Arc;
use tonic::Status;
use wire::log::member_change::Change;
use wire::log::{AddMember, MemberChange};

/// The RPCs of `raftkv.members.v1.Members`.
pub const RPCS: &[Rpc] = &[
    Rpc::unary("Join", Rule::Admin, &[], |service, caller, message, call| {
        let (service, actor) = (Arc::clone(service), caller.known_actor());
        call.respond_in_task(message, move |request| join(service, actor, request));
    }),
    Rpc::unary("Status", Rule::User, &["raftkv/members/status"], |service, _, message, call| {
        call.respond_in_task(message, |request| {
            member_status::member_status(Arc::clone(service), request)
        });
    }),
    Rpc::unary("Progress", Rule::User, &[], |service, _, message, call| {
        call.respond_in_task(message, |request| {
            member_status::progress(Arc::clone(service), request)
        });
    }),
];

/// The place in the cluster of a member that asks to join.
enum Place {
    /// The list has it, under this id.
    Listed(NodeId),
    /// The member is to be added like this.
    New(AddMember),
}

async fn join(
    service: Arc<MemberHandle>,
    actor: Option<Actor>,
    mut request: JoinRequest,
) -> Result<JoinResponse, Status> {
    request.peer_urls = checked_urls(&request.peer_urls)?;
    if request.name.len() > PEER_URLS_BYTES_MAX {
        return Err(Status::invalid_argument("the member name is too long: use a shorter --name"));
    }
    // Who has a log may be needed to elect a leader.
    if request.member_id == 0 {
        client::read_barrier().await?;
    }
    let place = place(&service.published.load(), request).map_err(Status::failed_precondition)?;
    let member_id = match place {
        Place::Listed(id) => id.0,
        Place::New(add) => {
            let actor = authorize_addition(&service, actor)?;
            let (member_id, change) = (new_id()?, Some(Change::Add(add)));
            // It counts for nothing until it keeps up, so nobody needs to be alive in its place.
            let change = MemberChange { member_id, is_strict: false, change };
            cluster::change_members(&service, &actor, change).await?;
            member_id
        }
    };
    let state = service.published.load();
    let Members { version, all, leaving, removed } = &state.known_members;
    Ok(JoinResponse {
        cluster_id: service.setup.cluster.id.0,
        member_id,
        first: service.setup.cluster.first.iter().map(Into::into).collect(),
        version: *version,
        members: all.iter().map(Into::into).collect(),
        leaving: leaving.iter().map(Into::into).collect(),
        removed: removed.iter().map(|id| id.0).collect(),
        restore: service.setup.restore.map(|it| it.encode(state.planned_members)),
    })
}

/// Decides whether a caller may add or replace a member. The peer port applies no [`Rule`].
fn authorize_addition(service: &MemberHandle, actor: Option<Actor>) -> Result<Actor, Status> {
    let state = service.published.load();
    let Some(actor) = actor.filter(|it| authorize(&state, it, Action::Administer).is_ok()) else {
        return Err(Status::failed_precondition(
            "the client port would refuse this machine's `member add`, so --join needs a peer \
             certificate that identifies a member: from a CA that only peers use, or with a name \
             in the members' --peer-cert-allowed-cn or --peer-cert-allowed-hostname. Otherwise \
             have an administrator run `raft-kv member add`, after `member remove` for a member \
             that is replaced, and start this member again",
        ));
    };
    if actor != Actor::Member && router::awaits_users(service, &state) {
        return Err(status::copying());
    }
    Ok(actor)
}

/// Finds the place of a member that asks to join, or says why there is none.
fn place(state: &ReadState, request: JoinRequest) -> Result<Place, String> {
    let JoinRequest { name, peer_urls, adds, replaces, member_id, feature_level } = request;
    if feature_level < state.cluster.feature_level.0 {
        return Err(
            "the cluster's feature level needs a newer release: upgrade this member".to_owned()
        );
    }
    if member_id != 0 {
        return Ok(Place::Listed(NodeId(member_id)));
    }
    let members = &state.known_members;
    let has_urls = |member: &&Member| member.peer_urls.iter().any(|url| peer_urls.contains(url));
    let same = members.all.iter().find(has_urls);
    let meant = (!replaces.is_empty()).then(|| named(members, &replaces));
    if let Some(same) = same.filter(|_| adds) {
        // A flag that names nobody has had its effect.
        let is_meant = match &meant {
            Some(Ok(meant)) => meant.id == same.id,
            _ => same.name == name || same.name.is_empty(),
        };
        if !is_meant {
            return Err(format!(
                "member {} already has these peer URLs: use different ones, or replace it with \
                 --replace {}",
                label(members, same.id),
                Id::from(same.id)
            ));
        }
    }
    let replaced = match same {
        // It has never promised anything: it was added, or has asked before.
        Some(same) if !state.logs.admitted.contains_key(&same.id) => {
            return Ok(Place::Listed(same.id));
        }
        Some(same) if adds => Some(same),
        Some(same) => {
            return Err(format!(
                "member {} has already been bootstrapped, but this data directory is empty: check \
                 --data-dir. If the data is lost, start with --join to replace the member",
                label(members, same.id)
            ));
        }
        None if !adds => {
            let urls = peer_urls.join(",");
            return Err(format!(
                "no member has the peer URLs {urls}: run `member add` first, or start with --join"
            ));
        }
        None => meant.transpose()?,
    };
    if members.all.iter().any(|member| member.name == name && Some(member) != replaced) {
        let word = quoting::shell_word(&name);
        return Err(format!(
            "a member named {name} already exists: use a different --name, or replace it with --replace {word}"
        ));
    }
    let (replaces, is_learner) =
        replaced.map_or((0, false), |member| (member.id.0, member.is_learner));
    Ok(Place::New(AddMember { peer_urls, is_learner, replaces, learners_max: None, name }))
}

/// Finds the one member with this name or id.
fn named<'a>(members: &'a Members, name: &str) -> Result<&'a Member, String> {
    let is_meant =
        |member: &&Member| member.name == name || Id::from(member.id).to_string() == name;
    match members.all.iter().filter(is_meant).collect::<Vec<_>>()[..] {
        [member] => Ok(member),
        [] => Err(format!("--replace {name}: there is no such member; see `raft-kv member list`")),
        _ => Err(format!("--replace {name}: several members have that name; use the member ID")),
    }
}

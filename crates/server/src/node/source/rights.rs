//! The rights that the source gives the user of a certificate. This cluster's copy may be minutes old.

use super::{Credentials, SourceConnection};
use crate::base::limits::{RELAYED_RIGHTS_MAX, RELAYED_RIGHTS_TIME};
use crate::rpc::call::{decode, status};
use bytes::Bytes;
use follow::Connection as _;
use http::{HeaderMap, HeaderValue};
use prost::Message;
use proto::{authpb, etcdserverpb as pb};
use replica::{Auth, AuthRefusal, EtcdAuth, ROOT};
use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Instant;
use tonic::Status;

/// A token that no source accepts, and that it ignores while it has no authentication.
pub const INVALID_TOKEN: HeaderValue = HeaderValue::from_static("none");

/// The source's users, as far as they concern one of them; `None` while they do not apply.
type Rights = Option<Arc<Auth>>;

/// The rights of the users that certificates have named lately, with the times of their reads. Locked
/// for a look-up or an insertion.
#[derive(Default)]
pub struct SourceRights(Mutex<HashMap<Bytes, (Instant, Rights)>>);

impl SourceRights {
    /// Returns the rights of a user. While they stay the same, so does their address.
    ///
    /// # Errors
    /// When the source does not respond.
    pub async fn of(&self, name: &Bytes, source: &SourceConnection) -> Result<Rights, Status> {
        let lock = || self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let known = lock().get(name).filter(|(at, _)| at.elapsed() < RELAYED_RIGHTS_TIME).cloned();
        if let Some((_, rights)) = known {
            return Ok(rights);
        }
        let (began, new) = (Instant::now(), read_rights(name, source).await?);
        let mut all = lock();
        let old = all.get(name).and_then(|(_, it)| it.clone());
        let rights = new.map(|new| {
            old.filter(|old| old.to_etcd() == new.to_etcd()).unwrap_or_else(|| Arc::new(new))
        });
        if all.len() >= RELAYED_RIGHTS_MAX {
            // Open streams keep theirs.
            all.retain(|_, (_, it)| it.as_ref().is_some_and(|it| Arc::strong_count(it) > 1));
        }
        all.insert(name.clone(), (began, rights.clone()));
        Ok(rights)
    }
}

/// Asks `allow` about each key that a lease has at the source. This cluster's copy may lack some.
///
/// # Errors
/// The first denial, or that the source does not respond.
pub async fn allow_lease_keys(
    source: &SourceConnection,
    id: i64,
    allow: impl Fn(Bytes) -> Result<(), Status>,
) -> Result<(), Status> {
    let request = pb::LeaseTimeToLiveRequest { id, keys: true }.encode_to_vec().into();
    let mut responses = source.open("/etcdserverpb.Lease/LeaseTimeToLive", request, false).await?;
    while let Some(piece) = responses.fields().await? {
        decode::<pb::LeaseTimeToLiveResponse>(piece.fields)?
            .keys
            .into_iter()
            .try_for_each(&allow)?;
    }
    Ok(())
}

async fn read_rights(name: &Bytes, source: &SourceConnection) -> Result<Option<Auth>, Status> {
    async fn call<A: Message + Default>(
        source: &SourceConnection,
        path: &'static str,
        request: impl Message,
    ) -> Result<A, Status> {
        decode(source.call(path, request.encode_to_vec().into()).await?)
    }
    let probe = pb::RangeRequest {
        key: "\0".into(),
        serializable: true,
        count_only: true,
        ..Default::default()
    };
    let (probe, nobody) = (probe.encode_to_vec(), Credentials::Token(Some(INVALID_TOKEN)));
    match source
        .request(("/etcdserverpb.KV/Range", HeaderMap::new()), &nobody, (&probe, false))
        .await
    {
        Ok(mut responses) => {
            return responses.bytes().await.map(drop).and(responses.end().await).map(|()| None);
        }
        Err(status) if status::is_denial(&status) => {}
        Err(status) => return Err(status),
    }
    let request = pb::AuthUserGetRequest { name: String::from_utf8_lossy(name).into_owned() };
    let roles = match call::<pb::AuthUserGetResponse>(source, "/etcdserverpb.Auth/UserGet", request)
        .await
    {
        Err(status) if status.message() == status::denied(AuthRefusal::UserNotFound).message() => {
            Vec::new()
        }
        user => user?.roles,
    };
    let user = |name, roles| authpb::User { name, roles, ..Default::default() };
    let users = vec![user(ROOT.into(), vec![ROOT.to_owned()]), user(name.clone(), roles.clone())];
    let mut auth = EtcdAuth { is_enabled: true, revision: 1, users, roles: Vec::new() };
    for role in roles.into_iter().filter(|role| role != ROOT) {
        let request = pb::AuthRoleGetRequest { role: role.clone() };
        let found: pb::AuthRoleGetResponse =
            call(source, "/etcdserverpb.Auth/RoleGet", request).await?;
        auth.roles.push(authpb::Role { name: role.into(), key_permission: found.perm });
    }
    Auth::from_etcd(auth).map(Some).map_err(|_| status::denied(AuthRefusal::Denied))
}

//! The rights that the source gives a user. This cluster's copy may be minutes old.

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

/// The last read of a user's rights, with its beginning. Held during the next one.
type LastRead = Arc<tokio::sync::Mutex<Option<(Instant, Rights)>>>;

/// The rights of the users that have called lately. Locked for a look-up or an insertion.
#[derive(Default)]
pub struct SourceRights(Mutex<HashMap<Bytes, LastRead>>);

impl SourceRights {
    /// Returns the rights of a user. While they stay the same, so does their address. Concurrent calls
    /// share one read, for which etcd commits entries.
    ///
    /// # Errors
    /// When the source does not respond.
    pub async fn of(&self, name: &Bytes, source: &SourceConnection) -> Result<Rights, Status> {
        let (arrived, last) = (Instant::now(), self.last_read(name));
        let mut last = last.lock().await;
        let old = match &*last {
            Some((began, rights)) if arrived < *began + RELAYED_RIGHTS_TIME => {
                return Ok(rights.clone());
            }
            old => old.as_ref().and_then(|(_, rights)| rights.clone()),
        };
        let (began, new) = (Instant::now(), read_rights(name, source).await.map_err(retryable)?);
        let rights = new.map(|new| {
            old.filter(|old| old.to_etcd() == new.to_etcd()).unwrap_or_else(|| Arc::new(new))
        });
        Ok(last.insert((began, rights)).1.clone())
    }

    fn last_read(&self, name: &Bytes) -> LastRead {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if all.len() >= RELAYED_RIGHTS_MAX && !all.contains_key(name) {
            // Calls in flight and open streams keep theirs.
            all.retain(|_, last| {
                Arc::get_mut(last).is_none_or(
                    |last| matches!(last.get_mut(), Some((_, Some(it))) if Arc::strong_count(it) > 1),
                )
            });
        }
        Arc::clone(all.entry(name.clone()).or_default())
    }
}

/// The relay's own calls require a leader. etcd's client would end its watches at that error.
fn retryable(status: Status) -> Status {
    if status.message() == status::no_leader().message() { status::silent_source() } else { status }
}

/// Lists the leases of the source.
///
/// # Errors
/// When the source does not respond.
pub async fn lease_ids(source: &SourceConnection) -> Result<Vec<i64>, Status> {
    let responses = source.open("/etcdserverpb.Lease/LeaseLeases", Bytes::new(), false).await;
    let (mut responses, mut ids) = (responses.map_err(retryable)?, Vec::new());
    while let Some(piece) = responses.fields().await? {
        ids.extend(decode::<pb::LeaseLeasesResponse>(piece.fields)?.leases.iter().map(|it| it.id));
    }
    Ok(ids)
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
    let responses = source.open("/etcdserverpb.Lease/LeaseTimeToLive", request, false).await;
    let mut responses = responses.map_err(retryable)?;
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

//! The things that each request names, for the audit log. No value and no secret is among them.
//!
//! Requests whose first fields are alike share a function, which decodes only those.

use crate::api::etcd::kv::steps;
use crate::base::limits::TXN_STEPS_DECODED_MAX;
use crate::rpc::call::audit::{Kind, Subject};
use crate::rpc::call::decode;
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::request_op::Request;
use proto::{etcdserverpb as pb, sharing, v3electionpb, v3lockpb};

/// Decodes a request. One that is malformed names nothing, and its call fails.
pub fn read<M: Message + Default>(request: Bytes) -> M {
    decode(request).unwrap_or_default()
}

/// Returns the first field of a request, which is text or bytes.
fn first(request: Bytes) -> Bytes {
    read::<v3lockpb::UnlockRequest>(request).key
}

fn add_key(subject: &mut Subject, op: &'static str, key: Bytes) {
    subject.keys.push((op, key, Bytes::new()));
}

pub fn add_number(subject: &mut Subject, name: &'static str, number: impl ToString) {
    subject.details.push((name, number.to_string().into()));
}

pub fn add_id(subject: &mut Subject, name: &'static str, id: impl std::fmt::LowerHex) {
    subject.details.push((name, format!("{id:x}").into()));
}

pub fn put(request: Bytes, subject: &mut Subject) {
    let put: pb::PutRequest = read(request);
    if put.lease != 0 {
        add_id(subject, "lease", put.lease);
    }
    add_put(subject, put);
}

fn add_put(subject: &mut Subject, put: pb::PutRequest) {
    subject.kept_values.extend(put.ignore_value.then(|| put.key.clone()));
    add_key(subject, "put", put.key);
}

pub fn range(request: Bytes, subject: &mut Subject) {
    let pb::RangeRequest { key, range_end, .. } = read(request);
    subject.keys.push(("get", key, range_end));
}

pub fn delete(request: Bytes, subject: &mut Subject) {
    let pb::DeleteRangeRequest { key, range_end, .. } = read(request);
    subject.keys.push(("delete", key, range_end));
}

/// Names the keys of both branches, the written ones first. Without any, the call is a read.
pub fn txn(request: Bytes, subject: &mut Subject) {
    if steps(&request) > TXN_STEPS_DECODED_MAX {
        return;
    }
    let (mut txns, mut reads) = (vec![read::<pb::TxnRequest>(request)], Vec::new());
    while let Some(pb::TxnRequest { compare, success, failure }) = txns.pop() {
        reads.extend(compare.into_iter().map(|it| ("compare", it.key, it.range_end)));
        for request in success.into_iter().chain(failure).filter_map(|op| op.request) {
            match request {
                Request::RequestPut(put) => add_put(subject, put),
                Request::RequestDeleteRange(it) => {
                    subject.keys.push(("delete", it.key, it.range_end))
                }
                Request::RequestRange(it) => reads.push(("get", it.key, it.range_end)),
                Request::RequestTxn(txn) => txns.push(txn),
            }
        }
    }
    if subject.keys.is_empty() {
        subject.kind = Kind::Read;
    }
    subject.keys.append(&mut reads);
}

pub fn compact(request: Bytes, subject: &mut Subject) {
    add_number(subject, "compact_revision", read::<pb::CompactionRequest>(request).revision);
}

pub fn prefix(request: Bytes, subject: &mut Subject) {
    add_key(subject, "prefix", first(request));
}

pub fn history(request: Bytes, subject: &mut Subject) {
    add_key(subject, "history", first(request));
}

pub fn grant(request: Bytes, subject: &mut Subject) {
    add_number(subject, "ttl", read::<pb::LeaseGrantRequest>(request).ttl);
}

pub fn lease(request: Bytes, subject: &mut Subject) {
    add_id(subject, "lease", read::<pb::LeaseRevokeRequest>(request).id);
}

/// Names a lock or an election.
pub fn name(request: Bytes, subject: &mut Subject) {
    add_key(subject, "name", first(request));
}

pub fn unlock(request: Bytes, subject: &mut Subject) {
    add_key(subject, "delete", first(request));
}

pub fn leader_key(request: Bytes, subject: &mut Subject) {
    let leader = read::<v3electionpb::ResignRequest>(request).leader.unwrap_or_default();
    add_key(subject, "leader", leader.key);
}

pub fn login(request: Bytes, subject: &mut Subject) {
    subject.login = Some(read::<pb::AuthenticateRequest>(request).name);
}

pub fn user(request: Bytes, subject: &mut Subject) {
    subject.details.push(("name", first(request)));
}

pub fn user_and_role(request: Bytes, subject: &mut Subject) {
    let pb::AuthUserGrantRoleRequest { user, role } = read(request);
    subject.details.extend([("name", user.into()), ("role", role.into())]);
}

pub fn role(request: Bytes, subject: &mut Subject) {
    subject.details.push(("role", first(request)));
}

pub fn granted(request: Bytes, subject: &mut Subject) {
    let pb::AuthRoleGrantPermissionRequest { name, perm } = read(request);
    let perm = perm.unwrap_or_default();
    subject
        .details
        .extend([("role", name.into()), ("permission", perm.perm_type().as_str_name().into())]);
    subject.keys.push(("grant", perm.key, perm.range_end));
}

pub fn revoked(request: Bytes, subject: &mut Subject) {
    let pb::AuthRoleRevokePermissionRequest { role, key, range_end } = read(request);
    subject.details.push(("role", role.into()));
    subject.keys.push(("revoke", key, range_end));
}

/// Joins URLs. A list with a password, which its handler refuses, is not recorded.
pub fn url_list(urls: &[String]) -> String {
    let list = urls.join(",");
    raft_kv_client::transport::refuse_credentials(&list).map_or("***".to_owned(), |()| list)
}

pub fn new_member(request: Bytes, subject: &mut Subject) {
    let urls = read::<pb::MemberAddRequest>(request).peer_urls;
    subject.details.push(("peer_urls", url_list(&urls).into()));
}

pub fn member(request: Bytes, subject: &mut Subject) {
    add_id(subject, "member", read::<pb::MemberRemoveRequest>(request).id);
}

pub fn moved_member(request: Bytes, subject: &mut Subject) {
    let pb::MemberUpdateRequest { id, peer_urls } = read(request);
    add_id(subject, "member", id);
    subject.details.push(("peer_urls", url_list(&peer_urls).into()));
}

/// Names a change of an alarm. Probes list the alarms, which is not recorded.
pub fn alarm(request: Bytes, subject: &mut Subject) {
    let request: pb::AlarmRequest = read(request);
    if request.action() == pb::alarm_request::AlarmAction::Get {
        subject.kind = Kind::Other;
    }
    let names =
        [("action", request.action().as_str_name()), ("alarm", request.alarm().as_str_name())];
    subject.details.extend(names.map(|(field, name)| (field, name.into())));
}

pub fn quota(request: Bytes, subject: &mut Subject) {
    let sharing::QuotaSetRequest { prefix, keys_max, bytes_max, .. } = read(request);
    add_key(subject, "prefix", prefix);
    add_number(subject, "keys_max", keys_max);
    add_number(subject, "bytes_max", bytes_max);
}

pub fn rates(request: Bytes, subject: &mut Subject) {
    let rates = read::<sharing::RatesSetRequest>(request).rates.unwrap_or_default();
    subject.details.push(("name", rates.user.into()));
    add_number(subject, "requests", rates.requests);
    add_number(subject, "write_bytes", rates.write_bytes);
}

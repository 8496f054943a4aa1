//! The source's responses to the follower's unary calls.

use crate::source::{Release, Source};
use crate::world::World;
use bytes::Bytes;
use prost::Message;
use proto::etcdserverpb::alarm_request::AlarmAction;
use proto::etcdserverpb::{self as pb, AlarmType};
use proto::follow::{FenceRequest, State, StatusResponse};
use proto::mvccpb;
use store::{KeyValue, LeaseId, Range};
use tonic::Status;

impl World {
    /// Executes a call. `is_operator` is false for the calls of `follow::lead`.
    pub fn serve(&self, path: &str, request: Bytes, is_operator: bool) -> Result<Bytes, Status> {
        let release = self.source.borrow().release;
        let listed_fences = || {
            let fences = self.source.borrow().fences();
            self.rules.borrow_mut().confirmed_fences.extend(fences.iter().filter(|_| is_operator));
            fences
        };
        let response = match (path.rsplit('/').next().unwrap(), release) {
            ("Status", Release::RaftKv) => self.source.borrow().status(listed_fences()),
            ("Fence", Release::RaftKv) => {
                let FenceRequest { id, lifts, .. } = decode(request);
                self.set_fence(id, !lifts);
                Vec::new()
            }
            ("Alarm" | "QuotaList" | "RatesList", Release::RaftKv) => Vec::new(),
            ("Alarm", _) => {
                let request: pb::AlarmRequest = decode(request);
                if request.action() == AlarmAction::Get {
                    return Ok(alarms(listed_fences()).into());
                }
                assert_eq!(request.alarm(), AlarmType::Corrupt);
                self.set_fence(request.member_id, request.action() == AlarmAction::Activate);
                Vec::new()
            }
            (method, _) => self.source.borrow().read(method, request)?,
        };
        Ok(response.into())
    }
}

impl Source {
    fn status(&self, fences: Vec<u64>) -> Vec<u8> {
        let mut status = StatusResponse::default();
        status.set_state(if fences.is_empty() { State::Primary } else { State::Fenced });
        (status.cluster_id, status.fences) = (self.cluster_id, fences);
        status.encode_to_vec()
    }

    fn read(&self, method: &str, request: Bytes) -> Result<Vec<u8>, Status> {
        let store = self.machine.store.as_view();
        Ok(match method {
            "Range" => self.range(decode(request))?.encode_to_vec(),
            "LeaseLeases" => {
                let leases = store.leases().map(|it| pb::LeaseStatus { id: it.id.0 }).collect();
                pb::LeaseLeasesResponse { leases, header: None }.encode_to_vec()
            }
            "LeaseTimeToLive" => {
                let pb::LeaseTimeToLiveRequest { id, .. } = decode(request);
                let granted_ttl = store.lease(LeaseId(id)).map_or(0, |it| it.ttl);
                pb::LeaseTimeToLiveResponse { id, granted_ttl, ..Default::default() }
                    .encode_to_vec()
            }
            "AuthStatus" if self.release != Release::Etcd34 => {
                let (auth_revision, enabled) = self.machine.auth.version();
                pb::AuthStatusResponse { auth_revision, enabled, header: None }.encode_to_vec()
            }
            _ => return Err(Status::unimplemented(method)),
        })
    }

    fn range(&self, request: pb::RangeRequest) -> Result<pb::RangeResponse, Status> {
        let pb::RangeRequest { key, range_end, limit, revision, count_only, .. } = request;
        let range = Range { key, range_end, limit, revision, count_only, ..Range::default() };
        let found = self.machine.store.as_view().range(&range);
        let found = found.map_err(|refusal| Status::out_of_range(refusal.to_string()))?;
        let (cluster_id, revision) = (self.cluster_id, self.machine.revision());
        Ok(pb::RangeResponse {
            header: Some(pb::ResponseHeader { cluster_id, revision, ..Default::default() }),
            kvs: found.kvs.into_iter().map(key_value).collect(),
            more: found.more,
            count: found.count,
        })
    }
}

fn alarms(fences: Vec<u64>) -> Vec<u8> {
    let corrupt = |member_id| pb::AlarmMember { member_id, alarm: AlarmType::Corrupt.into() };
    let alarms = fences.into_iter().map(corrupt).collect();
    pb::AlarmResponse { alarms, header: None }.encode_to_vec()
}

pub fn key_value(kv: KeyValue) -> mvccpb::KeyValue {
    mvccpb::KeyValue {
        key: kv.key,
        create_revision: kv.create_revision.0,
        mod_revision: kv.mod_revision.0,
        version: kv.version,
        value: kv.value.read(store::Purpose::Scan).unwrap(),
        lease: kv.lease.0,
    }
}

pub fn decode<M: Message + Default>(bytes: Bytes) -> M {
    M::decode(bytes).unwrap()
}

//! The fields of responses and of writes that clients act on.

use super::{Member, all_keys, with_member};
use crate::base::limits::WATCH_LONG_BYTES;
use crate::node::threads::watching;
use crate::rpc::call::Caller;
use crate::rpc::call::memory::MemoryClient;
use proto::etcdserverpb::request_op::Request;
use proto::etcdserverpb::response_op::Response;
use proto::{etcdserverpb as pb, keys, v3electionpb as election};

/// Adds a candidate to the election `e`, as a client does that uses no election service.
async fn add_candidate(member: &Member, key: &str, value: &str) {
    member.put(key, value.to_owned().into()).await.unwrap();
}

#[test]
fn oldest_candidate_leads_and_its_proclamation_keeps_the_lease() {
    with_member(async |member| {
        let grant = pb::LeaseGrantRequest { id: 7, ttl: 600 };
        member.call::<()>("Lease/LeaseGrant", grant).await.unwrap();
        let path = |method| format!("/v3electionpb.Election/{method}");
        let campaign = election::CampaignRequest { name: "e".into(), lease: 7, value: "x".into() };
        let election::CampaignResponse { leader, .. } =
            member.call_path(&path("Campaign"), campaign).await.unwrap();
        add_candidate(&member, "e/1", "later").await;
        let proclaim = election::ProclaimRequest { leader, value: "y".into() };
        member.call_path::<()>(&path("Proclaim"), proclaim).await.unwrap();
        let request = election::LeaderRequest { name: "e".into() };
        let found: election::LeaderResponse =
            member.call_path(&path("Leader"), request).await.unwrap();
        let kv = found.kv.unwrap();
        assert_eq!((kv.key, kv.value, kv.lease), ("e/7".into(), "y".into(), 7));
    });
}

/// Returns an observer that is blocked between its read of the value `first` and its watch, while
/// the leader writes these `values`.
async fn slow_observer(member: &Member, values: &[&str]) -> MemoryClient {
    add_candidate(member, "e/1", "first").await;
    let observer = member.open_path(Caller::default(), "/v3electionpb.Election/Observe");
    observer.stop_reading();
    observer.send(&election::LeaderRequest { name: "e".into() });
    // These reads pass their barriers after the observer's read.
    for _ in 0..2 {
        member.call::<()>("KV/Range", all_keys()).await.unwrap();
    }
    for value in values {
        add_candidate(member, "e/1", value).await;
    }
    observer
}

async fn assert_observes(mut observer: MemoryClient, values: &[&str]) {
    for value in values {
        let response: election::LeaderResponse = observer.next().await.unwrap();
        assert_eq!(response.kv.unwrap().value, value);
    }
}

#[test]
fn slow_observer_gets_each_value_that_was_written_while_its_response_was_blocked() {
    with_member(async |member| {
        let observer = slow_observer(&member, &["second", "third"]).await;
        assert_observes(observer, &["first", "second", "third"]).await;
    });
}

#[test]
fn observer_whose_watch_is_compacted_rereads_the_leader() {
    with_member(async |member| {
        let observer = slow_observer(&member, &["second", "third"]).await;
        let revision = member.0.published.load().view.revision().0;
        let compact = pb::CompactionRequest { revision, physical: true };
        member.call::<()>("KV/Compact", compact).await.unwrap();
        assert_observes(observer, &["first", "third"]).await;
    });
}

#[test]
fn observer_whose_event_is_unsendable_rereads_the_leader() {
    with_member(async |member| {
        watching::limit_long_responses(WATCH_LONG_BYTES);
        let long = "x".repeat(2 * WATCH_LONG_BYTES);
        let observer = slow_observer(&member, &[&long, "third", "fourth"]).await;
        assert_observes(observer, &["first", "fourth"]).await;
    });
}

#[test]
fn unknown_lease_has_a_ttl_of_minus_one() {
    with_member(async |member| {
        let request = pb::LeaseTimeToLiveRequest { id: 7, keys: false };
        let found: pb::LeaseTimeToLiveResponse =
            member.call("Lease/LeaseTimeToLive", request).await.unwrap();
        assert_eq!((found.id, found.ttl, found.header.is_some()), (7, -1, true));
    });
}

#[test]
fn operations_of_a_txn_and_pages_of_keys_have_their_revision() {
    with_member(async |member| {
        let put = pb::PutRequest { key: "key".into(), ..Default::default() };
        let success = vec![pb::RequestOp { request: Some(Request::RequestPut(put)) }];
        let txn = pb::TxnRequest { success, ..Default::default() };
        let done: pb::TxnResponse = member.call("KV/Txn", txn).await.unwrap();
        let Some(Response::ResponsePut(put)) = &done.responses[0].response else { panic!() };
        assert_eq!(put.header.unwrap().revision, 2);

        // A `CompactionResponse` has only the header, which is field 1 of all pages too.
        let path = |method| format!("/raftkv.keys.v1.Keys/{method}");
        let find = keys::FindRequest { pattern: "key".into(), ..Default::default() };
        let history = keys::HistoryRequest { key: "key".into(), ..Default::default() };
        let pages: [Result<pb::CompactionResponse, _>; 4] = [
            member.call_path(&path("List"), ()).await,
            member.call_path(&path("Usage"), ()).await,
            member.call_path(&path("Find"), find).await,
            member.call_path(&path("History"), history).await,
        ];
        assert_eq!(pages.map(|it| it.unwrap().header.map(|it| it.revision)), [Some(2); 4]);
    });
}

#[test]
fn added_learner_is_returned_and_counts_against_the_limit() {
    with_member(async |member| {
        let ports = [(); 2].map(|()| std::net::TcpListener::bind("127.0.0.1:0").unwrap());
        let [first, second] = ports.each_ref().map(|port| pb::MemberAddRequest {
            peer_urls: vec![format!("http://{}", port.local_addr().unwrap())],
            is_learner: true,
        });
        let added: pb::MemberAddResponse =
            member.call("Cluster/MemberAdd", first.clone()).await.unwrap();
        let learner = added.member.unwrap();
        assert_eq!((learner.peer_urls, learner.is_learner), (first.peer_urls, true));
        let error = member.call::<()>("Cluster/MemberAdd", second).await.unwrap_err();
        assert_eq!(error.message(), "etcdserver: too many learner members in cluster");
    });
}

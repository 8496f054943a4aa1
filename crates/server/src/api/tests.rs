//! The handlers of a running member, called through the in-memory transport.

mod authorization;
mod responses;

use super::relay::authorize_at_source;
use super::route;
use crate::base::limits::RENEWALS_GRANTED;
use crate::net::budget::ConnectionBudget;
use crate::net::budget::charge::Charge;
use crate::net::budget::shares::Resource;
use crate::node::handle::MemberHandle;
use crate::node::standby::source::Freshness;
use crate::node::threads::watching::{self, WatchingThreads};
use crate::rpc::call::memory::MemoryClient;
use crate::rpc::call::{Caller, Method, status};
use crate::settings::Config;
use crate::settings::flags::{self, Invocation};
use bytes::Bytes;
use futures_util::FutureExt as _;
use prost::Message;
use proto::etcdserverpb as pb;
use proto::etcdserverpb::watch_request::RequestUnion;
use replica::{Action, Actor, LeaderContact, ReadState};
use std::sync::Arc;
use std::time::Duration;
use tonic::{Code, Status};

pub(crate) struct Member(pub(crate) Arc<MemberHandle>);

impl Member {
    fn open_as(&self, caller: Caller, method: &str) -> MemoryClient {
        self.open_path(caller, &format!("/etcdserverpb.{method}"))
    }

    fn open_path(&self, mut caller: Caller, path: &str) -> MemoryClient {
        self.start(route(&self.0, &mut caller, path).unwrap(), caller)
    }

    fn start(&self, method: Method<MemberHandle>, caller: Caller) -> MemoryClient {
        let budget = ConnectionBudget::new(Arc::clone(&self.0.resources), None);
        MemoryClient::start(method, &self.0, caller, &budget)
    }

    /// Returns the response of the method with this full path.
    async fn call_path<A: Message + Default>(
        &self,
        path: &str,
        request: impl Message,
    ) -> Result<A, Status> {
        let mut caller = Caller::default();
        let mut client = self.start(route(&self.0, &mut caller, path)?, caller);
        client.send(&request);
        let response = client.next().await;
        client.finish().await.map(|()| response.expect("success comes with a response"))
    }

    fn open(&self, method: &str) -> MemoryClient {
        self.open_as(Caller::default(), method)
    }

    async fn call<A: Message + Default>(
        &self,
        method: &str,
        request: impl Message,
    ) -> Result<A, Status> {
        self.call_path(&format!("/etcdserverpb.{method}"), request).await
    }

    /// Returns the result of `check` while a changed copy of the member's state is published.
    pub(crate) fn in_state<T>(&self, change: impl Fn(&mut ReadState), check: impl Fn() -> T) -> T {
        let published = &self.0.published;
        loop {
            let mut state = (**published.load()).clone();
            change(&mut state);
            let state = Arc::new(state);
            let (real, result) = (published.swap(Arc::clone(&state)), check());
            // Retries if the node has published a state meanwhile.
            if Arc::ptr_eq(&published.compare_and_swap(&state, real), &state) {
                return result;
            }
        }
    }

    pub(crate) async fn put(&self, key: &str, value: Bytes) -> Result<pb::PutResponse, Status> {
        let key = key.to_owned().into();
        self.call("KV/Put", pb::PutRequest { key, value, ..Default::default() }).await
    }
}

/// Runs a test against a cluster of one member, on the member's main thread.
pub(crate) fn with_member(test: impl AsyncFnOnce(Member)) {
    with_flags(&[], test);
}

pub(crate) fn with_flags(flags: &[&str], test: impl AsyncFnOnce(Member)) {
    let data = tempfile::tempdir().unwrap();
    let words = [
        format!("--data-dir={}", data.path().join("member").display()),
        "--listen-client-urls=http://127.0.0.1:0".to_owned(),
        "--advertise-client-urls=http://127.0.0.1:2379".to_owned(),
        "--listen-peer-urls=http://127.0.0.1:0".to_owned(),
    ];
    let words = words.into_iter().chain(flags.iter().map(ToString::to_string));
    let Ok(Invocation::Run(given)) = flags::read(words, []) else { panic!("invalid flags") };
    let running = crate::start(Config::new(&given).unwrap(), drop).unwrap();
    let service = Arc::clone(&running.service);
    running.run_until(async {
        // The node does not wake this thread for new changes, so watchers here see only history.
        watching::install(
            0,
            WatchingThreads::new(1),
            Arc::clone(&service.published),
            &service.setup,
        );
        let test = tokio::time::timeout(Duration::from_secs(60), test(Member(service)));
        test.await.expect("the test finishes in time");
    });
}

fn all_keys() -> pb::RangeRequest {
    pb::RangeRequest { key: "\0".into(), range_end: "\0".into(), ..Default::default() }
}

#[test]
fn unary_handlers_work_without_grpc() {
    with_member(async |member| {
        // One response is converted inline, the other on a reader thread.
        for (key, bytes) in [("short", 10), ("long", 200_000)] {
            let value = Bytes::from(vec![7; bytes]);
            let revision = member.put(key, value.clone()).await.unwrap().header.unwrap().revision;
            let get = pb::RangeRequest { key: key.into(), ..Default::default() };
            let found: pb::RangeResponse = member.call("KV/Range", get).await.unwrap();
            assert_eq!((found.kvs[0].mod_revision, &found.kvs[0].value), (revision, &value));
        }
        // A sort by value is read and encoded part by part on a reader thread.
        let sort_target = pb::range_request::SortTarget::Value.into();
        let sorted = pb::RangeRequest { sort_target, ..all_keys() };
        let found: pb::RangeResponse = member.call("KV/Range", sorted).await.unwrap();
        assert_eq!(found.kvs.iter().map(|kv| &kv.key).collect::<Vec<_>>(), ["short", "long"]);
        let error = member.put("", Bytes::new()).await.unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument);
        assert_eq!(error.message(), "etcdserver: key is not provided");
    });
}

#[test]
fn streaming_handlers_work_without_grpc() {
    with_member(async |member| {
        for key in ["a", "b"] {
            member.put(key, vec![7; 50_000].into()).await.unwrap();
        }
        let mut range = member.open("KV/RangeStream");
        range.send(&all_keys());
        let mut kvs = Vec::new();
        while let Some(part) = range.next::<pb::RangeStreamResponse>().await {
            kvs.extend(part.range_response.unwrap().kvs);
        }
        range.finish().await.unwrap();
        assert_eq!(kvs.len(), 2);

        let mut watch = member.open("Watch/Watch");
        let pb::RangeRequest { key, range_end, .. } = all_keys();
        let create =
            pb::WatchCreateRequest { key, range_end, start_revision: 1, ..Default::default() };
        watch.send(&pb::WatchRequest { request_union: Some(RequestUnion::CreateRequest(create)) });
        assert!(watch.next::<pb::WatchResponse>().await.unwrap().created);
        let mut changed = Vec::new();
        while changed.len() < kvs.len() {
            let response: pb::WatchResponse = watch.next().await.unwrap();
            changed.extend(response.events.into_iter().filter_map(|event| event.kv));
        }
        assert!(changed == kvs);

        let mut keep_alive = member.open("Lease/LeaseKeepAlive");
        (1..=3).for_each(|id| keep_alive.send(&pb::LeaseKeepAliveRequest { id }));
        for id in 1..=3 {
            let response: pb::LeaseKeepAliveResponse = keep_alive.next().await.unwrap();
            assert_eq!((response.id, response.ttl), (id, 0), "there is no such lease");
        }
        keep_alive.finish().await.unwrap();
    });
}

#[test]
fn pending_renewals_are_charged_and_wait_beyond_the_share_of_events() {
    with_member(async |member| {
        let renewals = || member.0.setup.metrics.clients.renewals.get() as usize;
        for (used, expected) in [(0, 1000), (usize::MAX / 4, RENEWALS_GRANTED)] {
            let budget = ConnectionBudget::new(Arc::clone(&member.0.resources), None);
            let (_used, before) = (Charge::new(&budget, Resource::Events, used), renewals());
            let (mut caller, path) = (Caller::default(), "/etcdserverpb.Lease/LeaseKeepAlive");
            let method = route(&member.0, &mut caller, path).unwrap();
            let mut stream = MemoryClient::start(method, &member.0, caller, &budget);
            stream.stop_reading();
            (1..=1000).for_each(|id| stream.send(&pb::LeaseKeepAliveRequest { id }));
            while renewals() < before + expected {
                tokio::time::sleep(Duration::from_millis(1)).await;
            }
            // Were this too short, the count would be right whatever the member does.
            tokio::time::sleep(Duration::from_millis(100)).await;
            assert_eq!(renewals() - before, expected);
            let charged = || budget.account.held(Resource::Events) - used;
            assert!(charged() >= expected * size_of::<pb::LeaseKeepAliveResponse>());
            for id in 1..=1000 {
                assert_eq!(stream.next::<pb::LeaseKeepAliveResponse>().await.unwrap().id, id);
            }
            stream.finish().await.unwrap();
            assert_eq!(charged(), 0);
        }
    });
}

#[test]
fn call_that_requires_a_leader_waits_during_an_election_and_fails_later() {
    with_member(async |member| {
        let open = |contact| {
            member.0.leader_contact.send_replace(contact);
            let mut caller = Caller::default();
            caller.metadata.insert("hasleader", "true".parse().unwrap());
            let stream = member.open_as(caller, "Lease/LeaseKeepAlive");
            stream.send(&pb::LeaseKeepAliveRequest { id: 1 });
            stream
        };
        let error = async |stream: MemoryClient| stream.finish().await.unwrap_err();
        let refused = open(LeaderContact::Electing);
        tokio::task::yield_now().await;
        member.0.leader_contact.send_replace(LeaderContact::Absent);
        assert_eq!(error(refused).await.message(), "etcdserver: no leader");

        let mut served = open(LeaderContact::Electing);
        tokio::task::yield_now().await;
        member.0.leader_contact.send_replace(LeaderContact::Present);
        assert!(served.next::<pb::LeaseKeepAliveResponse>().await.is_some());
        member.0.leader_contact.send_replace(LeaderContact::LongAbsent);
        assert_eq!(error(served).await.message(), "etcdserver: no leader");

        let without_requirement = pb::RangeRequest { serializable: true, ..all_keys() };
        member.call::<()>("KV/Range", without_requirement).await.unwrap();
    });
}

#[test]
fn halted_member_acknowledges_and_applies_nothing() {
    with_member(async |member| {
        let revision = member.put("before", Bytes::new()).await.unwrap().header.unwrap().revision;
        member.0.setup.halt.report(crate::Exit::Disk(std::io::Error::other("injected")));
        let put = tokio::time::timeout(Duration::from_secs(1), member.put("after", Bytes::new()));
        assert!(put.await.is_err());
        assert_eq!(member.0.published.load().view.revision().0, revision);
    });
}

/// A stream may read the new state before the member has signalled the jump.
#[test]
fn stream_guard_fails_in_a_state_whose_history_has_jumped() {
    with_member(async |member| {
        let (guard, mut state) = (member.0.stream_guard(), (**member.0.published.load()).clone());
        guard.check(&member.0, &state).unwrap();
        Arc::make_mut(&mut state.cluster).following.jumps += 1;
        assert_eq!(guard.check(&member.0, &state).unwrap_err().code(), Code::Unavailable);
    });
}

#[test]
fn members_in_one_process_have_their_own_metrics() {
    for _ in 0..2 {
        with_member(async |member| {
            member.call::<pb::RangeResponse>("KV/Range", all_keys()).await.unwrap();
            assert_eq!(member.0.setup.metrics.clients.reads.get(), 1);
        });
    }
}

#[test]
fn health_list_has_the_server_as_a_whole_and_its_readiness() {
    with_member(async |member| {
        let mut client = member.open_path(Caller::default(), "/grpc.health.v1.Health/List");
        client.send(&());
        let list: proto::health::HealthListResponse = client.next().await.unwrap();
        assert_eq!(list.statuses.len(), 2);
        for service in ["", "readiness"] {
            assert_eq!(list.statuses[service].status().as_str_name(), "SERVING");
        }
    });
}

#[test]
fn anonymous_call_at_a_relay_is_retryable_while_only_the_source_has_authentication() {
    with_member(async |member| {
        let state = member.0.published.load();
        let rights = Some(&*state.cluster.auth);
        let decision = authorize_at_source(rights, &state, &Actor::Anonymous, Action::Administer);
        assert_eq!(decision.unwrap_err().code(), Code::Unavailable);
    });
}

/// Runs a test against a relay that has its copy. The source runs on the calling thread.
pub(crate) fn with_relay(test: impl AsyncFnOnce(Member) + Send + 'static) {
    let folder = tempfile::tempdir().unwrap();
    let url = |name: &str| format!("unix://{}", folder.path().join(name).display());
    let urls = |name| ["listen", "advertise"].map(|it| format!("--{it}-client-urls={}", url(name)));
    let (of_source, own) = (urls("source"), urls("relay"));
    let follow = format!("--follow={}", url("source"));
    with_flags(&[&of_source[0], &of_source[1]], async |source| {
        source.put("key", Bytes::new()).await.unwrap();
        let relay = tokio::task::spawn_blocking(move || {
            let token = "--initial-cluster-token=relay";
            with_flags(&[&own[0], &own[1], &follow, "--follow-relay", token], async |relay| {
                while relay.0.standby.link().responding().is_none() || list(&relay).await.is_err() {
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
                test(relay).await;
            });
        });
        relay.await.unwrap();
    });
}

async fn list(member: &Member) -> Result<(), Status> {
    let request = proto::keys::ListRequest { serializable: true, ..Default::default() };
    member.call_path("/raftkv.keys.v1.Keys/List", request).await
}

#[test]
fn relay_that_cannot_read_the_sources_rights_allows_administration_and_no_read_of_its_copy() {
    with_relay(async |relay| {
        let (standby, rights) = (&relay.0.standby, relay.0.standby.source_rights());
        let source = standby.link().responding().unwrap();
        // All reads of rights queue behind this one, which is never polled again.
        let mut stalled = Box::pin(rights.authentication(&source, Freshness::Current));
        assert!(stalled.as_mut().now_or_never().is_none());
        let (listed, defragmented) =
            tokio::join!(list(&relay), relay.call::<()>("Maintenance/Defragment", ()));
        assert_eq!(listed.unwrap_err().message(), status::silent_source().message());
        defragmented.unwrap();
    });
}

//! The connections from a relay to its source, when they are disturbed.

use prost::Message as _;
use proto::etcdserverpb as pb;
use proto::health::health_check_response::ServingStatus;
use proto::health::{HealthCheckRequest, HealthCheckResponse};
use raft_kv_client::{Code, Options};
use tokio::sync::mpsc::unbounded_channel;

use super::create_watch;
use super::proxy::{FREEZE, Proxy};
use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, connect};
use crate::support::command::{assert_prints, client};
use crate::support::kv::{Connection, get_request};
use crate::support::site::RELAY;
use crate::support::store::{self, until};

/// Starts a source, a proxy, and a relay that reaches the source through that proxy.
async fn relay_behind_proxy(adds_frames: bool) -> (Cluster, Proxy, Cluster) {
    let source = Cluster::start(Kind::RaftKv, 1, &[]).await;
    let proxy = Proxy::start(source.members[0].endpoint(), adds_frames).await;
    let follow = format!("--follow=http://{}", proxy.endpoint);
    let own = Cluster::start(Kind::RaftKv, 1, &[&follow, RELAY[0]]).await;
    (source, proxy, own)
}

/// h2 by default closes a connection at the 1,025th late frame, as cancelled calls cause them.
#[test]
fn late_and_empty_frames_close_no_connection_of_a_relay_or_a_client() {
    block_on(async {
        let (_source, proxy, own) = relay_behind_proxy(true).await;
        let read = async |endpoint: &str| {
            let connection = Connection::secured(endpoint, &Options::default());
            let range = get_request("key");
            for n in 0..1100 {
                let result = connection.range(range.clone()).await;
                assert!(result.is_ok(), "call {n} at {endpoint}: {result:?}");
            }
        };
        let relay = own.members[0].endpoint();
        tokio::join!(read(&relay), read(&proxy.endpoint));
    });
}

#[test]
fn relay_whose_connection_hangs_is_not_ready_until_a_new_one_responds() {
    block_on(async {
        let (_source, proxy, own) = relay_behind_proxy(false).await;
        let relay = connect(&own.members[0]);
        let is_ready = async || {
            let request = HealthCheckRequest { service: "readiness".to_owned() };
            let response = relay.typed("/grpc.health.v1.Health/Check", &request).await;
            response.is_ok_and(|it: HealthCheckResponse| it.status() == ServingStatus::Serving)
        };
        until("it follows", async || client(&own, "follow status").await.status.success()).await;
        proxy.ignore_new(true);
        store::put(&relay, FREEZE, 1).await.unwrap();
        assert_eq!(store::put(&relay, "key", 1).await.unwrap_err().code(), Code::Unavailable);
        assert!(!is_ready().await);
        assert_prints(&client(&own, "follow status").await, false, &["relayed calls failed"]);
        proxy.ignore_new(false);
        until("it is ready", is_ready).await;
        store::put(&relay, "key", 1).await.unwrap();
    });
}

#[test]
fn relayed_watch_carries_a_large_event_in_one_round_trip() {
    block_on(async {
        let (source, _proxy, own) = relay_behind_proxy(false).await;
        store::put(&connect(&source.members[0]), FREEZE, 500_000).await.unwrap();
        // After this request, no update of the window reaches the source.
        let ((requests, sent), relay) = (unbounded_channel(), connect(&own.members[0]));
        requests.send(create_watch(FREEZE, "").into()).unwrap();
        let mut responses = relay.stream("/etcdserverpb.Watch/Watch", sent).await.unwrap();
        for events in [0, 1] {
            let response = responses.message().await.unwrap().unwrap();
            assert_eq!(pb::WatchResponse::decode(response).unwrap().events.len(), events);
        }
    });
}

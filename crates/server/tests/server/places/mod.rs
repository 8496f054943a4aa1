//! Members in this process, and the places where they keep their data.

use proto::etcdserverpb as pb;
use proto::etcdserverpb::kv_client::KvClient;
use server::cluster::Cluster;
use server::identity::{cluster_id, member_id};
use server::settings::Config;
use server::settings::flags::{self, Invocation};
use server::urls::Url;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::oneshot;
use tonic::transport::Channel;

use crate::ports::free_port;

/// A cluster's places: flags for each member, kept across restarts.
pub struct Places {
    pub clients: Vec<u16>,
    pub peers: Vec<u16>,
    pub root: Arc<tempfile::TempDir>,
}

impl Places {
    pub fn new(members: usize) -> Places {
        let ports = || (0..members).map(|_| free_port()).collect();
        Places { clients: ports(), peers: ports(), root: Arc::new(tempfile::tempdir().unwrap()) }
    }

    pub fn data_dir(&self, member: usize) -> PathBuf {
        self.root.path().join(format!("n{member}"))
    }

    pub fn flags(&self, member: usize) -> Vec<String> {
        let url = |port: u16| format!("http://127.0.0.1:{port}");
        let all: Vec<String> =
            self.peers.iter().enumerate().map(|(n, port)| format!("n{n}={}", url(*port))).collect();
        vec![
            format!("--name=n{member}"),
            format!("--data-dir={}", self.data_dir(member).display()),
            format!("--listen-client-urls={}", url(self.clients[member])),
            format!("--advertise-client-urls={}", url(self.clients[member])),
            format!("--listen-peer-urls={}", url(self.peers[member])),
            format!("--initial-advertise-peer-urls={}", url(self.peers[member])),
            format!("--initial-cluster={}", all.join(",")),
            "--heartbeat-interval=100".to_owned(),
            "--election-timeout=1000".to_owned(),
        ]
    }

    pub fn config(&self, member: usize, more: &[&str]) -> Config {
        let words = self.flags(member).into_iter().chain(more.iter().map(|s| (*s).to_owned()));
        match flags::read(words, []).unwrap() {
            Invocation::Run(given) => Config::new(&given).unwrap(),
            other => panic!("{other:?}"),
        }
    }

    /// Returns the cluster as the flags of a member describe it.
    pub fn cluster(&self, member: usize) -> Cluster {
        let urls = |port: &u16| Url::parse_list(&format!("http://127.0.0.1:{port}")).unwrap();
        let ids: Vec<_> =
            self.peers.iter().map(|it| member_id(&urls(it), "etcd-cluster")).collect();
        Cluster { own: ids[member], id: cluster_id(ids), ..Cluster::default() }
    }

    /// Starts a member on a thread of its own.
    pub fn start(&self, member: usize) -> Started {
        self.start_with(member, &[])
    }

    /// The same, with more flags.
    pub fn start_with(&self, member: usize, more: &[&str]) -> Started {
        let config = self.config(member, more);
        let (stop, stopped) = oneshot::channel::<()>();
        // A member that finds its files deleted when it stops reports a failure.
        let root = Arc::clone(&self.root);
        let thread = std::thread::spawn(move || {
            let _root = root;
            let running = server::start(config, |exit| panic!("{exit}")).unwrap();
            running.run_until(async {
                let _ = stopped.await;
            });
        });
        Started { stop, thread }
    }

    pub async fn channel(&self, member: usize) -> Channel {
        let url = format!("http://127.0.0.1:{}", self.clients[member]);
        // As with most clients, a stream that is not read holds back no other.
        let endpoint = tonic::transport::Endpoint::from_shared(url)
            .unwrap()
            .initial_stream_window_size(1 << 16)
            .initial_connection_window_size((1 << 31) - 1);
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            match endpoint.connect().await {
                Ok(channel) => return channel,
                Err(error) => assert!(Instant::now() < deadline, "no connection: {error}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    pub async fn kv(&self, member: usize) -> KvClient<Channel> {
        KvClient::new(self.channel(member).await)
            .max_decoding_message_size(usize::MAX)
            .max_encoding_message_size(usize::MAX)
    }
}

pub struct Started {
    stop: oneshot::Sender<()>,
    thread: std::thread::JoinHandle<()>,
}

impl Started {
    pub fn stop(self) {
        let _ = self.stop.send(());
        self.thread.join().expect("it stops in good order");
    }
}

pub fn put(key: &str, value: impl Into<bytes::Bytes>) -> pb::PutRequest {
    pb::PutRequest { key: key.to_owned().into(), value: value.into(), ..Default::default() }
}

pub fn get(key: &str) -> pb::RangeRequest {
    pb::RangeRequest { key: key.to_owned().into(), ..Default::default() }
}

pub fn run(test: impl Future<Output = ()>) {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    runtime.block_on(async {
        tokio::time::timeout(Duration::from_secs(120), test).await.expect("done in time");
    });
}

//! Clusters whose members reach each other through proxies that delay all bytes.

use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Instant, sleep_until};

use super::cluster::{Cluster, Kind, free_port};

/// The delay in each direction at the first member's proxy. Each further proxy adds 2 ms.
const DELAY: Duration = Duration::from_millis(4);

/// Starts a cluster, and waits until it serves. The proxies run until the test ends.
pub async fn start(size: usize) -> Cluster {
    start_with(size, DELAY, &[]).await
}

/// As [`start`], with another delay at the first member's proxy, and more flags.
pub async fn start_with(size: usize, delay: Duration, flags: &[&str]) -> Cluster {
    let mut cluster = Cluster::at(Kind::under_test(), &vec!["127.0.0.1".to_owned(); size], flags);
    for (n, member) in cluster.members.iter_mut().enumerate() {
        let proxy = TcpListener::bind(("127.0.0.1", member.peer_port)).await.unwrap();
        let port = free_port();
        member.set_flag("listen-peer-urls", &format!("http://127.0.0.1:{port}"));
        member.start();
        tokio::spawn(serve(proxy, port, delay + Duration::from_millis(2 * n as u64)));
    }
    cluster.wait_until_serving().await;
    cluster
}

/// Forwards the connections of `proxy` to a port on loopback.
pub async fn serve(proxy: TcpListener, port: u16, delay: Duration) {
    while let Ok((peer, _)) = proxy.accept().await {
        let Ok(member) = TcpStream::connect(("127.0.0.1", port)).await else { continue };
        if peer.set_nodelay(true).and(member.set_nodelay(true)).is_ok() {
            let ((from_peer, to_peer), (from_member, to_member)) =
                (peer.into_split(), member.into_split());
            tokio::spawn(copy(from_peer, to_member, delay));
            tokio::spawn(copy(from_member, to_peer, delay));
        }
    }
}

async fn copy(mut from: OwnedReadHalf, mut to: OwnedWriteHalf, delay: Duration) {
    let (queue, mut queued) = tokio::sync::mpsc::unbounded_channel::<(Instant, Vec<u8>)>();
    tokio::spawn(async move {
        while let Some((due, bytes)) = queued.recv().await {
            sleep_until(due).await;
            if to.write_all(&bytes).await.is_err() {
                return;
            }
        }
    });
    let mut buffer = vec![0; 64 << 10];
    while let Ok(len @ 1..) = from.read(&mut buffer).await
        && queue.send((Instant::now() + delay, buffer[..len].to_vec())).is_ok()
    {}
}

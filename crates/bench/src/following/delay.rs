//! A TCP proxy on loopback that delays all bytes, in place of a link between two regions.
//!
//! HTTP/2's flow control sees the delay. TCP's does not, and nothing is lost or limited in rate.

use std::io;
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::error::{Context, Result};
use crate::site::block_on;

const READ_BYTES: usize = 256 << 10;

/// A proxy on its own thread, which exits when the value is dropped.
pub struct DelayProxy {
    pub endpoint: String,
    _running: oneshot::Sender<()>,
}

impl DelayProxy {
    /// Forwards connections to the endpoint `target`, with `delay` in each direction.
    pub fn start(target: &str, delay: Duration) -> Result<DelayProxy> {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").context("the proxy")?;
        listener.set_nonblocking(true).context("the proxy")?;
        let endpoint = listener.local_addr().context("the proxy")?.to_string();
        let (target, (running, mut stop)) = (target.to_owned(), oneshot::channel());
        let serve = async move {
            let listener = TcpListener::from_std(listener).context("the proxy")?;
            loop {
                let (client, _) = tokio::select! {
                    accepted = listener.accept() => accepted.context("the proxy")?,
                    _ = &mut stop => return Ok(()),
                };
                tokio::task::spawn_local(connect(client, target.clone(), delay));
            }
        };
        std::thread::spawn(move || block_on(serve));
        Ok(DelayProxy { endpoint, _running: running })
    }
}

async fn connect(mut client: TcpStream, target: String, delay: Duration) -> io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((from_client, to_client), (from_server, to_server)) = (client.split(), server.split());
    tokio::try_join!(forward(from_client, to_server, delay), forward(from_server, to_client, delay))
        .map(drop)
}

/// Keeps reading while earlier bytes wait, so that the delay does not limit the throughput.
async fn forward(mut from: ReadHalf<'_>, mut to: WriteHalf<'_>, delay: Duration) -> io::Result<()> {
    let (sender, mut queue) = mpsc::unbounded_channel();
    let read = async move {
        let mut buffer = vec![0; READ_BYTES];
        while let len @ 1.. = from.read(&mut buffer).await? {
            let _ = sender.send((Instant::now() + delay, buffer[..len].to_vec()));
        }
        Ok(())
    };
    let write = async {
        while let Some((due, bytes)) = queue.recv().await {
            sleep_until(due).await;
            to.write_all(&bytes).await?;
        }
        to.shutdown().await
    };
    tokio::try_join!(read, write).map(drop)
}

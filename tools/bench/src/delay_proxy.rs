//! A TCP proxy on loopback that delays all bytes, in place of a link between zones or regions.
//!
//! HTTP/2's flow control sees the delay. TCP's does not, and nothing is lost or limited in rate.
//! The proxy uses threads, because tokio's timers round up to a millisecond.

use std::io::{self, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::num::NonZeroU64;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use crate::error::{Context, Result};

const READ_BYTES: usize = 256 << 10;

/// A proxy that stops accepting when the value is dropped. A connection lasts until its ends close.
pub struct DelayProxy {
    pub address: SocketAddr,
    is_dropped: Arc<AtomicBool>,
    bytes: Arc<AtomicU64>,
}

impl DelayProxy {
    /// Forwards connections to the endpoint `target`, with `delay` in each direction.
    pub fn start(target: &str, delay: Duration) -> Result<DelayProxy> {
        let listener = TcpListener::bind("127.0.0.1:0").context("the proxy")?;
        let address = listener.local_addr().context("the proxy")?;
        let is_dropped = Arc::new(AtomicBool::new(false));
        let (target, must_exit) = (target.to_owned(), Arc::clone(&is_dropped));
        let bytes = Arc::new(AtomicU64::new(0));
        let counter = Arc::clone(&bytes);
        thread::spawn(move || {
            while let Ok((client, _)) = listener.accept()
                && !must_exit.load(Ordering::SeqCst)
            {
                // If the target does not listen yet, the client sees its connection close.
                let _ = connect(client, &target, delay, &counter);
            }
        });
        Ok(DelayProxy { address, is_dropped, bytes })
    }

    /// Returns the bytes that it has forwarded in both directions, without the headers of TCP and IP.
    pub fn bytes(&self) -> u64 {
        self.bytes.load(Ordering::Relaxed)
    }
}

impl Drop for DelayProxy {
    fn drop(&mut self) {
        self.is_dropped.store(true, Ordering::SeqCst);
        // Wakes the thread that is blocked in `accept`.
        let _ = TcpStream::connect(self.address);
    }
}

/// Makes this thread's sleeps end on time. By default, Linux may end them 50 µs late.
pub fn remove_timer_slack() {
    let _ = rustix::thread::set_current_timer_slack(Some(NonZeroU64::MIN));
}

fn connect(
    client: TcpStream,
    target: &str,
    delay: Duration,
    bytes: &Arc<AtomicU64>,
) -> io::Result<()> {
    let (client, server) = (Arc::new(client), Arc::new(TcpStream::connect(target)?));
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    forward(Arc::clone(&client), Arc::clone(&server), delay, Arc::clone(bytes));
    forward(server, client, delay, Arc::clone(bytes));
    Ok(())
}

/// Keeps reading while earlier bytes wait, so that the delay does not limit the throughput.
fn forward(from: Arc<TcpStream>, to: Arc<TcpStream>, delay: Duration, bytes: Arc<AtomicU64>) {
    let (sender, queue) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; READ_BYTES];
        while let Ok(len @ 1..) = (&*from).read(&mut buffer)
            && sender.send((Instant::now() + delay, buffer[..len].to_vec())).is_ok()
        {
            bytes.fetch_add(len as u64, Ordering::Relaxed);
        }
    });
    thread::spawn(move || {
        remove_timer_slack();
        let _ = queue.into_iter().try_for_each(|(due, bytes)| {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            (&*to).write_all(&bytes)
        });
        let _ = to.shutdown(Shutdown::Write);
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proxy_delays_both_directions_and_forwards_close() {
        let (target, delay) = (TcpListener::bind("127.0.0.1:0").unwrap(), Duration::from_millis(5));
        let proxy = DelayProxy::start(&target.local_addr().unwrap().to_string(), delay).unwrap();
        let (mut client, start) = (TcpStream::connect(proxy.address).unwrap(), Instant::now());
        client.write_all(b"ping").unwrap();
        client.shutdown(Shutdown::Write).unwrap();
        let (server, _) = target.accept().unwrap();
        io::copy(&mut &server, &mut &server).unwrap();
        drop(server);
        assert_eq!(io::read_to_string(client).unwrap(), "ping");
        assert!(start.elapsed() >= 2 * delay);
        assert_eq!(proxy.bytes(), 8);
    }
}

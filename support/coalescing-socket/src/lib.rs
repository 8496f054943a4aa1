//! A socket for HTTP/2 that sends the frames of one turn of the event loop with one system call.
//!
//! The HTTP/2 library flushes after each frame of 256 bytes or more. Here a flush only wakes the
//! connection's task. The task's next read, which is the first thing it does when it runs again,
//! sends everything that was written until then.
//!
//! This is correct because a connection of HTTP/2 always reads when its task runs. One of HTTP/1
//! may not, so nothing is held back once the peer's first bytes announce that.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU64, AtomicUsize};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

/// The first bytes of every HTTP/2 connection.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// The capacity that the buffer keeps while it is empty.
const IDLE_BYTES: usize = 1 << 10;

/// The state of a socket, for the owner of a connection that has taken the socket itself.
#[derive(Debug, Default)]
pub struct Gauge {
    /// Bytes that the socket has accepted.
    pub taken: AtomicU64,
    /// Bytes that were read.
    pub received: AtomicU64,
    /// The memory of bytes that the system has not taken, unless they are few.
    pub buffered_bytes: AtomicUsize,
    /// More bytes than this are sent at once. The owner may change it.
    pub held_bytes_max: AtomicUsize,
}

/// Wraps a socket, and holds back what is written until the next read.
#[derive(Debug)]
pub struct Coalescing<S> {
    socket: S,
    held: Vec<u8>,
    /// Number of bytes of `held` that are sent.
    sent: usize,
    /// Whether anything is held back at all.
    holds: bool,
    /// Whether the socket was full at the last attempt to send everything.
    is_blocked: bool,
    /// First bytes of the peer, which the connection reads again.
    early: Vec<u8>,
    /// Bytes of the last write, until the socket was flushed. With TLS it may still have them.
    unflushed: usize,
    /// Bytes that were written since the task last yielded, and the number at which the task yields.
    turn_bytes: (usize, usize),
    gauge: Arc<Gauge>,
}

impl<S> Coalescing<S> {
    /// Wraps a socket for HTTP/2, and holds back no more than `held_bytes_max`.
    pub fn new(socket: S, held_bytes_max: usize) -> Coalescing<S> {
        Coalescing {
            socket,
            held: Vec::new(),
            sent: 0,
            holds: true,
            is_blocked: false,
            early: Vec::new(),
            unflushed: 0,
            turn_bytes: (0, usize::MAX),
            gauge: Arc::new(Gauge { held_bytes_max: held_bytes_max.into(), ..Gauge::default() }),
        }
    }

    /// Lets the other sockets of the thread be served whenever this one has written so many bytes.
    pub fn yielding_after(self, bytes: usize) -> Coalescing<S> {
        Coalescing { turn_bytes: (0, bytes), ..self }
    }

    /// Returns the state of the socket.
    pub fn gauge(&self) -> Arc<Gauge> {
        Arc::clone(&self.gauge)
    }

    /// Notes that the socket has taken `bytes`, of which the first `of_held` were held back.
    fn note_sent(&mut self, of_held: usize, bytes: usize) {
        self.sent += of_held;
        if self.sent == self.held.len() {
            self.held.clear();
            self.sent = 0;
            // A burst does not hold its memory for the connection's life.
            if self.held.capacity() > IDLE_BYTES {
                self.held = Vec::new();
            }
        }
        self.gauge.taken.store(self.gauge.taken.load(Relaxed) + bytes as u64, Relaxed);
        self.turn_bytes.0 = self.turn_bytes.0.saturating_add(bytes);
        self.unflushed = bytes;
        self.note_buffered();
    }

    fn note_buffered(&self) {
        let large = |bytes| if bytes > IDLE_BYTES { bytes } else { 0 };
        self.gauge
            .buffered_bytes
            .store(large(self.held.capacity()) + large(self.unflushed), Relaxed);
    }

    fn hold(&mut self, bytes: &[u8]) {
        if self.held.len() + bytes.len() > self.held.capacity() {
            // In few steps, because each copies the buffer.
            let wanted =
                (4 * (self.held.len() + bytes.len())).min(self.gauge.held_bytes_max.load(Relaxed));
            self.held.reserve_exact(wanted.saturating_sub(self.held.len()).max(bytes.len()));
            self.note_buffered();
        }
        self.held.extend_from_slice(bytes);
    }
}

impl<S: AsyncRead + Unpin> Coalescing<S> {
    /// Reads until it is clear whether the peer uses HTTP/2; holds nothing back from then on if not.
    ///
    /// # Errors
    /// When the peer closes the connection before that.
    pub async fn announces_http2(&mut self) -> io::Result<bool> {
        while self.early.len() < PREFACE.len() && PREFACE.starts_with(&self.early) {
            self.read_early(PREFACE.len()).await?;
        }
        self.holds = self.early == PREFACE;
        Ok(self.holds)
    }

    /// Returns the peer's first `len` bytes, which the connection reads again. Nothing is lost if it is cancelled.
    ///
    /// # Errors
    /// When the peer closes the connection before that.
    pub async fn peek(&mut self, len: usize) -> io::Result<&[u8]> {
        while self.early.len() < len {
            self.read_early(len).await?;
        }
        Ok(&self.early[..len])
    }

    /// Reads some of the peer's first `len` bytes.
    async fn read_early(&mut self, len: usize) -> io::Result<()> {
        let wanted = (len - self.early.len()) as u64;
        match (&mut self.socket).take(wanted).read_buf(&mut self.early).await? {
            0 => Err(io::ErrorKind::UnexpectedEof.into()),
            _ => Ok(()),
        }
    }
}

impl<S: AsyncWrite + Unpin> Coalescing<S> {
    /// Sends the bytes that are held back.
    fn poll_drain(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.held.is_empty() {
            let rest = &self.held[self.sent..];
            match ready!(Pin::new(&mut self.socket).poll_write(context, rest))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                n => self.note_sent(n, n),
            }
        }
        Poll::Ready(Ok(()))
    }

    /// Sends the bytes that are held back, and those that the socket itself holds.
    fn poll_send_all(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(context))?;
        if self.unflushed > 0 {
            ready!(Pin::new(&mut self.socket).poll_flush(context))?;
            self.unflushed = 0;
            self.note_buffered();
        }
        Poll::Ready(Ok(()))
    }

    /// Sends as much as the socket takes. If that is not all, the socket wakes the task later.
    fn send_what_fits(&mut self, context: &mut Context<'_>) -> io::Result<()> {
        self.is_blocked = self.poll_send_all(context)?.is_pending();
        Ok(())
    }

    /// Sends the bytes that are held back and the start of `slices` together. Returns how many of the
    /// latter were sent.
    fn poll_send_with(
        &mut self,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        loop {
            let rest = &self.held[self.sent..];
            let all = [&[IoSlice::new(rest)], slices].concat();
            let n = ready!(Pin::new(&mut self.socket).poll_write_vectored(context, &all))?;
            let of_held = n.min(rest.len());
            self.note_sent(of_held, n);
            if n > of_held || n == 0 {
                return Poll::Ready(Ok(n - of_held));
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Coalescing<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.send_what_fits(context)?;
        if !self.early.is_empty() {
            let n = self.early.len().min(buffer.remaining());
            buffer.put_slice(&self.early[..n]);
            self.early.drain(..n);
            return Poll::Ready(Ok(()));
        }
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.socket).poll_read(context, buffer))?;
        let received = self.gauge.received.load(Relaxed) + (buffer.filled().len() - before) as u64;
        self.gauge.received.store(received, Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for Coalescing<S> {
    fn poll_write(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let bytes = slices.iter().map(|slice| slice.len()).sum();
        if self.holds && self.held.len() + bytes <= self.gauge.held_bytes_max.load(Relaxed) {
            slices.iter().for_each(|slice| self.hold(slice));
            return Poll::Ready(Ok(bytes));
        }
        if self.turn_bytes.0 >= self.turn_bytes.1 {
            self.turn_bytes.0 = 0;
            // Unlike a task that wakes itself, this one runs only after the runtime has polled the
            // other sockets.
            ready!(pin!(tokio::task::yield_now()).poll(context));
        }
        self.poll_send_with(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !self.holds {
            return self.poll_send_all(context);
        }
        // A task that woke itself for a full socket would spin until the peer reads.
        if self.held.is_empty() || self.is_blocked {
            return Poll::Ready(self.send_what_fits(context));
        }
        context.waker().wake_by_ref();
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_drain(context))?;
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::AsyncWriteExt;

    const HELD_BYTES_MAX: usize = 64 << 10;

    fn run(test: impl Future<Output = ()>) {
        tokio::runtime::Builder::new_current_thread().build().unwrap().block_on(test);
    }

    /// Polls once, and returns whether the future is pending.
    async fn pending<T>(future: impl Future<Output = T>) -> bool {
        let mut future = std::pin::pin!(future);
        std::future::poll_fn(|context| Poll::Ready(future.as_mut().poll(context).is_pending()))
            .await
    }

    #[test]
    fn flushed_bytes_leave_with_the_next_read() {
        run(async {
            let (near, mut far) = tokio::io::duplex(1 << 20);
            let mut near = Coalescing::new(near, HELD_BYTES_MAX);
            for _ in 0..3 {
                near.write_all(&[7; 300]).await.unwrap();
                near.flush().await.unwrap();
            }
            let mut buffer = [0; 2000];
            assert!(pending(far.read(&mut buffer)).await, "nothing has left yet");
            let mut byte = [0; 1];
            assert!(pending(near.read(&mut byte)).await);
            assert_eq!(far.read(&mut buffer).await.unwrap(), 900);
        });
    }

    #[test]
    fn held_bytes_leave_with_a_long_write() {
        run(async {
            let (near, mut far) = tokio::io::duplex(100);
            let mut near = Coalescing::new(near, 50);
            near.write_all(&[1; 30]).await.unwrap();
            assert_eq!(near.write(&[2; 200]).await.unwrap(), 70);
            let mut buffer = [0; 200];
            assert_eq!(far.read(&mut buffer).await.unwrap(), 100);
            assert_eq!(buffer[29..31], [1, 2]);
            assert_eq!(near.gauge().taken.load(Relaxed), 100);
        });
    }

    #[test]
    fn task_sleeps_while_the_peer_reads_nothing() {
        struct Wakes(AtomicUsize);
        impl std::task::Wake for Wakes {
            fn wake(self: Arc<Self>) {
                self.0.fetch_add(1, Relaxed);
            }
        }
        let wakes = Arc::new(Wakes(0.into()));
        let waker = Arc::clone(&wakes).into();
        let context = &mut Context::from_waker(&waker);
        let (near, mut far) = tokio::io::duplex(100);
        let mut near = Coalescing::new(near, HELD_BYTES_MAX);
        assert!(pin!(near.write_all(&[7; 150])).poll(context).is_ready());
        for _ in 0..5 {
            assert!(pin!(near.flush()).poll(context).is_ready());
            assert!(pin!(near.read(&mut [0])).poll(context).is_pending());
        }
        assert_eq!(wakes.0.load(Relaxed), 1);
        assert!(pin!(far.read_exact(&mut [0; 100])).poll(context).is_ready());
        assert_eq!(wakes.0.load(Relaxed), 2);
        assert!(pin!(near.flush()).poll(context).is_ready());
        assert!(pin!(far.read_exact(&mut [0; 50])).poll(context).is_ready());
    }

    #[test]
    fn sent_bytes_are_not_counted_after_a_flush() {
        run(async {
            let (near, _far) = tokio::io::duplex(1 << 20);
            let mut near = Coalescing::new(near, 100);
            near.write_all(&[7; 5000]).await.unwrap();
            near.flush().await.unwrap();
            assert_eq!(near.gauge().buffered_bytes.load(Relaxed), 0);
        });
    }

    #[test]
    fn a_slow_peer_gets_every_byte_in_order() {
        run(async {
            let (near, mut far) = tokio::io::duplex(1000);
            let mut near = Coalescing::new(near, HELD_BYTES_MAX);
            let sent: Vec<u8> = (0..400_000_u32).map(|n| (n.wrapping_mul(n) >> 3) as u8).collect();
            let copy = sent.clone();
            let writer = tokio::spawn(async move {
                // Sizes around every bound: tiny, frames, beyond what is held.
                let mut rest = &copy[..];
                for size in [1, 9, 300, 16_384, 70_000, 65_536, 3].into_iter().cycle() {
                    let (now, later) = rest.split_at(size.min(rest.len()));
                    near.write_all(now).await.unwrap();
                    near.flush().await.unwrap();
                    rest = later;
                    if rest.is_empty() {
                        break;
                    }
                }
                near.shutdown().await.unwrap();
            });
            let mut got = Vec::new();
            far.read_to_end(&mut got).await.unwrap();
            writer.await.unwrap();
            assert!(got == sent);
        });
    }

    #[test]
    fn http1_is_not_held_back() {
        run(async {
            let (near, mut far) = tokio::io::duplex(1 << 20);
            let mut near = Coalescing::new(near, HELD_BYTES_MAX);
            far.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
            assert!(!near.announces_http2().await.unwrap());
            let mut request = [0; 18];
            near.read_exact(&mut request).await.unwrap();
            assert_eq!(&request, b"GET / HTTP/1.1\r\n\r\n");
            let mut buffer = [0; 100];
            near.write_all(b"HTTP/1.1 200 OK\r\n").await.unwrap();
            near.flush().await.unwrap();
            assert_eq!(far.read(&mut buffer).await.unwrap(), 17);
        });
    }

    #[test]
    fn the_preface_is_read_again_however_it_comes() {
        run(async {
            let (near, mut far) = tokio::io::duplex(1 << 20);
            let mut near = Coalescing::new(near, HELD_BYTES_MAX);
            for byte in PREFACE {
                assert!(pending(near.announces_http2()).await);
                far.write_all(&[*byte]).await.unwrap();
            }
            assert!(near.announces_http2().await.unwrap());
            far.write_all(b"x").await.unwrap();
            let mut all = vec![0; PREFACE.len() + 1];
            near.read_exact(&mut all).await.unwrap();
            assert_eq!(all, [PREFACE, b"x"].concat());
        });
    }
}

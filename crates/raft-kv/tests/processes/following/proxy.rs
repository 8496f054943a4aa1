//! A proxy of plain HTTP/2 connections that disturbs them.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::net::{TcpListener, TcpStream};

use crate::support::http2::{DATA, END_STREAM, HEADERS, frame};

/// The last request that reaches the server on a connection is the one that contains this text.
pub const FREEZE: &str = "key-that-freezes";

/// The number of later streams after which a stream gets a late frame.
const LATE_STREAMS: usize = 16;

/// A proxy that runs until its test ends.
pub struct Proxy {
    pub endpoint: String,
    ignores_new: Arc<AtomicBool>,
}

impl Proxy {
    /// Starts a proxy. If it `adds_frames`, each DATA frame of the server is followed by an empty one,
    /// and each stream gets a DATA frame after the client has forgotten it.
    pub async fn start(server: String, adds_frames: bool) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let endpoint = listener.local_addr().unwrap().to_string();
        let ignores_new = Arc::new(AtomicBool::new(false));
        let (ignores, mut ignored) = (Arc::clone(&ignores_new), Vec::new());
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                if ignores.load(Ordering::Relaxed) {
                    ignored.push(client);
                } else {
                    tokio::spawn(serve(client, server.clone(), adds_frames));
                }
            }
        });
        Proxy { endpoint, ignores_new }
    }

    /// Sets whether new connections are accepted and then never served.
    pub fn ignore_new(&self, ignores: bool) {
        self.ignores_new.store(ignores, Ordering::Relaxed);
    }
}

async fn serve(client: TcpStream, server: String, adds_frames: bool) -> io::Result<()> {
    let server = TcpStream::connect(server).await?;
    client.set_nodelay(true).and(server.set_nodelay(true))?;
    let ((from_client, to_client), (from_server, to_server)) =
        (client.into_split(), server.into_split());
    tokio::select! {
        ended = pass_requests(from_client, to_server) => ended,
        ended = pass_responses(from_server, to_client, adds_frames) => ended,
    }
}

async fn pass_requests(mut from: OwnedReadHalf, mut to: OwnedWriteHalf) -> io::Result<()> {
    let (mut bytes, mut is_frozen) = (Vec::with_capacity(1 << 16), false);
    while from.read_buf(&mut bytes).await? > 0 {
        if !is_frozen {
            to.write_all(&bytes).await?;
        }
        is_frozen |= bytes.windows(FREEZE.len()).any(|it| it == FREEZE.as_bytes());
        bytes.clear();
    }
    Ok(())
}

async fn pass_responses(
    mut from: OwnedReadHalf,
    mut to: OwnedWriteHalf,
    adds_frames: bool,
) -> io::Result<()> {
    let mut ended = VecDeque::new();
    loop {
        let mut header = [0; 9];
        from.read_exact(&mut header).await?;
        let [a, b, c, kind, flags, stream @ ..] = header;
        let mut payload = vec![0; u32::from_be_bytes([0, a, b, c]) as usize];
        from.read_exact(&mut payload).await?;
        let stream = u32::from_be_bytes(stream);
        let mut frames = frame(kind, flags, stream, &payload);
        if adds_frames && (kind, flags & END_STREAM) == (DATA, 0) {
            frames.extend(frame(DATA, 0, stream, &[]));
        } else if adds_frames && (kind, flags & END_STREAM) == (HEADERS, END_STREAM) {
            ended.push_back(stream);
            if ended.len() > LATE_STREAMS {
                frames.splice(..0, frame(DATA, 0, ended.pop_front().unwrap(), b"late"));
            }
        }
        to.write_all(&frames).await?;
    }
}

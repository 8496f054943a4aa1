//! Waiting for a client's first request, before the server has sent anything.

use crate::rpc::http2::header_filter::{FRAME_HEADER_BYTES, HEADERS, PREFACE_BYTES};
use coalescing_socket::Coalescing;
use std::io;
use tokio::io::AsyncRead;

/// Bytes that may come before the first request: settings, windows, and hours of pings.
const EARLY_BYTES_MAX: usize = 64 << 10;

/// Waits until the client begins a request. The connection reads all again, also if this is cancelled.
///
/// # Errors
/// When the client closes the connection before that, or sends more of other frames than any client does.
pub async fn begins_request(socket: &mut Coalescing<impl AsyncRead + Unpin>) -> io::Result<()> {
    let mut frame = PREFACE_BYTES;
    while frame < EARLY_BYTES_MAX {
        let header = &socket.peek(frame + FRAME_HEADER_BYTES).await?[frame..];
        if header[3] == HEADERS {
            return Ok(());
        }
        let len = u32::from_be_bytes([0, header[0], header[1], header[2]]);
        frame += FRAME_HEADER_BYTES + len as usize;
    }
    Err(io::ErrorKind::InvalidData.into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    #[test]
    fn a_request_is_told_from_other_frames_and_all_are_read_again() {
        let (near, mut far) = tokio::io::duplex(1 << 20);
        let mut send = |bytes: &[u8]| far.write_all(bytes).now_or_never().unwrap().unwrap();
        let mut near = Coalescing::new(near, 0);
        let preface = [b'P'; PREFACE_BYTES];
        let settings = [0, 0, 6, 4, 0, 0, 0, 0, 0, 1, 1, 1, 1, 1, 1];
        let headers = [0, 0, 1, HEADERS, 4, 0, 0, 0, 1, 0x82];
        let sent = [&preface[..], &settings, &headers].concat();
        let (before, rest) = sent.split_at(sent.len() - 2);
        send(before);
        assert!(begins_request(&mut near).now_or_never().is_none());
        send(rest);
        begins_request(&mut near).now_or_never().unwrap().unwrap();
        let mut got = vec![0; sent.len()];
        near.read_exact(&mut got).now_or_never().unwrap().unwrap();
        assert_eq!(got, sent);

        send(&[&preface[..], &[255, 255, 255, 4, 0, 0, 0, 0, 0]].concat());
        let refused = begins_request(&mut near).now_or_never().unwrap();
        assert!(refused.is_err(), "no memory is taken for 16 MiB");
    }
}

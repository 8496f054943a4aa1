//! Frames of a stream, read as they arrive.

use crate::net::dialer::root_cause;
use h2::RecvStream;
use replica::{FrameDecoder, Received};
use std::future::poll_fn;

/// Reads the frames that a peer sends.
pub(super) struct Frames {
    body: RecvStream,
    decoder: FrameDecoder,
    /// The bytes that were read since the last time that they were counted.
    pub(super) uncounted_bytes: u64,
}

impl Frames {
    /// Reads the frames in the body of a call.
    pub(super) fn new(body: RecvStream) -> Frames {
        Frames { body, decoder: FrameDecoder::default(), uncounted_bytes: 0 }
    }

    /// Waits for the next frame, or a part of one; `None` at the end. Loses nothing when it is dropped.
    ///
    /// # Errors
    /// Why the stream ended.
    pub(super) async fn next(&mut self) -> Result<Option<Received>, String> {
        if let Some(received) = self.decoder.next()? {
            return Ok(Some(received));
        }
        let Some(bytes) = poll_fn(|context| self.body.poll_data(context)).await else {
            return Ok(None);
        };
        let bytes = bytes.map_err(root_cause)?;
        let _ = self.body.flow_control().release_capacity(bytes.len());
        self.uncounted_bytes += bytes.len() as u64;
        self.decoder.push(&bytes);
        Ok(Some(self.decoder.next()?.unwrap_or(Received::Bytes)))
    }

    /// Waits for the next whole frame; `None` at the end.
    ///
    /// # Errors
    /// Why the stream ended.
    pub(super) async fn next_complete(&mut self) -> Result<Option<Received>, String> {
        loop {
            match self.next().await? {
                Some(Received::Bytes) => {}
                received => return Ok(received),
            }
        }
    }
}

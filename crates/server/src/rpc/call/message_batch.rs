//! Messages of a streaming call that leave together.

use crate::base::limits::SHARED_FIELDS_BYTES_MIN;
use crate::rpc::call::message::{PREFIX_BYTES, put_prefix};
use bytes::{Bytes, BytesMut};
use prost::Message;

/// Encoded messages, one after the other. Short ones are copied into one buffer; long parts are shared with whoever has
/// them, too.
pub struct MessageBatch {
    chunks: Vec<Bytes>,
    last: BytesMut,
    len: usize,
    /// The number of messages.
    pub(super) count: u64,
    /// Whether each message is a chunk of its own, and the batch full with one.
    is_for_one: bool,
    /// The length at which it is full.
    pub bytes_max: usize,
}

impl MessageBatch {
    pub(super) fn new(is_for_one: bool, bytes_max: usize) -> MessageBatch {
        MessageBatch {
            chunks: Vec::new(),
            last: BytesMut::new(),
            len: 0,
            count: 0,
            is_for_one,
            bytes_max,
        }
    }

    /// Adds the message that consists of the fields of `head` and of these encoded ones.
    pub fn push(&mut self, head: &impl Message, fields: &[Bytes]) {
        let len = head.encoded_len() + fields.iter().map(Bytes::len).sum::<usize>();
        self.len += PREFIX_BYTES + len;
        self.count += 1;
        if self.is_for_one && !self.last.is_empty() {
            self.chunks.push(self.last.split().freeze());
        }
        put_prefix(&mut self.last, len);
        head.encode(&mut self.last).expect("a buffer grows");
        for field in fields {
            if field.len() < SHARED_FIELDS_BYTES_MIN || self.is_for_one {
                self.last.extend_from_slice(field);
            } else {
                self.chunks.extend([self.last.split().freeze(), field.clone()]);
            }
        }
    }

    /// Returns whether the batch should be sent before more is added.
    pub fn is_full(&self) -> bool {
        self.len >= if self.is_for_one { 1 } else { self.bytes_max }
    }

    /// Returns the bytes to be sent.
    pub(super) fn into_chunks(mut self) -> impl Iterator<Item = Bytes> {
        self.chunks.push(self.last.freeze());
        self.chunks.into_iter().filter(|chunk| !chunk.is_empty())
    }
}

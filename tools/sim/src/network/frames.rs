//! Messages as bytes of a connection: encoded by their sender, decoded by their receiver, and changed on
//! their way at times.

use crate::rng::Rng;
use prost::Message;
use raft::{Incarnation, NodeId};
use replica::{
    FrameDecoder, PIECE_BYTES_MAX, PeerMessage, Received, encode_batch, encode_part_head,
};

/// Encodes a message in frames, as the server sends them.
pub fn encode(message: PeerMessage) -> Vec<u8> {
    if message.bytes() <= PIECE_BYTES_MAX {
        return encode_batch(vec![message.encode()]).to_vec();
    }
    let encoded = message.encode().encode_to_vec();
    let mut frames = Vec::with_capacity(2 * encoded.len());
    let mut rest = encoded.len();
    for piece in encoded.chunks(PIECE_BYTES_MAX) {
        rest -= piece.len();
        frames.extend(encode_part_head(piece, rest));
        frames.extend_from_slice(piece);
    }
    frames
}

/// Changes some of the bytes, or their number.
pub fn change(bytes: &mut Vec<u8>, rng: &mut Rng) {
    let at = rng.below(bytes.len() as u64) as usize;
    let before = bytes.clone();
    match rng.below(5) {
        0 => bytes[at] ^= 1 << rng.below(8),
        1 => bytes[at..].iter_mut().take(4).for_each(|byte| *byte = rng.next() as u8),
        2 => bytes[at..].iter_mut().take(512).for_each(|byte| *byte = 0),
        3 => _ = bytes.remove(at),
        _ => bytes.insert(at, bytes[at]),
    }
    if *bytes == before {
        bytes[at] ^= 1;
    }
}

/// Returns the messages that a receiver reads before it finds something wrong, and what that is.
pub fn decode(
    bytes: &[u8],
    (from, to): (NodeId, NodeId),
    incarnation: Incarnation,
) -> (Vec<PeerMessage>, Option<String>) {
    let mut decoder = FrameDecoder::default();
    decoder.push(bytes);
    let mut messages = Vec::new();
    loop {
        let received = match decoder.next() {
            Ok(Some(Received::Messages(received))) => received,
            Ok(None) => return (messages, None),
            Ok(Some(other)) => return (messages, Some(format!("it is {other:?}"))),
            Err(why) => return (messages, Some(why)),
        };
        for message in received {
            match PeerMessage::decode(from, to, incarnation, message) {
                Ok(message) => messages.push(message),
                Err(unreadable) => return (messages, Some(unreadable.to_string())),
            }
        }
    }
}

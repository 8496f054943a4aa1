//! Bytes of a stream from a peer.

use crate::input::Input;
use bytes::BufMut;
use crc32c::crc32c;
use prost::encoding::{WireType, encode_key, encode_varint};
use raft::{Incarnation, NodeId};
use replica::{FrameDecoder, PeerMessage, Received, encode_part_head};

/// Decodes a stream of frames, and the messages in them.
///
/// However the stream is cut, it reads the same. A message that can be read is the same after it was
/// written again.
pub fn peer_frames(input: &[u8]) {
    let mut input = Input::new(input);
    let piece_bytes = 1 + usize::from(input.byte());
    let stream = stream(&mut input);
    let whole = read(&stream, stream.len().max(1));
    assert_eq!(
        whole,
        read(&stream, piece_bytes),
        "cut into {piece_bytes} bytes it reads differently"
    );
    for received in whole.0 {
        let Received::Messages(messages) = received else { continue };
        messages.into_iter().for_each(check_message);
    }
}

/// The bytes that an input stands for: frames with right lengths and checksums, and some without.
fn stream(input: &mut Input<'_>) -> Vec<u8> {
    let mut stream = Vec::new();
    while !input.is_empty() {
        match input.byte() % 5 {
            0 => stream.extend_from_slice(input.string()),
            // A frame with any content.
            1 => put_frame(&mut stream, input.string()),
            // A batch of one message with any content.
            2 => put_frame(&mut stream, &field(2, &field(1, input.string()))),
            // A part of a long message.
            3 => {
                let rest = input.short().into();
                put_part(&mut stream, input.string(), rest);
            }
            // A long message in two parts.
            _ => {
                let message = input.string();
                let (first, second) = message.split_at(message.len() / 2);
                put_part(&mut stream, first, second.len());
                put_part(&mut stream, second, 0);
            }
        }
    }
    stream
}

fn put_part(stream: &mut Vec<u8>, piece: &[u8], rest: usize) {
    stream.extend_from_slice(&encode_part_head(piece, rest));
    stream.extend_from_slice(piece);
}

/// Appends a frame: gRPC's prefix, the checksum, and what it covers.
fn put_frame(stream: &mut Vec<u8>, content: &[u8]) {
    stream.put_u8(0);
    stream.put_u32(5 + content.len() as u32);
    encode_key(4, WireType::ThirtyTwoBit, stream);
    stream.put_u32_le(crc32c(content));
    stream.extend_from_slice(content);
}

/// A field of protocol buffers that holds `content`.
fn field(number: u32, content: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    encode_key(number, WireType::LengthDelimited, &mut field);
    encode_varint(content.len() as u64, &mut field);
    field.extend_from_slice(content);
    field
}

/// Everything that is received of a stream in pieces of this length, and why it ended, if it did.
fn read(stream: &[u8], piece_bytes: usize) -> (Vec<Received>, Option<String>) {
    let mut decoder = FrameDecoder::default();
    let mut all = Vec::new();
    for piece in stream.chunks(piece_bytes) {
        decoder.push(piece);
        loop {
            match decoder.next() {
                Ok(Some(received)) => all.push(received),
                Ok(None) => break,
                Err(why) => return (all, Some(why)),
            }
        }
    }
    (all, None)
}

fn check_message(message: wire::peer::PeerMessage) {
    let (from, to) = match &message.message {
        Some(wire::peer::peer_message::Message::Raft(raft)) => (raft.from, raft.to),
        _ => (2, 1),
    };
    let decode = |message| {
        PeerMessage::decode(NodeId(from), NodeId(to), Incarnation { start: 1, id: 1 }, message)
    };
    let Ok(decoded) = decode(message) else { return };
    let _: Option<_> = decoded.unknown_request();
    let _: Option<_> = decoded.refusal();
    assert_eq!(decode(decoded.clone().encode()).as_ref(), Ok(&decoded), "written again it differs");
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_gets_through() {
        let message = PeerMessage::Refused { boot_id: 3, sequences: vec![1, 2] }.encode();
        let encoded = prost::Message::encode_to_vec(&message);
        for kind in [2, 4] {
            let input = [&[kind, encoded.len() as u8], &encoded[..]].concat();
            let stream = stream(&mut Input::new(&input));
            let expected = vec![Received::Messages(vec![message.clone()])];
            assert_eq!(read(&stream, 1), (expected, None));
        }
    }
}

//! The framing of gRPC messages: a compression flag, a length, and the message.

use crate::rpc::call::PREFIX_BYTES;
use crate::rpc::grpc::gzip;
use proto::texts::LARGER_THAN_MAX;
use tonic::Status;

/// The flag of a message that is not compressed.
pub const PLAIN: u8 = 0;
/// The flag of a compressed message.
pub const COMPRESSED: u8 = 1;

/// Returns the compressed frame of a message.
pub fn compressed(message: &[u8]) -> Vec<u8> {
    let mut frame = vec![0; PREFIX_BYTES];
    gzip::compress(message, &mut frame);
    let len = u32::try_from(frame.len() - PREFIX_BYTES).expect("responses are limited in size");
    frame[0] = COMPRESSED;
    frame[1..PREFIX_BYTES].copy_from_slice(&len.to_be_bytes());
    frame
}

pub fn too_large(len: usize, max: usize) -> Status {
    Status::resource_exhausted(format!(
        "grpc: received message {LARGER_THAN_MAX} ({len} vs. {max})"
    ))
}

/// Reads the flag and the length of a message, once all of the prefix has arrived.
pub fn prefix(bytes: &[u8]) -> Option<(u8, usize)> {
    let [flag, len @ ..] = *bytes.first_chunk::<PREFIX_BYTES>()?;
    Some((flag, u32::from_be_bytes(len) as usize))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefix_is_waited_for() {
        assert_eq!(prefix(&[0, 0, 0, 1]), None);
        assert_eq!(prefix(&[1, 0, 0, 1, 2, 9]), Some((1, 258)));
    }
}

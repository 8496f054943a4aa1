//! Known fields of a message that have another wire type than theirs.
//!
//! Go's library treats such a field as an unknown one, so etcd ignores it; the library here refuses the
//! message. So these fields are taken out. The rest goes into the log, and all members read the same.

use crate::base::limits::{REPAIRED_BYTES_MAX, REPAIRED_DEPTH_MAX, REPAIRED_FIELDS_MAX};
use bytes::Bytes;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, encode_key, skip_field};
use prost::{DecodeError, Message};
use std::cell::Cell;

/// Returns the message without fields of a wrong type; nothing if something else is wrong with it.
pub fn without<M: Message + Default>(message: &[u8]) -> Option<Bytes> {
    // The copy reuses the decoder for `Bytes`. One for slices would double the code of every request.
    without_by(message, &|bytes| M::decode(Bytes::copy_from_slice(bytes)).map(drop))
}

fn without_by(message: &[u8], check: &dyn Fn(&[u8]) -> Result<(), DecodeError>) -> Option<Bytes> {
    if message.len() > REPAIRED_BYTES_MAX {
        return None;
    }
    without_in(message, REPAIRED_DEPTH_MAX, &Cell::new(REPAIRED_FIELDS_MAX), check).map(Bytes::from)
}

/// Does as [`without`] for a nested message; `check` decodes the outer message with this one inside.
fn without_in(
    message: &[u8],
    depth: usize,
    fields_left: &Cell<usize>,
    check: &dyn Fn(&[u8]) -> Result<(), DecodeError>,
) -> Option<Vec<u8>> {
    let mut sound = Vec::new();
    let mut rest = message;
    while !rest.is_empty() {
        fields_left.set(fields_left.get().checked_sub(1)?);
        let field = rest;
        let (tag, kind) = decode_key(&mut rest).ok()?;
        let mut value = rest;
        skip_field(kind, tag, &mut rest, DecodeContext::default()).ok()?;
        let field = &field[..field.len() - rest.len()];
        match check(field) {
            Ok(()) => sound.extend_from_slice(field),
            Err(error) if !is_wrong_type(&error) => return None,
            // Empty, the field is accepted: the wrong type is further inside.
            Err(_) if kind == WireType::LengthDelimited && check(&wrapped(tag, &[])).is_ok() => {
                decode_varint(&mut value).ok()?;
                let inner = &value[..value.len() - rest.len()];
                let check = |inner: &[u8]| check(&wrapped(tag, inner));
                let inner = without_in(inner, depth.checked_sub(1)?, fields_left, &check)?;
                sound.extend_from_slice(&wrapped(tag, &inner));
            }
            Err(_) => {}
        }
    }
    Some(sound)
}

/// Returns whether the error is a wrong wire type, which only the library's text tells.
fn is_wrong_type(error: &DecodeError) -> bool {
    error.to_string().contains("invalid wire type")
}

/// Encodes a field that holds a message.
fn wrapped(tag: u32, message: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    encode_key(tag, WireType::LengthDelimited, &mut field);
    prost::encoding::encode_varint(message.len() as u64, &mut field);
    field.extend_from_slice(message);
    field
}

#[cfg(test)]
mod tests {
    use super::*;
    use proto::etcdserverpb::{PutRequest, TxnRequest};

    #[test]
    fn fields_of_a_wrong_type_are_left_out_wherever_they_are() {
        // The key as a number, as eight and four bytes, and as a group; then a value.
        let numbers = b"\x08\x05\x09\x01\x02\x03\x04\x05\x06\x07\x08\x0d\x01\x02\x03\x04\x0b\x0c";
        let put = [&numbers[..], b"\x12\x01v"].concat();
        assert!(PutRequest::decode(&put[..]).is_err());
        assert_eq!(without::<PutRequest>(&put).unwrap(), &b"\x12\x01v"[..]);
        // The lease as text, in a put that is an operation of a transaction.
        let put = wrapped(2, b"\x0a\x01k\x1a\x01x");
        let txn = [wrapped(2, &put), wrapped(2, &wrapped(2, b"\x0a\x01l"))].concat();
        let expected = [&b"\x0a\x01k"[..], b"\x0a\x01l"].map(|put| wrapped(2, &wrapped(2, put)));
        assert_eq!(without::<TxnRequest>(&txn).unwrap(), expected.concat());
    }

    #[test]
    fn what_is_no_message_stays_none() {
        for broken in [&b"\x0a\x05k"[..], b"\x02\x01k", b"\x0f", b"\x08\x05\x0a\x05k", b"\x0b"] {
            assert_eq!(without::<PutRequest>(broken), None, "{broken:?}");
        }
        let long = [&vec![0x08; REPAIRED_BYTES_MAX][..], &[0x05]].concat();
        assert_eq!(without::<PutRequest>(&long), None);
    }

    /// 64 KiB of them, in a put that is an operation of a transaction, took 60 ms.
    #[test]
    fn many_fields_of_a_wrong_type_are_not_looked_at() {
        let lease = b"\x1a\0";
        assert_eq!(without::<PutRequest>(&lease.repeat(REPAIRED_FIELDS_MAX)).unwrap(), &b""[..]);
        assert_eq!(without::<PutRequest>(&lease.repeat(REPAIRED_FIELDS_MAX + 1)), None);
        let txn = wrapped(2, &wrapped(2, &lease.repeat(REPAIRED_FIELDS_MAX)));
        assert_eq!(without::<TxnRequest>(&txn), None, "those further inside count as well");
    }
}

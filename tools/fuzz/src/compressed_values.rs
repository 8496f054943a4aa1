//! The compressed values of a data file, with an arbitrary header and arbitrary frames.
//!
//! An input is the length of the uncompressed header (1 byte), that header, and the stored values.

use bytes::Bytes;
use std::io;
use std::sync::Arc;
use store::{CompressedFile, Compression, Compressor, HeaderPlace, Stub, ValueFile};

/// The longest value that is read. In a member, the value's record gives this length.
const VALUE_BYTES_MAX: u32 = 1 << 20;

/// Reads the values that the input describes, and then compresses the input itself.
///
/// # Panics
/// If a read fails as anything but corruption, or compressed values do not come back.
pub fn compressed_values(input: &[u8]) {
    let Some((len, rest)) = input.split_first() else { return };
    let (plain, values) = rest.split_at(rest.len().min(usize::from(*len)));
    // A Zstandard frame with one raw block.
    let block = ((plain.len() as u32) << 3 | 1).to_le_bytes();
    let framed = [&[0x28, 0xb5, 0x2f, 0xfd, 0x20, plain.len() as u8], &block[..3], plain].concat();
    for header in [&framed[..], values] {
        let place = HeaderPlace { offsets: [0; 2], stub: Stub::of(header) };
        let (file, mut offset) = (open(place, [header, values].concat()), 0);
        for len in plain.as_chunks::<4>().0.iter().skip(1).step_by(2) {
            let len = u32::from_le_bytes(*len).min(VALUE_BYTES_MAX);
            if let Err(error) = file.read(&mut vec![0; len as usize], offset) {
                assert_eq!(error.kind(), io::ErrorKind::InvalidData);
            }
            offset += u64::from(len);
        }
    }
    assert_round_trip(&input.repeat(4), 16 + usize::from(*len));
}

fn assert_round_trip(plain: &[u8], value_bytes: usize) {
    let values = Vec::from_iter(plain.chunks(value_bytes).map(Bytes::copy_from_slice));
    let compression = Compression { sector_bytes: 1, ..Compression::default() };
    let Some(mut compressor) = Compressor::new(compression, &values, u64::MAX) else { return };
    compressor.add(&values);
    let Some((place, parts)) = compressor.finish(0) else { return };
    let mut found = vec![0; plain.len()];
    open(place, parts.concat()).read(&mut found, 0).expect("intact values can be read");
    assert!(found == plain, "compression changes no value");
}

fn open(place: HeaderPlace, bytes: Vec<u8>) -> CompressedFile {
    CompressedFile::new(Arc::new(Bytes::from(bytes)), 0, place, &Arc::default())
}

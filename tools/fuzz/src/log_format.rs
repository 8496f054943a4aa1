//! The log's checksums, implemented from `docs/internals/formats.md` and not from the code of
//! `wal`, so that the document is checked too.

use crc32c::{crc32c, crc32c_append};

/// Bytes of a sector, and of what stands in it before its content.
pub const SECTOR: usize = 512;
const FRAME: usize = 20;
const CONTENT: usize = SECTOR - FRAME;
pub const BLOCK: usize = 4096;
/// Bytes of a batch's head, and of a row of its table.
const HEAD: usize = 104;
const ROW: usize = 24;

/// A batch in a segment, by the offsets of its first byte and of the first after it.
#[derive(Clone, Copy, Debug)]
pub struct Place {
    pub segment: u64,
    pub start: usize,
    pub end: usize,
}

fn word(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"))
}

fn hash(seed: u64, words: &[u64], strings: &[&[u8]]) -> u64 {
    let mut state = seed ^ 0x5241_4654_2d4b_5631;
    let mut add = |word: u64| {
        state = (state.rotate_left(29) ^ word).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    };
    words.iter().for_each(|word| add(*word));
    for string in strings {
        for part in string.chunks(8) {
            let mut word = [0; 8];
            word[..part.len()].copy_from_slice(part);
            add(u64::from_le_bytes(word));
        }
        add(string.len() as u64);
    }
    let mut hash = state;
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// Puts the right hash and checksum into a copy of META.
pub fn complete_meta(block: &mut [u8]) {
    let magic = u64::from_le_bytes(*b"RKV-META");
    let hash = hash(magic, &[], &[&block[..BLOCK - 16]]);
    block[BLOCK - 16..BLOCK - 8].copy_from_slice(&hash.to_le_bytes());
    let checksum = crc32c(&block[..BLOCK - 4]);
    block[BLOCK - 4..].copy_from_slice(&checksum.to_le_bytes());
}

/// All batches of an intact segment.
pub fn batches(segment: u64, bytes: &[u8]) -> Vec<Place> {
    let mut places = Vec::new();
    let mut start = BLOCK;
    while start < bytes.len() && bytes[start + FRAME..].starts_with(b"RKVBATCH") {
        let sectors = word(bytes, start + FRAME + 88) >> 32;
        let end = start + sectors as usize * SECTOR;
        places.push(Place { segment, start, end });
        start = end;
    }
    places
}

/// The contents of sectors in a row, joined.
pub fn stream(sectors: &[u8]) -> Vec<u8> {
    sectors.chunks(SECTOR).flat_map(|sector| &sector[FRAME..]).copied().collect()
}

/// Makes a changed stream of a batch one that a member could have written after a batch with the hash
/// `previous`, as far as its head allows, and returns its hash.
pub fn complete_batch(stream: &mut [u8], previous: u64) -> u64 {
    stream[24..32].copy_from_slice(&previous.to_le_bytes());
    let len = stream.len();
    let rows = (word(stream, 88) as u32 as usize).min((len / 2 - HEAD) / ROW);
    let table_end = HEAD + rows * ROW;
    let mut payload = table_end;
    let first = word(stream, 72);
    for (row, number) in (HEAD..table_end).step_by(ROW).zip(0..) {
        let index = first.wrapping_add(number);
        let payload_len = word(stream, row + 16) as u32 as usize;
        let end = payload.saturating_add(payload_len).min(len);
        let kind = u64::from(stream[row + 20]);
        let checksum = hash(index, &[word(stream, row), kind], &[&stream[payload..end]]);
        stream[row + 8..row + 16].copy_from_slice(&checksum.to_le_bytes());
        payload = end;
    }
    let hash = hash(word(stream, 8), &[], &[&stream[..HEAD - 8], &stream[HEAD..table_end]]);
    stream[HEAD - 8..HEAD].copy_from_slice(&hash.to_le_bytes());
    // Both again, at the end.
    stream.copy_within(HEAD..table_end, len - table_end);
    stream.copy_within(..HEAD, len - HEAD);
    stream[len - HEAD..len - HEAD + 8].copy_from_slice(b"RKVTRAIL");
    hash
}

/// Writes a stream into its sectors, and completes their checksums.
pub fn put_stream(bytes: &mut [u8], place: Place, wal_id: u64, stream: &[u8]) {
    let sectors = bytes[place.start..place.end].chunks_mut(SECTOR).zip(stream.chunks(CONTENT));
    for (number, (sector, content)) in sectors.enumerate() {
        sector[FRAME..].copy_from_slice(content);
        let offset = (place.start + number * SECTOR) as u64;
        let salt = [wal_id, place.segment, offset].map(u64::to_le_bytes).concat();
        let checksum = crc32c_append(crc32c(&salt), &sector[4..]);
        sector[..4].copy_from_slice(&checksum.to_le_bytes());
    }
}

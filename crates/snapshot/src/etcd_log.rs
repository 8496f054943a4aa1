//! Reads the end of etcd's write-ahead log: the entries that its database may lack.
//!
//! A segment is a sequence of frames. Each has a length of 8 bytes, a protobuf record and padding.
//! The records' CRC-32C continues from one to the next, also between segments.

use crate::error::TakeoverError;
use crc32c::crc32c_append;
use prost::Message as _;
use prost::bytes::Bytes;
use std::io::Read;

const LENGTH_BYTES: u64 = 8;
/// The longest record that counts as torn if it exceeds its file: six times etcd's advised limit.
const RECORD_BYTES_MAX: u64 = 64 << 20;
/// The unit in which a crash tears a write.
const SECTOR_BYTES: u64 = 512;

/// The types of records. The others hold Raft's state, and the positions of snapshots.
const METADATA: i64 = 1;
const ENTRY: i64 = 2;
const PREVIOUS_CRC: i64 = 4;

/// `walpb.Record`
#[derive(prost::Message)]
struct Record {
    #[prost(int64, tag = "1")]
    kind: i64,
    #[prost(uint32, tag = "2")]
    crc: u32,
    #[prost(bytes = "bytes", tag = "3")]
    data: Bytes,
}

/// The ids of an etcd member and its cluster, as in `etcdserverpb.Metadata`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct EtcdIds {
    /// The member's id.
    #[prost(uint64, tag = "1")]
    pub member: u64,
    /// The cluster's id.
    #[prost(uint64, tag = "2")]
    pub cluster: u64,
}

/// `raftpb.Entry`
#[derive(prost::Message)]
pub(crate) struct Entry {
    #[prost(int32, tag = "1")]
    pub(crate) kind: i32,
    #[prost(uint64, tag = "3")]
    pub(crate) index: u64,
    #[prost(bytes = "bytes", tag = "4")]
    pub(crate) data: Bytes,
}

/// The entries of a log that follow an index.
#[derive(Debug, Default)]
pub struct EtcdLog {
    pub(crate) ids: EtcdIds,
    pub(crate) entries: Vec<Entry>,
    after: u64,
    /// The checksum of all records so far; `None` before the first.
    crc: Option<u32>,
}

impl EtcdLog {
    /// Begins to collect the entries after `index`.
    pub fn after(index: u64) -> EtcdLog {
        EtcdLog { after: index, ..EtcdLog::default() }
    }

    /// Returns the index with which a segment begins, if this is the name of one.
    pub fn first_index_of(name: &str) -> Option<u64> {
        let (sequence, index) = name.strip_suffix(".wal")?.split_once('-')?;
        u64::from_str_radix(index, 16).ok().filter(|_| (sequence.len(), index.len()) == (16, 16))
    }

    /// Reads the next segment, which has `len` bytes. Only the last one may end in a torn record,
    /// which etcd has not acknowledged.
    ///
    /// # Errors
    /// When it cannot be read or is corrupt, or entries are missing before it.
    pub fn read_segment(
        &mut self,
        mut segment: impl Read,
        len: u64,
        is_last: bool,
    ) -> Result<(), TakeoverError> {
        let end = |is_torn: bool| {
            if is_torn && is_last { Ok(()) } else { Err(TakeoverError::CorruptLog) }
        };
        let mut offset = 0;
        while len - offset >= LENGTH_BYTES {
            let mut word = [0; LENGTH_BYTES as usize];
            segment.read_exact(&mut word)?;
            let word = u64::from_le_bytes(word);
            if word == 0 {
                return Ok(());
            }
            let record_bytes = word & (u64::MAX >> 8);
            let frame_bytes = record_bytes + if word >> 63 == 1 { word >> 56 & 7 } else { 0 };
            offset += LENGTH_BYTES;
            if frame_bytes > len - offset {
                return end(frame_bytes <= RECORD_BYTES_MAX);
            }
            let mut frame = vec![0; frame_bytes as usize];
            segment.read_exact(&mut frame)?;
            let frame = Bytes::from(frame);
            match Record::decode(frame.slice(..record_bytes as usize)) {
                Ok(record) if self.continues_crc(&record) => self.add(record)?,
                _ => return end(has_unwritten_sector(&frame, offset)),
            }
            offset += frame_bytes;
        }
        if offset == len { Ok(()) } else { end(true) }
    }

    fn continues_crc(&mut self, record: &Record) -> bool {
        let expected = match (record.kind, self.crc) {
            (PREVIOUS_CRC, None) => record.crc,
            (PREVIOUS_CRC, Some(crc)) => crc,
            (_, crc) => crc32c_append(crc.unwrap_or(0), &record.data),
        };
        self.crc = Some(expected);
        record.crc == expected
    }

    fn add(&mut self, Record { kind, data, .. }: Record) -> Result<(), TakeoverError> {
        let corrupt = |_| TakeoverError::CorruptLog;
        if kind == METADATA {
            self.ids = EtcdIds::decode(data).map_err(corrupt)?;
        } else if kind == ENTRY {
            let entry = Entry::decode(data).map_err(corrupt)?;
            let position = entry.index.saturating_sub(self.after);
            if position > self.entries.len() as u64 + 1 {
                return Err(TakeoverError::LogTooShort);
            }
            // An entry replaces those of an earlier term, from its index on.
            self.entries.truncate(position.saturating_sub(1) as usize);
            self.entries.extend((position > 0).then_some(entry));
        }
        Ok(())
    }
}

/// Returns whether the part of a frame in some sector has only zeros, as a preallocated file has.
fn has_unwritten_sector(frame: &[u8], offset: u64) -> bool {
    let first_bytes = (SECTOR_BYTES - offset % SECTOR_BYTES) as usize;
    let (first, rest) = frame.split_at(first_bytes.min(frame.len()));
    let mut parts = [first].into_iter().chain(rest.chunks(SECTOR_BYTES as usize));
    parts.any(|part| part.iter().all(|byte| *byte == 0))
}

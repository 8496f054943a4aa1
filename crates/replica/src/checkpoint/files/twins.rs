//! Rebuilds a data file from the intact parts of its copies, however each is stored.
//!
//! Members that compress differently have *twins*: files with equal blocks and values, and different
//! digests. The blocks are verified by their digest, and each value by its record.

use crate::checkpoint::files::compression::{describe, value_section};
use crate::checkpoint::files::value_files::{ValueFiles, all_records, digest_of_blocks};
use crate::disk::pieces::source::Source;
use bytes::Bytes;
use std::sync::Arc;
use store::{Compression, Compressor, Purpose};
use wal::{ContentId, Disk};
use wire::checkpoint::{CompressedValues, DataFile};
use wire::peer::{Chunk, ChunkRequest, PieceRequest};

/// Bytes of a file that share one checksum.
pub(super) const CHECKED_BYTES: usize = 64 << 10;
/// Maximum length of a file that a source may send: the limit of a protobuf message.
pub(super) const FILE_BYTES_MAX: u64 = 2 << 30;

/// Returns the content of a file that replaces `file`, unless a part is corrupt in all copies.
/// It is compressed only if `file` is, so every manifest that names `file` may name it.
pub(super) fn combine<D: Disk>(
    disk: &D,
    file: &DataFile,
    twins: &[&DataFile],
    sources: &[Source<'_>],
) -> Option<(Vec<u8>, Option<CompressedValues>)> {
    let copies = [twins, &[file]].concat();
    let contents = Vec::from_iter(copies.iter().map(|copy| fetch_intact_chunks(copy, sources)));
    // A source may have other content under one of the names, which would spoil the combination.
    let mut attempts = std::iter::once(&contents[..]).chain(contents.chunks(1));
    let mut content = attempts.find_map(|contents| combine_blocks(file, contents))?;

    let local = ValueFiles::new(disk.clone());
    let fetched = copies.iter().zip(contents).map(|(copy, content)| {
        value_section(copy, (Arc::new(content), file.blocks_len), &local.cache)
    });
    // The local file also supplies the intact values of its corrupt chunks.
    let sections = fetched.chain(local.section(file));
    let versions = |section| store::stored_versions(&content, &all_records(file), section).ok();
    let versions = Vec::from_iter(sections.filter_map(versions));
    let read =
        |nth: usize| versions.iter().find_map(|it| it.get(nth)?.0.read(Purpose::Rewrite).ok());
    let values: Vec<Bytes> = (0..versions.first()?.len()).map(read).collect::<Option<_>>()?;

    let compressed = file.compressed.and_then(|old| {
        let (place, parts) = Compressor::all(Compression::default(), &values, file.blocks_len)?;
        content.extend(parts.concat());
        Some(describe(place, old.plain_len))
    });
    if compressed.is_none() {
        values.iter().for_each(|value| content.extend_from_slice(value));
    }
    Some((content, compressed))
}

/// Fetches a file, with zeros for the chunks that no source has intact. Such chunks at its end are
/// left out.
fn fetch_intact_chunks(file: &DataFile, sources: &[Source<'_>]) -> Bytes {
    let file_len = ContentId { digest: file.digest, len: file.len }.file_len();
    let is_valid = |chunk: &Chunk| !chunk.bytes.is_empty() && chunk.len == file_len;
    let (mut content, mut offset) = (Vec::new(), 0);
    let mut sources = Vec::from_iter(sources.iter().map(Some));
    while offset < file.len.min(FILE_BYTES_MAX) {
        let chunk = ChunkRequest { checkpoint: 0, file: Some(file.digest), offset };
        let request = PieceRequest { chunk: Some(chunk), ..PieceRequest::default() };
        let chunk = sources.iter_mut().find_map(|source| {
            let response = (*source)?(&request);
            // Or an unreachable peer would cost a timeout for each chunk.
            source.take_if(|_| response.is_none());
            response?.chunk.filter(is_valid)
        });
        if let Some(chunk) = &chunk {
            content.resize(offset as usize, 0);
            content.extend_from_slice(&chunk.bytes);
        }
        offset += chunk.map_or(CHECKED_BYTES, |chunk| chunk.bytes.len()) as u64;
    }
    content.into()
}

/// Returns the blocks, with which all `contents` begin.
fn combine_blocks(file: &DataFile, contents: &[Bytes]) -> Option<Vec<u8>> {
    let len = contents.iter().map(Bytes::len).max()?.min(file.blocks_len as usize);
    let mut blocks = vec![0; len];
    for content in contents {
        // Each byte is either correct or zero.
        blocks.iter_mut().zip(content).for_each(|(combined, byte)| *combined |= byte);
    }
    (digest_of_blocks(&blocks) == file.blocks_digest).then_some(blocks)
}

//! Files that are written once, as a whole: their content, then a table of its checksums.
//!
//! | bytes | field |
//! |---|---|
//! | 0 | the content |
//! | | zeros up to a multiple of 4096 |
//! | | CRC-32C of each 64 KiB of content (4 bytes each) |
//! | | zeros up to the last 40 bytes of a block |
//! | -40 | `RKV-FILE` |
//! | -32 | format version, 1 |
//! | -24 | length of the content |
//! | -16 | digest: hash of all chunks of 64 KiB, in their order |
//! | -8 | zeros (4 bytes), then CRC-32C of everything behind the content's blocks but these 4 bytes |
//!
//! Numbers are little-endian, of 8 bytes unless said otherwise.

use std::io;

use bytes::Bytes;
use hash64::Hasher;

use crate::block_buffer::BlockBuffer;
use crate::disk::DiskFile;
use crate::sector::{BLOCK, word32, word64};

/// Bytes of content that share a checksum.
const CHUNK: usize = 64 << 10;
/// Bytes that are written at once, durably: the log's writes on the same disk wait for no more than that.
const WRITE: usize = 256 << 10;
/// The same for a writer that is behind. A busy disk takes its writes and the log's in turn, so it gets more of it.
const HURRIED_WRITE: usize = 4 << 20;
const MAGIC: u64 = u64::from_le_bytes(*b"RKV-FILE");
const VERSION: u64 = 1;
const TRAILER: usize = 40;

/// The content of a checked file, as it is named elsewhere. Files with equal content have equal ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ContentId {
    /// Hash of the content.
    pub digest: u64,
    /// Bytes of the content.
    pub len: u64,
}

impl ContentId {
    /// Returns the length in bytes of the whole file, with its padding and checksums.
    pub fn file_len(self) -> u64 {
        let table = 4 * self.len.div_ceil(CHUNK as u64) + TRAILER as u64;
        let blocks = self.len.div_ceil(BLOCK as u64) + table.div_ceil(BLOCK as u64);
        blocks.saturating_mul(BLOCK as u64)
    }
}

/// Writes a file whose content is checked when it is read.
pub struct CheckedWriter<F: DiskFile> {
    file: F,
    /// The end of the content, which is not written yet. Begins with a chunk. As long as a write, but in
    /// a short file.
    buffer: BlockBuffer,
    filled: usize,
    /// Bytes that are written at once.
    write_len: usize,
    /// Bytes that are written.
    written: u64,
    checksums: Vec<u8>,
    hasher: Hasher,
}

impl<F: DiskFile> CheckedWriter<F> {
    /// Begins to write a file that is empty.
    pub fn new(file: F) -> CheckedWriter<F> {
        let (buffer, checksums, hasher) = (BlockBuffer::default(), Vec::new(), Hasher::new(MAGIC));
        CheckedWriter { file, buffer, filled: 0, write_len: WRITE, written: 0, checksums, hasher }
    }

    /// Returns the bytes of content so far.
    pub fn len(&self) -> u64 {
        self.written + self.filled as u64
    }

    /// Returns whether there is no content yet.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Writes more at once from now on. The file will be the same.
    pub fn hurry(&mut self) {
        self.write_len = HURRIED_WRITE;
    }

    /// Appends content.
    ///
    /// # Errors
    /// The disk's. The file is of no use then.
    pub fn write(&mut self, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let (now, later) = bytes.split_at(bytes.len().min(self.write_len - self.filled));
            self.make_room(self.filled + now.len());
            self.buffer[self.filled..][..now.len()].copy_from_slice(now);
            self.filled += now.len();
            bytes = later;
            if self.filled == self.write_len {
                self.note_chunks();
                self.file.write_durably(&self.buffer, self.written)?;
                self.written += self.filled as u64;
                self.filled = 0;
            }
        }
        Ok(())
    }

    /// Completes the file, durably but for its name.
    ///
    /// # Errors
    /// The disk's. The file is of no use then.
    pub fn finish(mut self) -> io::Result<ContentId> {
        self.note_chunks();
        let id = ContentId { digest: self.hasher.finish(), len: self.len() };
        let content = self.filled.next_multiple_of(BLOCK);
        let table = (self.checksums.len() + TRAILER).next_multiple_of(BLOCK);
        self.make_room(content + table);
        self.buffer.set_len(content + table);
        self.buffer[self.filled..].fill(0);
        let end = &mut self.buffer[content..];
        end[..self.checksums.len()].copy_from_slice(&self.checksums);
        let trailer = table - TRAILER;
        for (nth, word) in [MAGIC, VERSION, id.len, id.digest].into_iter().enumerate() {
            end[trailer + nth * 8..][..8].copy_from_slice(&word.to_le_bytes());
        }
        let checksum = crc32c::crc32c(&end[..table - 4]);
        end[table - 4..].copy_from_slice(&checksum.to_le_bytes());
        self.file.write_durably(&self.buffer, self.written)?;
        Ok(id)
    }

    /// Makes the buffer at least as long as `len`.
    fn make_room(&mut self, len: usize) {
        if len > self.buffer.len() {
            // In few steps, but a compressed file needs only a quarter of a hurried write.
            let ample = self.write_len.min(2 * len.next_power_of_two());
            let len_min = if len > WRITE { ample } else { BLOCK };
            let len = len.next_power_of_two().max(len_min);
            self.buffer.extend_with_zeros(len - self.buffer.len());
        }
    }

    fn note_chunks(&mut self) {
        for chunk in self.buffer[..self.filled].chunks(CHUNK) {
            self.checksums.extend_from_slice(&crc32c::crc32c(chunk).to_le_bytes());
            self.hasher.bytes(chunk);
        }
    }
}

/// Reads a checked file: leaves its content in `buffer`, and returns its name.
///
/// # Errors
/// The disk's, and [`io::ErrorKind::InvalidData`] with the offset of what is damaged.
pub fn read_checked_file(file: &impl DiskFile, buffer: &mut Vec<u8>) -> io::Result<ContentId> {
    let table = Table::read(file)?;
    buffer.resize(table.id.len as usize, 0);
    file.read_at(buffer, 0)?;
    table.check_all(buffer)
}

/// Reads a checked file as [`read_checked_file`] does, past the system's cache where that is
/// possible. Returns its name, and its content as a part of `buffer`.
///
/// # Errors
/// Those of [`read_checked_file`].
pub fn read_checked_once<'a>(
    file: &impl DiskFile,
    buffer: &'a mut Vec<u8>,
) -> io::Result<(ContentId, &'a [u8])> {
    let table = Table::read(file)?;
    let len = table.id.len as usize;
    let blocks = aligned(buffer, len.next_multiple_of(BLOCK));
    file.read_once_at(blocks, 0)?;
    Ok((table.check_all(&blocks[..len])?, &blocks[..len]))
}

/// Reads the first `len` bytes of a file past the system's cache where that is possible, and returns
/// them as a part of `buffer`. The caller verifies them.
///
/// # Errors
/// The disk's.
pub fn read_start_once<'a>(
    file: &impl DiskFile,
    len: usize,
    buffer: &'a mut Vec<u8>,
) -> io::Result<&'a [u8]> {
    let available = usize::try_from(file.len()?).unwrap_or(usize::MAX);
    let blocks = aligned(buffer, len.next_multiple_of(BLOCK).min(available).max(len));
    file.read_once_at(blocks, 0)?;
    Ok(&blocks[..len])
}

/// Checks all the bytes of a checked file, its table included. Returns its name.
///
/// # Errors
/// [`io::ErrorKind::InvalidData`] with the offset of what is corrupt.
pub fn check_file_bytes(bytes: &[u8]) -> io::Result<ContentId> {
    let table = Table::of_end(bytes.len(), |len| Ok(bytes[bytes.len() - len..].to_vec()))?;
    table.check_all(&bytes[..table.id.len as usize])
}

/// Writes a part that [`read_checked_part`] has read elsewhere, durably.
///
/// # Errors
/// The disk's.
pub fn write_checked_part(file: &impl DiskFile, part: &[u8], offset: u64) -> io::Result<()> {
    let mut buffer = Vec::new();
    let blocks = aligned(&mut buffer, part.len());
    blocks.copy_from_slice(part);
    file.write_durably(blocks, offset)
}

/// Returns `len` bytes of a buffer that begin at a block of memory, and enlarges it if necessary.
fn aligned(buffer: &mut Vec<u8>, len: usize) -> &mut [u8] {
    if buffer.len() < len + BLOCK {
        // Files differ slightly in length, and each new buffer costs page faults.
        *buffer = vec![0; len + len / 64 + BLOCK];
    }
    let start = buffer.as_ptr().align_offset(BLOCK);
    &mut buffer[start..start + len]
}

/// Reads what a checked file says of its content, from its checksum table alone. This verifies the
/// file's length and the table, but not the content.
///
/// # Errors
/// Those of [`read_checked_file`].
pub fn read_content_id(file: &impl DiskFile) -> io::Result<ContentId> {
    Ok(Table::read(file)?.id)
}

/// Reads up to `len_max` bytes of a checked file as they are on the disk, its table included, and checks them. Both numbers
/// are multiples of 64 KiB.
///
/// # Errors
/// Those of [`read_checked_file`], and [`io::ErrorKind::InvalidInput`] if no such part begins at `offset`.
pub fn read_checked_part(file: &impl DiskFile, offset: u64, len_max: usize) -> io::Result<Bytes> {
    assert!(len_max.is_multiple_of(CHUNK), "parts end where checksums do");
    let table = Table::read(file)?;
    let rest = file.len()?.checked_sub(offset).filter(|_| offset.is_multiple_of(CHUNK as u64));
    let len = rest.ok_or(io::ErrorKind::InvalidInput)?.min(len_max as u64) as usize;
    let mut buffer = Vec::new();
    file.read_once_at(aligned(&mut buffer, len), offset)?;
    let start = buffer.as_ptr().align_offset(BLOCK);
    let part = Bytes::from(buffer).slice(start..start + len);
    let content = part.len().min(table.id.len.saturating_sub(offset) as usize);
    for (nth, chunk) in (offset as usize / CHUNK..).zip(part[..content].chunks(CHUNK)) {
        table.check(nth, chunk)?;
    }
    Ok(part)
}

/// The end of a checked file, which is intact.
struct Table {
    id: ContentId,
    checksums: Vec<u8>,
}

impl Table {
    fn read(file: &impl DiskFile) -> io::Result<Table> {
        let len = usize::try_from(file.len()?).map_err(|_| damaged(0, "the file is too long"))?;
        Table::of_end(len, |end_len| {
            let mut end = vec![0; end_len];
            file.read_at(&mut end, (len - end_len) as u64).map(|()| end)
        })
    }

    /// Returns the table of a file of `len` bytes, of which `read_end` returns the last so many.
    fn of_end(
        len: usize,
        read_end: impl FnOnce(usize) -> io::Result<Vec<u8>>,
    ) -> io::Result<Table> {
        if len < BLOCK || !len.is_multiple_of(BLOCK) {
            return Err(damaged(len, "the file is truncated"));
        }
        let table_len =
            |content: usize| (4 * content.div_ceil(CHUNK) + TRAILER).next_multiple_of(BLOCK);
        let mut end = read_end(table_len(len))?;
        let trailer = end.len() - TRAILER;
        let [magic, version, content, digest] = [0, 8, 16, 24].map(|at| word64(&end, trailer + at));
        let content = content.min(len as u64) as usize;
        let fits = content.next_multiple_of(BLOCK) + table_len(content) == len;
        let checksums = end.split_off(table_len(len) - table_len(content));
        let last = checksums.len() - 4;
        if magic != MAGIC || !fits || crc32c::crc32c(&checksums[..last]) != word32(&checksums, last)
        {
            return Err(damaged(len - TRAILER, "the checksum table is corrupt"));
        }
        // The trailer and the table's checksum stand where they stand in every version.
        if version != VERSION {
            let why = format!(
                "the file has format version {version}; start the newer release that wrote it"
            );
            return Err(io::Error::new(io::ErrorKind::Unsupported, why));
        }
        Ok(Table { id: ContentId { digest, len: content as u64 }, checksums })
    }

    /// Checks the whole content, and returns its name.
    fn check_all(&self, content: &[u8]) -> io::Result<ContentId> {
        let mut hasher = Hasher::new(MAGIC);
        for (nth, chunk) in content.chunks(CHUNK).enumerate() {
            self.check(nth, chunk)?;
            hasher.bytes(chunk);
        }
        if hasher.finish() != self.id.digest {
            return Err(damaged(0, "the content does not match the file's digest"));
        }
        Ok(self.id)
    }

    /// Checks the `nth` chunk of the content.
    fn check(&self, nth: usize, chunk: &[u8]) -> io::Result<()> {
        let is_intact = crc32c::crc32c(chunk) == word32(&self.checksums, 4 * nth);
        if is_intact {
            Ok(())
        } else {
            Err(damaged(nth * CHUNK, "the content is corrupt (checksum mismatch)"))
        }
    }
}

fn damaged(offset: usize, what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("at offset {offset}: {what}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sector::SECTOR;
    use crate::{Disk, MemoryDisk, is_damage};

    fn write(disk: &MemoryDisk, name: &str, content: &[u8]) -> ContentId {
        let mut writer = CheckedWriter::new(disk.create(name).unwrap());
        for bytes in content.chunks(100_001) {
            writer.write(bytes).unwrap();
        }
        writer.finish().unwrap()
    }

    #[test]
    fn content_is_read_as_it_was_written() {
        let disk = MemoryDisk::new(1);
        let content: Vec<u8> = (0..3 * WRITE as u32).map(|n| (n / 7) as u8).collect();
        let mut ids = Vec::new();
        for len in [0, 1, CHUNK, CHUNK + 1, WRITE - 1, WRITE, WRITE + BLOCK, 2 * WRITE + 5] {
            let id = write(&disk, "file", &content[..len]);
            assert_eq!(id.len, len as u64);
            let mut buffer = vec![9; 17];
            assert_eq!(read_checked_file(&disk.open("file").unwrap(), &mut buffer).unwrap(), id);
            assert!(buffer == content[..len]);
            assert!(!ids.contains(&id));
            ids.push(id);
        }
    }

    #[test]
    fn a_writer_in_a_hurry_makes_the_same_file() {
        let disk = MemoryDisk::new(1);
        let content: Vec<u8> = (0..HURRIED_WRITE + 3 * WRITE).map(|n| (n / 7) as u8).collect();
        let mut writer = CheckedWriter::new(disk.create("hurried").unwrap());
        writer.write(&content[..WRITE + 5]).unwrap();
        writer.hurry();
        writer.write(&content[WRITE + 5..]).unwrap();
        assert_eq!(writer.finish().unwrap(), write(&disk, "calm", &content));
        assert!(disk.read("hurried") == disk.read("calm"));
    }

    #[test]
    fn damage_is_found_wherever_it_is() {
        let disk = MemoryDisk::new(1);
        write(&disk, "file", &[7; 3 * CHUNK / 2]);
        let file = disk.open("file").unwrap();
        let len = file.len().unwrap() as usize;
        let mut whole = vec![0; len];
        file.read_at(&mut whole, 0).unwrap();
        let read = || read_checked_file(&disk.open("file").unwrap(), &mut Vec::new());
        let part = |offset: usize| read_checked_part(&file, offset as u64, CHUNK);
        assert!([part(0).unwrap(), part(CHUNK).unwrap()].concat() == whole);
        for offset in [BLOCK, 2 * CHUNK] {
            assert!(!is_damage(&part(offset).unwrap_err()), "a peer may ask for anything");
        }
        let content = (3 * CHUNK / 2).next_multiple_of(BLOCK);
        for at in (0..content).step_by(997).chain(content..len) {
            // Between content and table are zeros that nobody reads.
            if (3 * CHUNK / 2..content).contains(&at) {
                continue;
            }
            let sector = at / SECTOR * SECTOR;
            let mut damaged = whole[sector..sector + SECTOR].to_vec();
            damaged[at - sector] ^= 4;
            file.write_at(&damaged, sector as u64).unwrap();
            let error = read().expect_err("a bit is flipped");
            assert_eq!(error.kind(), io::ErrorKind::InvalidData, "{at}");
            let bytes = [&whole[..sector], &damaged, &whole[sector + SECTOR..]].concat();
            assert!(check_file_bytes(&bytes).is_err_and(|error| is_damage(&error)), "{at}");
            assert!(part(at / CHUNK * CHUNK).is_err_and(|error| is_damage(&error)), "{at}");
            file.write_at(&whole[sector..sector + SECTOR], sector as u64).unwrap();
        }
        assert_eq!(check_file_bytes(&whole).unwrap(), read().unwrap());
        for len in [0, SECTOR, BLOCK, len - BLOCK, len - SECTOR] {
            let shorter = disk.create("file").unwrap();
            shorter.write_at(&whole[..len], 0).unwrap();
            assert!(read().is_err() && check_file_bytes(&whole[..len]).is_err(), "{len}");
        }
    }
}

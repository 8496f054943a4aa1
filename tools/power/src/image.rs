//! The contents of a block device. A clone shares the data.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::Path;

pub const BLOCK: usize = 4096;

#[derive(Clone, Default)]
pub struct Image {
    pub len: u64,
    /// The blocks that were written, by number. The others are zeros.
    blocks: BTreeMap<u64, Bytes>,
}

impl Image {
    /// Reads a sparse file.
    pub fn load(path: &Path) -> io::Result<Image> {
        let file = File::open(path)?;
        let mut image = Image { len: file.metadata()?.len(), ..Image::default() };
        let (mut block, mut offset) = ([0; BLOCK], 0);
        while let Ok(data) = rustix::fs::seek(&file, rustix::fs::SeekFrom::Data(offset)) {
            file.read_exact_at(&mut block, data)?;
            if block != [0; BLOCK] {
                image.write(data, &Bytes::copy_from_slice(&block));
            }
            offset = data + BLOCK as u64;
        }
        Ok(image)
    }

    pub fn save(&self, path: &Path) -> io::Result<()> {
        let file = File::create(path)?;
        file.set_len(self.len)?;
        self.blocks.iter().try_for_each(|(nth, block)| file.write_all_at(block, nth * BLOCK as u64))
    }

    pub fn read(&self, offset: u64, len: usize) -> Vec<u8> {
        let mut bytes = Vec::with_capacity(len);
        while bytes.len() < len {
            let (number, start, part) = piece(offset + bytes.len() as u64, len - bytes.len());
            let block = self.blocks.get(&number).map_or(&[0; BLOCK][..], |block| block);
            bytes.extend_from_slice(&block[start..start + part]);
        }
        bytes
    }

    pub fn write(&mut self, offset: u64, bytes: &Bytes) {
        let mut done = 0;
        while done < bytes.len() {
            let (number, start, part) = piece(offset + done as u64, bytes.len() - done);
            let mut block = bytes.slice(done..done + part);
            if part < BLOCK {
                let mut whole = self.read(number * BLOCK as u64, BLOCK);
                whole[start..start + part].copy_from_slice(&block);
                block = whole.into();
            }
            self.blocks.insert(number, block);
            done += part;
        }
    }
}

/// Returns the block in which a range begins, and the start and the length of the range within it.
fn piece(offset: u64, len: usize) -> (u64, usize, usize) {
    let start = (offset % BLOCK as u64) as usize;
    (offset / BLOCK as u64, start, len.min(BLOCK - start))
}

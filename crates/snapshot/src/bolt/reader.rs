//! Reads all records of a database, and validates each page on the way.
//!
//! No page is read twice and the records of a page must not overlap, so the work and the memory
//! are bounded by the length of the file, whatever it contains.

use super::{
    BRANCH, BUCKET, BUCKET_BYTES, ELEMENT_BYTES, HEADER_BYTES, LEAF, MAGIC, META_BYTES, VERSION,
    checksum,
};
use crate::error::Error;
use crate::file::Source;
use std::ops::RangeInclusive;

/// The valid page sizes, in bytes.
const PAGE_BYTES: RangeInclusive<u64> = 128..=1 << 24;
/// Maximum depth of a tree, which bounds the recursion. Real trees have fewer than ten levels.
const DEPTH_MAX: usize = 64;

/// Receives the contents of a database, in ascending order.
pub(crate) trait Visitor {
    /// Announces the bucket of the following records.
    fn bucket(&mut self, name: &[u8]);

    /// Takes a record.
    fn record(&mut self, key: &[u8], value: &[u8]) -> Result<(), Error>;
}

/// A database whose meta page is valid, and whose pages are all within the file.
#[derive(Clone, Copy)]
pub(crate) struct Database {
    page_bytes: u64,
    root: u64,
    pages: u64,
    transaction: u64,
}

struct Walk<'a> {
    source: &'a dyn Source,
    database: Database,
    /// A bit for each page that was read.
    visited: Vec<u64>,
    bytes_read: u64,
    progress: &'a mut dyn FnMut(u64, u64),
}

/// Takes the flags, key and value of a leaf's element.
type Visit<'v, 'a> = &'v mut dyn FnMut(&mut Walk<'a>, u32, &[u8], &[u8]) -> Result<(), Error>;

impl Database {
    /// Reads the meta pages of a source of `len` bytes, which may be longer than its database.
    pub(crate) fn open(source: &dyn Source, len: u64) -> Result<Database, Error> {
        let first = read_meta(source, len, 0)?;
        // A crash can tear either meta page. Without the first, the page size must be guessed.
        let mut second = None;
        for shift in PAGE_BYTES.start().ilog2()..=PAGE_BYTES.end().ilog2() {
            let offset = first.map_or(1 << shift, |meta| meta.page_bytes);
            second = read_meta(source, len, offset)?.filter(|meta| meta.page_bytes == offset);
            if first.is_some() || second.is_some() {
                break;
            }
        }
        let newest = [second, first].into_iter().flatten().max_by_key(|meta| meta.transaction);
        match newest {
            None => Err(Error::NotASnapshot),
            Some(it) if it.bytes() > len => Err(Error::Truncated { len, expected: it.bytes() }),
            Some(database) => Ok(database),
        }
    }

    /// Returns the length of the database up to its high-water mark, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.pages.saturating_mul(self.page_bytes)
    }

    /// Visits all buckets and records. Calls `progress` with the bytes read and the total.
    pub(crate) fn walk(
        self,
        source: &dyn Source,
        visitor: &mut dyn Visitor,
        progress: &mut dyn FnMut(u64, u64),
    ) -> Result<(), Error> {
        let visited = vec![0; self.pages.div_ceil(64) as usize];
        let mut walk = Walk { source, database: self, visited, bytes_read: 0, progress };
        let mut last_name = Vec::new();
        walk.tree(self.root, 0, &mut |walk, flags, name, value| {
            if flags != BUCKET || value.len() < BUCKET_BYTES {
                return Err(Error::corrupt("a top-level record is not a bucket"));
            }
            check_order(&mut last_name, name)?;
            visitor.bucket(name);
            walk.bucket(value, visitor)
        })
    }
}

impl<'a> Walk<'a> {
    fn bucket(&mut self, header: &[u8], visitor: &mut dyn Visitor) -> Result<(), Error> {
        let mut last_key = Vec::new();
        let mut visit = |_: &mut Walk<'a>, flags, key: &[u8], value: &[u8]| {
            if flags != 0 {
                return Err(Error::NotASnapshot);
            }
            check_order(&mut last_key, key)?;
            visitor.record(key, value)
        };
        match number(header, 0, 8) {
            0 => self.leaf(&header[BUCKET_BYTES..], &mut visit),
            root => self.tree(root, 0, &mut visit),
        }
    }

    fn tree(&mut self, page: u64, depth: usize, visit: Visit<'_, 'a>) -> Result<(), Error> {
        let node = self.read_node(page)?;
        let Some(children) = elements(&node, BRANCH) else { return self.leaf(&node, visit) };
        if children.is_empty() || depth == DEPTH_MAX {
            return Err(Error::corrupt(format_args!("branch page {page} is empty or too deep")));
        }
        children.iter().try_for_each(|child| self.tree(number(child, 8, 8), depth + 1, visit))
    }

    fn leaf(&mut self, node: &[u8], visit: Visit<'_, 'a>) -> Result<(), Error> {
        let invalid = || Error::corrupt("a page of a tree is neither a valid branch nor a leaf");
        let elements = elements(node, LEAF).ok_or_else(invalid)?;
        let mut end = (HEADER_BYTES + elements.len() * ELEMENT_BYTES) as u64;
        for (index, element) in elements.iter().enumerate() {
            let [flags, offset, key_len, value_len] =
                [0, 4, 8, 12].map(|at| number(element, at, 4));
            let start = (HEADER_BYTES + index * ELEMENT_BYTES) as u64 + offset;
            let overlaps = start < end;
            end = start + key_len + value_len;
            if overlaps || end > node.len() as u64 {
                return Err(invalid());
            }
            let (key, value) = node[start as usize..end as usize].split_at(key_len as usize);
            visit(self, flags as u32, key, value)?;
        }
        Ok(())
    }

    /// Reads a page and its overflow pages.
    fn read_node(&mut self, page: u64) -> Result<Vec<u8>, Error> {
        let page_bytes = self.database.page_bytes;
        self.mark_visited(page)?;
        let mut node = vec![0; page_bytes as usize];
        self.source.read_at(&mut node, page * page_bytes)?;
        if number(&node, 0, 8) != page {
            return Err(Error::corrupt(format_args!("page {page} has the header of another page")));
        }
        let overflow = number(&node, 12, 4);
        if overflow > 0 {
            (page + 1..=page + overflow).try_for_each(|page| self.mark_visited(page))?;
            node.resize(((1 + overflow) * page_bytes) as usize, 0);
            self.source.read_at(&mut node[page_bytes as usize..], (page + 1) * page_bytes)?;
        }
        self.bytes_read += node.len() as u64;
        (self.progress)(self.bytes_read, self.database.bytes());
        Ok(node)
    }

    fn mark_visited(&mut self, page: u64) -> Result<(), Error> {
        if !(2..self.database.pages).contains(&page) {
            return Err(Error::corrupt(format_args!("page {page} is outside the database")));
        }
        let (word, bit) = (&mut self.visited[(page / 64) as usize], 1 << (page % 64));
        if *word & bit != 0 {
            return Err(Error::corrupt(format_args!("page {page} is used twice")));
        }
        *word |= bit;
        Ok(())
    }
}

/// Reads the meta page at an offset; `None` if there is no valid one.
fn read_meta(source: &dyn Source, len: u64, offset: u64) -> Result<Option<Database>, Error> {
    let mut page = [0; HEADER_BYTES + META_BYTES + 8];
    if offset + page.len() as u64 > len {
        return Ok(None);
    }
    source.read_at(&mut page, offset)?;
    let meta = &page[HEADER_BYTES..];
    let [magic, version, page_bytes] = [0, 4, 8].map(|at| number(meta, at, 4));
    let [root, pages, transaction, sum] = [16, 40, 48, META_BYTES].map(|at| number(meta, at, 8));
    let is_valid = (magic, version) == (MAGIC.into(), VERSION.into())
        && sum == checksum(&meta[..META_BYTES])
        && PAGE_BYTES.contains(&page_bytes);
    Ok(is_valid.then_some(Database { page_bytes, root, pages, transaction }))
}

/// Returns the elements of a node; `None` if it is of another kind, or too short for them.
fn elements(node: &[u8], kind: u16) -> Option<&[[u8; ELEMENT_BYTES]]> {
    let (header, body) = node.split_at_checked(HEADER_BYTES)?;
    let elements = body.as_chunks().0.get(..number(header, 10, 2) as usize)?;
    (number(header, 8, 2) == u64::from(kind)).then_some(elements)
}

/// Checks that a key is greater than the last one, and remembers it. bbolt has no empty keys.
fn check_order(last: &mut Vec<u8>, key: &[u8]) -> Result<(), Error> {
    if key <= &last[..] {
        return Err(Error::corrupt("the keys of a tree are out of order"));
    }
    key.clone_into(last);
    Ok(())
}

/// Reads a little-endian number of `len` bytes, which the caller knows to be there.
#[inline]
fn number(bytes: &[u8], at: usize, len: usize) -> u64 {
    let mut word = [0; 8];
    word[..len].copy_from_slice(&bytes[at..at + len]);
    u64::from_le_bytes(word)
}

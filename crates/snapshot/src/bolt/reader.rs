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
/// Maximum depth of a tree, which bounds the memory of a cursor. Real trees have fewer than ten levels.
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

/// The pages of a database that were read.
pub(crate) struct Pages {
    database: Database,
    /// A bit for each.
    visited: Vec<u64>,
    bytes_read: u64,
}

/// A cursor over the records of a tree.
pub(crate) struct Tree {
    /// The nodes from the root to the current leaf.
    path: Vec<Node>,
    last_key: Vec<u8>,
    /// The flags that each record must have.
    flags: u32,
}

struct Node {
    bytes: Vec<u8>,
    /// The index of the next element.
    next: usize,
    /// The end of the last record of a leaf.
    end: u64,
}

/// The key and the value of a record.
type Record<'a> = (&'a [u8], &'a [u8]);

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
        let mut pages = Pages::new(self);
        let mut buckets = pages.buckets(source)?;
        while let Some((name, header)) = buckets.next(&mut pages, source)? {
            visitor.bucket(name);
            let mut records = pages.bucket(header, source)?;
            let mut reported = 0;
            while let Some((key, value)) = records.next(&mut pages, source)? {
                visitor.record(key, value)?;
                if std::mem::replace(&mut reported, pages.bytes_read) != reported {
                    progress(reported, self.bytes());
                }
            }
        }
        Ok(())
    }
}

impl Tree {
    /// Returns the next record, in the order of their keys.
    pub(crate) fn next(
        &mut self,
        pages: &mut Pages,
        source: &dyn Source,
    ) -> Result<Option<Record<'_>>, Error> {
        let invalid = || Error::corrupt("a page of a tree is neither a valid branch nor a leaf");
        loop {
            let is_too_deep = self.path.len() > DEPTH_MAX;
            let Some(node) = self.path.last_mut() else { return Ok(None) };
            let children = elements(&node.bytes, BRANCH);
            if children.is_some_and(|it| it.is_empty() || is_too_deep) {
                return Err(Error::corrupt("a branch page is empty or too deep"));
            }
            let all = children.or_else(|| elements(&node.bytes, LEAF)).ok_or_else(invalid)?;
            match all.get(node.next) {
                None => drop(self.path.pop()),
                Some(child) if children.is_some() => {
                    let child = pages.read_node(number(child, 8, 8), source)?;
                    node.next += 1;
                    self.path.push(Node::new(child));
                }
                Some(_) => break,
            }
        }
        let Some(node) = self.path.last_mut() else { return Ok(None) };
        let (flags, key, value) = node.next_record().ok_or_else(invalid)?;
        match self.flags {
            BUCKET if flags != BUCKET || value.len() < BUCKET_BYTES => {
                Err(Error::corrupt("a top-level record is not a bucket"))
            }
            0 if flags != 0 => Err(Error::NotASnapshot),
            _ => check_order(&mut self.last_key, key).map(|()| Some((key, value))),
        }
    }

    /// Returns the last key of a tree that was not read yet; empty if it has none. Reads only the
    /// pages on the way to it.
    pub(crate) fn last_key(
        mut self,
        pages: &mut Pages,
        source: &dyn Source,
    ) -> Result<Vec<u8>, Error> {
        while let Some(child) = self.path.last().and_then(|it| elements(&it.bytes, BRANCH)?.last())
        {
            self.path = vec![Node::new(pages.read_node(number(child, 8, 8), source)?)];
        }
        while self.next(pages, source)?.is_some() {}
        Ok(self.last_key)
    }
}

impl Node {
    fn new(bytes: Vec<u8>) -> Node {
        Node { bytes, next: 0, end: 0 }
    }

    /// Returns the flags, key and value of a leaf's next element; `None` if that is invalid.
    fn next_record(&mut self) -> Option<(u32, &[u8], &[u8])> {
        let elements = elements(&self.bytes, LEAF)?;
        let element = elements.get(self.next)?;
        let [flags, offset, key_len, value_len] = [0, 4, 8, 12].map(|at| number(element, at, 4));
        let start = (HEADER_BYTES + self.next * ELEMENT_BYTES) as u64 + offset;
        let first = (HEADER_BYTES + elements.len() * ELEMENT_BYTES) as u64;
        if start < self.end.max(first) {
            return None;
        }
        (self.next, self.end) = (self.next + 1, start + key_len + value_len);
        let record = self.bytes.get(start as usize..usize::try_from(self.end).ok()?)?;
        let (key, value) = record.split_at(key_len as usize);
        Some((flags as u32, key, value))
    }
}

impl Pages {
    pub(crate) fn new(database: Database) -> Pages {
        Pages { database, visited: vec![0; database.pages.div_ceil(64) as usize], bytes_read: 0 }
    }

    /// Returns the bytes that were read, and the length of the database.
    pub(crate) fn progress(&self) -> (u64, u64) {
        (self.bytes_read, self.database.bytes())
    }

    /// Returns a cursor over the names and headers of all buckets.
    pub(crate) fn buckets(&mut self, source: &dyn Source) -> Result<Tree, Error> {
        let root = Node::new(self.read_node(self.database.root, source)?);
        Ok(Tree { path: vec![root], last_key: Vec::new(), flags: BUCKET })
    }

    /// Returns a cursor over the bucket with such a header.
    pub(crate) fn bucket(&mut self, header: &[u8], source: &dyn Source) -> Result<Tree, Error> {
        let root = match number(header, 0, 8) {
            0 if elements(&header[BUCKET_BYTES..], LEAF).is_none() => {
                return Err(Error::corrupt("an inline bucket is not a valid leaf"));
            }
            0 => header[BUCKET_BYTES..].to_vec(),
            root => self.read_node(root, source)?,
        };
        Ok(Tree { path: vec![Node::new(root)], last_key: Vec::new(), flags: 0 })
    }

    /// Reads a page and its overflow pages.
    fn read_node(&mut self, page: u64, source: &dyn Source) -> Result<Vec<u8>, Error> {
        let page_bytes = self.database.page_bytes;
        self.mark_visited(page)?;
        let mut node = vec![0; page_bytes as usize];
        source.read_at(&mut node, page * page_bytes)?;
        if number(&node, 0, 8) != page {
            return Err(Error::corrupt(format_args!("page {page} has the header of another page")));
        }
        let overflow = number(&node, 12, 4);
        if overflow > 0 {
            (page + 1..=page + overflow).try_for_each(|page| self.mark_visited(page))?;
            node.resize(((1 + overflow) * page_bytes) as usize, 0);
            source.read_at(&mut node[page_bytes as usize..], (page + 1) * page_bytes)?;
        }
        self.bytes_read += node.len() as u64;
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

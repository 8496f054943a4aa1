//! Writes a database from front to back, holding one node per level of a tree.
//!
//! The meta pages come first but describe the end of the file. So the caller adds all records
//! twice: to a writer that only counts pages, then to one that knows the resulting [`Layout`].

use super::{
    BRANCH, BUCKET, ELEMENT_BYTES, FREELIST, HEADER_BYTES, LEAF, MAGIC, META, VERSION, checksum,
};

/// The page of the empty freelist, which follows the meta pages.
const FREELIST_PAGE: u64 = 2;
/// A leaf grows into overflow pages until its padding is at most this fraction of its contents.
const PADDING_DIVISOR: usize = 16;

/// The facts about a whole database that its meta pages need.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Layout {
    page_bytes: usize,
    root: u64,
    pages: u64,
}

/// Takes buckets ascending by name, and the records of each ascending by key.
pub(crate) struct Writer {
    page_bytes: usize,
    is_counting: bool,
    next_page: u64,
    /// Finished pages that the caller has not taken yet.
    output: Vec<u8>,
    leaf: Leaf,
    /// For each level of branches from the bottom, the children that have no parent page yet.
    levels: Vec<Level>,
    /// The name and root page of each finished bucket.
    buckets: Vec<(&'static [u8], u64)>,
}

#[derive(Default)]
struct Leaf {
    first_key: Vec<u8>,
    /// The flags, key length and value length of each record.
    elements: Vec<[u32; 3]>,
    /// The keys and values; empty while counting.
    data: Vec<u8>,
    /// The length of the elements, keys and values, in bytes.
    len: usize,
}

#[derive(Default)]
struct Level {
    /// The first key and the page of each child.
    children: Vec<(Vec<u8>, u64)>,
    /// The length of their elements and keys, in bytes.
    len: usize,
}

impl Layout {
    /// Returns the length of the database, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.pages * self.page_bytes as u64
    }
}

impl Writer {
    /// Creates a writer that produces no output and does not read values.
    pub(crate) fn counting(page_bytes: usize) -> Writer {
        let (output, leaf, levels, buckets) = Default::default();
        let next_page = FREELIST_PAGE + 1;
        Writer { page_bytes, is_counting: true, next_page, output, leaf, levels, buckets }
    }

    /// Creates a writer for the records that gave this layout.
    pub(crate) fn new(layout: Layout) -> Writer {
        let counting = Writer::counting(layout.page_bytes);
        let mut writer = Writer { is_counting: false, next_page: 0, ..counting };
        for transaction in [2, 1] {
            let sizes = [MAGIC, VERSION, layout.page_bytes as u32, 0].map(u32::to_le_bytes);
            let ids = [layout.root, 0, FREELIST_PAGE, layout.pages, transaction];
            let mut meta =
                [sizes.as_flattened(), ids.map(u64::to_le_bytes).as_flattened()].concat();
            meta.extend(checksum(&meta).to_le_bytes());
            writer.write_node(META, 0, meta.len(), |output| output.extend(meta));
        }
        writer.write_node(FREELIST, 0, 0, |_| ());
        writer
    }

    /// Returns the finished pages, for the caller to take.
    pub(crate) fn output(&mut self) -> &mut Vec<u8> {
        &mut self.output
    }

    /// Adds a record to the current bucket. Its value is the concatenation of the parts.
    pub(crate) fn add(&mut self, key: &[u8], value: &[&[u8]]) {
        self.add_element(0, key, value);
    }

    /// Ends the current bucket, which may be empty, and names it.
    pub(crate) fn end_bucket(&mut self, name: &'static [u8]) {
        let root = self.end_tree();
        self.buckets.push((name, root));
    }

    /// Writes the tree of buckets, which ends the database.
    pub(crate) fn finish(&mut self) -> Layout {
        for (name, root) in std::mem::take(&mut self.buckets) {
            self.add_element(BUCKET, name, &[&root.to_le_bytes(), &[0; 8]]);
        }
        let root = self.end_tree();
        Layout { page_bytes: self.page_bytes, root, pages: self.next_page }
    }

    fn add_element(&mut self, flags: u32, key: &[u8], value: &[&[u8]]) {
        let value_len: usize = value.iter().map(|part| part.len()).sum();
        let len = ELEMENT_BYTES + key.len() + value_len;
        let used = HEADER_BYTES + self.leaf.len;
        let padding = used.next_multiple_of(self.page_bytes) - used;
        if len > padding && padding <= used / PADDING_DIVISOR {
            self.write_leaf();
        }
        let leaf = &mut self.leaf;
        if leaf.elements.is_empty() {
            leaf.first_key = key.to_vec();
        }
        leaf.elements.push([flags, key.len() as u32, value_len as u32]);
        leaf.len += len;
        if !self.is_counting {
            leaf.data.extend_from_slice(key);
            value.iter().for_each(|part| leaf.data.extend_from_slice(part));
        }
    }

    /// Writes the remaining nodes of the current tree, and returns its root page.
    fn end_tree(&mut self) -> u64 {
        self.write_leaf();
        let mut level = 0;
        loop {
            // Only the top level can have a single child, because `add_child` leaves two behind.
            match self.levels[level].children[..] {
                [(_, root)] => {
                    self.levels.clear();
                    return root;
                }
                ref children => self.write_branch(level, children.len()),
            }
            level += 1;
        }
    }

    fn write_leaf(&mut self) {
        let Leaf { first_key, mut elements, mut data, len } = std::mem::take(&mut self.leaf);
        let page = self.write_node(LEAF, elements.len(), len, |output| {
            let mut offset = (elements.len() * ELEMENT_BYTES) as u32;
            for &[flags, key_len, value_len] in &elements {
                let element = [flags, offset, key_len, value_len].map(u32::to_le_bytes);
                output.extend_from_slice(element.as_flattened());
                offset = offset + key_len + value_len - ELEMENT_BYTES as u32;
            }
            output.extend_from_slice(&data);
        });
        elements.clear();
        data.clear();
        self.leaf = Leaf { elements, data, ..Leaf::default() };
        self.add_child(0, first_key, page);
    }

    /// Adds a child to a level. Every branch gets at least two children, the last one of a level
    /// too, because bbolt panics when it rebalances the only child of a branch.
    fn add_child(&mut self, level: usize, first_key: Vec<u8>, page: u64) {
        if level == self.levels.len() {
            self.levels.push(Level::default());
        }
        let Level { children, len } = &mut self.levels[level];
        let was_overfull = HEADER_BYTES + *len > self.page_bytes;
        *len += ELEMENT_BYTES + first_key.len();
        children.push((first_key, page));
        let count = children.len();
        if was_overfull && count >= 4 {
            self.write_branch(level, count - 2);
        }
    }

    /// Writes a branch with the first `count` children of a level.
    fn write_branch(&mut self, level: usize, count: usize) {
        assert!(count >= 2, "a branch has at least two children");
        let mut children: Vec<_> = self.levels[level].children.drain(..count).collect();
        let len = children.iter().map(|(key, _)| ELEMENT_BYTES + key.len()).sum();
        self.levels[level].len -= len;
        let page = self.write_node(BRANCH, count, len, |output| {
            let mut offset = count * ELEMENT_BYTES;
            for (key, page) in &children {
                output.extend((offset as u32).to_le_bytes());
                output.extend((key.len() as u32).to_le_bytes());
                output.extend(page.to_le_bytes());
                offset = offset + key.len() - ELEMENT_BYTES;
            }
            children.iter().for_each(|(key, _)| output.extend_from_slice(key));
        });
        self.add_child(level + 1, children.swap_remove(0).0, page);
    }

    /// Writes a header, a body of `len` bytes and padding. Returns the first page.
    fn write_node(
        &mut self,
        kind: u16,
        count: usize,
        len: usize,
        body: impl FnOnce(&mut Vec<u8>),
    ) -> u64 {
        let (page, pages) = (self.next_page, (HEADER_BYTES + len).div_ceil(self.page_bytes));
        self.next_page += pages as u64;
        if !self.is_counting {
            let end = self.output.len() + pages * self.page_bytes;
            let count = u16::try_from(count).expect("the padding rule bounds a node's elements");
            self.output.extend(page.to_le_bytes());
            self.output.extend([kind, count].map(u16::to_le_bytes).as_flattened());
            self.output.extend((pages as u32 - 1).to_le_bytes());
            body(&mut self.output);
            self.output.resize(end, 0);
        }
        page
    }
}

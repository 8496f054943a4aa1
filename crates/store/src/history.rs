//! All versions of all keys that are still in memory, in the order in which they were made.

#[cfg(test)]
mod tests;

use bytes::Bytes;
use std::sync::Arc;

use values::Cache;

use crate::block::{Block, Home, Tail};
use crate::record::{self, Address, Link, NewRecord, Record};

/// Bits of an address for the index of a record in its block.
const INDEX_BITS: u32 = 6;
/// Bits of a block's number for the index in a page of one level.
const PAGE_BITS: u32 = if cfg!(test) { 1 } else { 4 };
const PAGE: usize = 1 << PAGE_BITS;
/// Bytes that a copy of a page counts as: each child's reference count is in memory of its own.
const PAGE_COPY_BYTES: usize = PAGE * 64;
/// Bytes of memory that a page takes, and a block beside its records, as `tests/store_memory.rs`
/// measures them.
const PAGE_BYTES: u64 = 280;
const BLOCK_BYTES: u64 = 176;
/// Versions of a key between two that have a skip link of their own.
const SKIP_STRIDE: u64 = if cfg!(test) { 2 } else { 8 };

/// The cost of looking at a record, in bytes: some lines of memory, one here and there.
pub(crate) const RECORD_BYTES: usize = 512;
/// So many records are asked for at once where many are looked at, so that the memory of one is
/// waited for while that of the others is.
pub(crate) const PREFETCH: usize = 8;

/// All records, found by address. A clone is O(1) and never changes.
///
/// A record is held for two reasons: while it is one of the *changes*, which begin with `first`, and
/// while it is *reachable*, that is, while a read may come to it through the tree and the links of newer
/// versions. Full blocks are found by number through a tree of pages. Numbers are never used again;
/// pages without blocks are freed.
#[derive(Clone, Debug, Default)]
pub(crate) struct History {
    root: Option<Arc<Page>>,
    /// Levels of pages above the one that leads to blocks.
    levels: u32,
    tail: Arc<Tail>,
    /// The number that the tail will have as a block.
    tail_number: u64,
    /// The oldest change that is still held.
    first: Address,
    /// The sizes of all reachable records.
    reachable: Sizes,
    /// Bytes of the pages, and of the blocks beside their records.
    structure_bytes: u64,
    /// Number of all tombstones ever pushed.
    deletions: u64,
    /// Bytes of the blocks that were repacked or removed, and of discarded values that no file has.
    discarded_bytes: u64,
    /// Bytes of the long values of all blocks that were filled since the history was loaded.
    sealed_value_bytes: u64,
    cache: Arc<Cache>,
}

/// The number and the bytes of some records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sizes {
    pub(crate) records: u64,
    /// Bytes of keys and values.
    pub(crate) bytes: u64,
    pub(crate) key_bytes: u64,
    /// The number of long values, and their bytes.
    pub(crate) long_values: u64,
    pub(crate) long_value_bytes: u64,
}

impl Sizes {
    fn new(key_len: usize, value_len: usize, is_long: bool) -> Sizes {
        let (key_bytes, value_bytes, long_values) =
            (key_len as u64, value_len as u64, is_long.into());
        let (bytes, long_value_bytes) = (key_bytes + value_bytes, long_values * value_bytes);
        Sizes { records: 1, bytes, key_bytes, long_values, long_value_bytes }
    }

    pub(crate) fn of(record: &Record<'_>) -> Sizes {
        Sizes::new(record.key.len(), record.value_len(), record.is_long)
    }

    pub(crate) fn of_new(new: &NewRecord<'_>) -> Sizes {
        Sizes::new(new.key.len(), new.value_len(), new.is_long())
    }

    pub(crate) fn add(&mut self, other: Sizes) {
        self.combine(other, |sum, part| sum + part);
    }

    pub(crate) fn subtract(&mut self, other: Sizes) {
        self.combine(other, |sum, part| sum - part);
    }

    fn combine(&mut self, other: Sizes, by: impl Fn(u64, u64) -> u64) {
        self.records = by(self.records, other.records);
        self.bytes = by(self.bytes, other.bytes);
        self.key_bytes = by(self.key_bytes, other.key_bytes);
        self.long_values = by(self.long_values, other.long_values);
        self.long_value_bytes = by(self.long_value_bytes, other.long_value_bytes);
    }
}

#[derive(Clone, Debug)]
enum Page {
    Pages([Option<Arc<Page>>; PAGE]),
    Blocks([Option<Block>; PAGE]),
}

impl Page {
    /// Returns the blocks of the first page that reaches this number or lies beyond it, and the number of its first place.
    /// This page is of `level`, and its first place has the number `start`.
    fn next_blocks(&self, level: u32, start: u64, from: u64) -> Option<(u64, &[Option<Block>])> {
        match self {
            _ if from >= start + (1 << (PAGE_BITS * (level + 1))) => None,
            Page::Blocks(blocks) => Some((start, blocks)),
            Page::Pages(pages) => pages.iter().zip(0..).find_map(|(page, nth)| {
                page.as_ref()?.next_blocks(level - 1, start + (nth << (PAGE_BITS * level)), from)
            }),
        }
    }
}

impl Address {
    pub(crate) fn new(block: u64, index: u64) -> Address {
        Address(block << INDEX_BITS | index)
    }

    pub(crate) fn block(self) -> u64 {
        self.0 >> INDEX_BITS
    }

    /// Returns a set bit for each record of a block that stands at this address or behind it.
    pub(crate) fn changes_in(self, block: u64) -> u64 {
        match block.cmp(&self.block()) {
            std::cmp::Ordering::Less => 0,
            std::cmp::Ordering::Equal => u64::MAX << self.index(),
            std::cmp::Ordering::Greater => u64::MAX,
        }
    }

    /// Returns the index of the record in its block.
    pub(crate) fn index(self) -> usize {
        (self.0 & ((1 << INDEX_BITS) - 1)) as usize
    }
}

impl History {
    /// Returns an empty history, whose long values are in this cache.
    pub(crate) fn new(cache: &Arc<Cache>) -> History {
        History { cache: Arc::clone(cache), ..History::default() }
    }

    /// Returns an empty history whose addresses follow those of this one, so that no cache or file
    /// mistakes a new record for an old one.
    pub(crate) fn emptied(&self) -> History {
        let (number, cache) = (self.tail_number + 1, Arc::clone(&self.cache));
        let History { sealed_value_bytes, deletions, .. } = *self;
        let discarded_bytes = self.discarded_bytes + self.reachable.bytes;
        History { cache, discarded_bytes, sealed_value_bytes, ..History::default() }.with_tail(
            Address::new(number, 0),
            deletions,
            number,
            Tail::default(),
        )
    }

    pub(crate) fn cache(&self) -> &Arc<Cache> {
        &self.cache
    }

    /// Returns the address of the oldest change.
    pub(crate) fn first(&self) -> Address {
        self.first
    }

    /// Returns the address that the next record will get.
    pub(crate) fn end(&self) -> Address {
        Address::new(self.tail_number, self.tail.records())
    }

    /// Returns the bytes of key and value of all reachable records.
    pub(crate) fn bytes(&self) -> u64 {
        self.reachable.bytes
    }

    /// Returns the sizes of all reachable records.
    pub(crate) fn sizes(&self) -> &Sizes {
        &self.reachable
    }

    pub(crate) fn structure_bytes(&self) -> u64 {
        self.structure_bytes
    }

    pub(crate) fn sealed_value_bytes(&self) -> u64 {
        self.sealed_value_bytes
    }

    pub(crate) fn discarded_bytes(&self) -> u64 {
        self.discarded_bytes
    }

    /// Returns the number of reachable records.
    pub(crate) fn reachable(&self) -> u64 {
        self.reachable.records
    }

    /// Returns the record, if it is still held.
    pub(crate) fn get(&self, at: Address) -> Option<Record<'_>> {
        let (bytes, home) = self.bytes_of(at)?;
        Some(Record::read(at, bytes, home))
    }

    /// Returns whether a read may come to a record.
    pub(crate) fn is_reachable(&self, at: Address) -> bool {
        if at.block() == self.tail_number {
            self.tail.is_reachable(at)
        } else {
            self.block(at).is_some_and(|block| block.is_reachable(at))
        }
    }

    /// Returns the key of a record, if it is still held.
    pub(crate) fn key(&self, at: Address) -> Option<&[u8]> {
        self.bytes_of(at).map(|(bytes, _)| record::key(bytes))
    }

    /// Does the same, with a key that keeps its block.
    pub(crate) fn share_key(&self, at: Address) -> Option<Bytes> {
        self.bytes_of(at).map(|(bytes, home)| home.share(record::key(bytes)))
    }

    /// Returns the number of changes before a record at its revision; 0 if it is not held any more.
    pub(crate) fn sub_revision(&self, at: Address) -> u64 {
        self.bytes_of(at).map_or(0, |(bytes, _)| record::sub_revision(bytes))
    }

    /// Has the processor load the beginnings of all these records at the same time.
    pub(crate) fn prefetch(&self, records: impl Iterator<Item = Address>) {
        let beginnings = records.filter_map(|at| self.bytes_of(at)?.0.first());
        std::hint::black_box(beginnings.fold(0, |all, byte| all ^ byte));
    }

    /// Returns the bytes of a record, and its block.
    #[inline]
    pub(crate) fn bytes_of(&self, at: Address) -> Option<(&[u8], Home<'_>)> {
        let (bytes, home, is_reachable) = if at.block() == self.tail_number {
            (self.tail.bytes_of(at)?, Home::Tail(&self.tail), self.tail.is_reachable(at))
        } else {
            let (bytes, home, is_reachable) = self.block(at)?.find(at)?;
            (bytes, Home::Block(home), is_reachable)
        };
        // A block is repacked later than its records become unreachable.
        (is_reachable || at >= self.first).then_some((bytes, home))
    }

    /// Returns the address after this one, whether a record has it already or not.
    pub(crate) fn next(&self, at: Address) -> Address {
        if at.index() as u64 + 1 == self.records(at) && at.block() != self.tail_number {
            Address::new(at.block() + 1, 0)
        } else {
            Address(at.0 + 1)
        }
    }

    pub(crate) fn push(&mut self, new: &NewRecord<'_>) {
        let at = self.end();
        let tail = Arc::make_mut(&mut self.tail);
        tail.push(at, new);
        self.reachable.add(Sizes::of_new(new));
        self.deletions += u64::from(new.version == 0);
        if tail.is_full() {
            let block = tail.seal(self.deletions, &self.cache);
            self.sealed_value_bytes += block.values().map_or(0, |values| values.bytes_of(u64::MAX));
            self.tail_number += 1;
            self.set(at.block(), Some(block));
            self.repack(at);
        }
    }

    /// Notes that the record with a long value at this address was overwritten or deleted.
    pub(crate) fn supersede(&mut self, at: Address) {
        if at.block() == self.tail_number {
            Arc::make_mut(&mut self.tail).supersede(at);
        } else if let Some(values) = self.block(at).and_then(Block::values) {
            values.supersede(at.index());
        }
    }

    /// Lets a block use the newest file that has all its needed values, so that the older ones can go.
    /// Returns false if an even newer one lacks values that are still to be swept.
    pub(crate) fn adopt(&mut self, number: u64) -> bool {
        let Some(block) = self.block(Address::new(number, 0)) else { return true };
        let Some(values) = block.values() else { return true };
        let newest = values.newest_with(block.reachable() | self.first.changes_in(number));
        let is_done = !newest.has_successor();
        if !Arc::ptr_eq(values, newest) {
            let (mut block, newest) = (block.clone(), Arc::clone(newest));
            block.set_values(Some(newest));
            self.set(number, Some(block));
        }
        is_done
    }

    /// Returns the links of a new version to the older ones of its key, the last of which is `prev`.
    /// They are the same however far the versions up to the `compacted` revision were swept.
    ///
    /// Each version links to the one before, and skips to the last *station* before it; every
    /// [`SKIP_STRIDE`]-th version is a station. A station skips to the station before, or, if the next
    /// two skips from there are equally long, to where these end (Myers, "An applicative random-access
    /// stack", 1983). So any version is found in O(log versions) hops, and only a station has to look
    /// at three old records.
    pub(crate) fn link(&self, prev: &Record<'_>, compacted: i64) -> Link {
        let Some(before) = prev.link else {
            return Link { prev: prev.at, skip: prev.at, depth: 1 };
        };
        let depth = before.depth + 1;
        let skip = if before.depth.is_multiple_of(SKIP_STRIDE) {
            prev.at
        } else if depth.is_multiple_of(SKIP_STRIDE) {
            self.far_skip(before.skip, compacted).unwrap_or(before.skip)
        } else {
            before.skip
        };
        Link { prev: prev.at, skip, depth }
    }

    /// Returns where two skips from a station end, if they are equally long and lead to records that
    /// no sweep removes yet.
    fn far_skip(&self, near: Address, compacted: i64) -> Option<Address> {
        let near = self.get(near)?;
        let middle = self.get(near.link?.skip)?;
        let far = self.get(middle.link?.skip)?;
        let is_equally_long = near.depth() - middle.depth() == middle.depth() - far.depth();
        (is_equally_long && far.mod_revision > compacted).then_some(far.at)
    }

    /// Returns the last version before `bound` of the key whose newest version is given.
    pub(crate) fn version_before(&self, newest: Address, bound: Address) -> Option<Record<'_>> {
        let mut at = newest;
        while at >= bound {
            let link = self.get(at)?.link?;
            at = if link.skip >= bound { link.skip } else { link.prev };
        }
        self.get(at)
    }

    /// Returns the first version from an address on of the key whose newest version is given, and is not before.
    pub(crate) fn first_version_from(&self, newest: Address, from: Address) -> Address {
        let mut at = newest;
        while let Some(link) = self.get(at).and_then(|record| record.link)
            && link.prev >= from
        {
            at = if link.skip >= from { link.skip } else { link.prev };
        }
        at
    }

    /// Returns the address of the first change at or after a revision.
    pub(crate) fn find(&self, revision: i64) -> Address {
        let is_before = |block, index| {
            let record = self.get(Address::new(block, index));
            record.is_some_and(|record| record.mod_revision < revision)
        };
        // In the last block that begins before the revision. The first one begins in its middle.
        let first = self.first;
        let block = partition(first.block() + 1, self.tail_number + 1, |n| is_before(n, 0)) - 1;
        let start = first.max(Address::new(block, 0));
        let records = self.records(start);
        let index = partition(start.index() as u64, records, |index| is_before(block, index));
        if index == records && block != self.tail_number {
            Address::new(block + 1, 0)
        } else {
            Address::new(block, index)
        }
    }

    /// Returns the number of tombstones from this change on.
    pub(crate) fn deletions_from(&self, at: Address) -> u64 {
        let later = self.block(at).map_or(0, |block| self.deletions - block.deletions());
        let records = at.index() as u64..self.records(at);
        let here = records.filter_map(|index| self.get(Address::new(at.block(), index)));
        later + here.filter(Record::is_tombstone).count() as u64
    }

    /// Drops the oldest change. Returns the bytes that were copied, as [`History::discard`] does.
    pub(crate) fn pop(&mut self) -> usize {
        if self.first >= self.end() {
            return 0;
        }
        let at = self.first;
        self.first = self.next(at);
        self.repack(at)
    }

    /// Makes a record unreachable. Returns the bytes that were copied for this, because a clone of the
    /// history still has them or because a block was repacked.
    pub(crate) fn discard(&mut self, at: Address) -> usize {
        let Some(record) = self.get(at) else { return 0 };
        let sizes = Sizes::of(&record);
        if at.block() == self.tail_number {
            if !self.tail.is_reachable(at) {
                return 0;
            }
            self.reachable.subtract(sizes);
            let copied = if Arc::get_mut(&mut self.tail).is_none() { self.tail.len() } else { 0 };
            Arc::make_mut(&mut self.tail).discard(at);
            return copied;
        }
        if !self.is_reachable(at) {
            return 0;
        }
        let Some((block, copied)) = self.block_mut(at.block()) else { return 0 };
        block.discard(at);
        let long_values = block.values().filter(|_| sizes.long_values > 0);
        if long_values.is_some_and(|values| values.forget(at.index())) {
            self.charge_readers(at, sizes.long_value_bytes);
        }
        self.reachable.subtract(sizes);
        size_of::<Block>() + copied + self.repack(at)
    }

    /// Repacks the block of a record if half of it is neither a change nor reachable. Returns the bytes
    /// that were verified or copied.
    fn repack(&mut self, at: Address) -> usize {
        let passed = !self.first.changes_in(at.block());
        let Some(block) = self.block(at) else { return 0 };
        let Some(smaller) = block.without(!block.reachable() & passed) else { return 0 };
        let len = block.len();
        self.charge_readers(at, block.release(&self.cache));
        if smaller.is_empty() {
            return self.set(at.block(), None);
        }
        len + smaller.len() + self.set(at.block(), Some(smaller))
    }

    /// Notes that only older views still need so many bytes of a record's block.
    fn charge_readers(&mut self, at: Address, bytes: u64) {
        self.discarded_bytes += bytes;
        self.cache.retention.charge(at.block(), bytes);
    }

    /// Drops the blocks before that of a record, from the copy of a reader that has passed them.
    pub(crate) fn drop_before(&mut self, at: Address) {
        let numbers = self.blocks().map(|(number, _)| number);
        for number in numbers.take_while(|number| *number < at.block()).collect::<Vec<_>>() {
            self.set(number, None);
        }
    }

    /// Returns the number of records that the block of this address was made with, or that the tail has.
    fn records(&self, at: Address) -> u64 {
        if at.block() == self.tail_number {
            self.tail.records()
        } else {
            self.block(at).map_or(0, Block::records)
        }
    }

    /// Returns all full blocks with their numbers, ascending.
    pub(crate) fn blocks(&self) -> impl Iterator<Item = (u64, &Block)> {
        let from = |number| self.root.as_deref()?.next_blocks(self.levels, 0, number);
        let pages = std::iter::successors(from(0), move |(start, _)| from(start + PAGE as u64));
        pages.flat_map(|(start, blocks)| {
            // The memory of one is waited for while that of the others is.
            let heads = blocks.iter().flatten().map(|block| block.records() ^ block.len() as u64);
            std::hint::black_box(heads.fold(0, |all, head| all ^ head));
            (start..).zip(blocks).filter_map(|(number, block)| Some((number, block.as_ref()?)))
        })
    }

    /// Returns the block that is being filled, and the number that it will have.
    pub(crate) fn tail(&self) -> (u64, &Tail) {
        (self.tail_number, &self.tail)
    }

    /// Returns the number of all tombstones ever pushed.
    pub(crate) fn deletions(&self) -> u64 {
        self.deletions
    }

    /// Gives an empty history its tail, and its oldest change at `first`. What is reachable is to be
    /// counted.
    pub(crate) fn with_tail(
        self,
        first: Address,
        deletions: u64,
        number: u64,
        tail: Tail,
    ) -> History {
        let tail = Arc::new(tail);
        // As many as were needed for the block before: without them a block would be taken for another one.
        let is_enough = |levels: &u32| number.saturating_sub(1) >> (PAGE_BITS * (levels + 1)) == 0;
        let levels = (0..).find(is_enough).expect("64 bits have an end");
        History { levels, tail, tail_number: number, first, deletions, ..self }
    }

    /// Adds a full block. Returns false, and changes nothing, if it cannot stand there. What is reachable is
    /// to be counted.
    pub(crate) fn add(&mut self, number: u64, block: Block) -> bool {
        let is_free = number < self.tail_number && self.block(Address::new(number, 0)).is_none();
        let fits = is_free && block.deletions() <= self.deletions;
        if fits {
            self.set(number, Some(block));
        }
        fits
    }

    /// Counts reachable records of a tail or of blocks that were added.
    pub(crate) fn count_reachable(&mut self, sizes: Sizes) {
        self.reachable.add(sizes);
    }

    /// Returns the full block that a record is in, unless it is gone.
    #[inline]
    pub(crate) fn block(&self, at: Address) -> Option<&Block> {
        let number = at.block();
        if number >= self.tail_number {
            return None;
        }
        let mut page = self.root.as_deref()?;
        for level in (1..=self.levels).rev() {
            match page {
                Page::Pages(pages) => page = pages[child(number, level)].as_deref()?,
                Page::Blocks(_) => return None,
            }
        }
        match page {
            Page::Blocks(blocks) => blocks[child(number, 0)].as_ref(),
            Page::Pages(_) => None,
        }
    }

    /// Returns a full block for a change, and the bytes of the pages that were copied for that.
    fn block_mut(&mut self, number: u64) -> Option<(&mut Block, usize)> {
        let (mut page, mut copied) = (self.root.as_mut()?, 0);
        for level in (0..=self.levels).rev() {
            copied += if Arc::get_mut(page).is_none() { PAGE_COPY_BYTES } else { 0 };
            match Arc::make_mut(page) {
                Page::Pages(pages) => page = pages[child(number, level)].as_mut()?,
                Page::Blocks(blocks) => return Some((blocks[child(number, 0)].as_mut()?, copied)),
            }
        }
        None
    }

    /// Puts a block into its place, or frees the place. Returns the bytes of the pages that were copied.
    fn set(&mut self, number: u64, block: Option<Block>) -> usize {
        while number >> (PAGE_BITS * (self.levels + 1)) != 0 {
            self.levels += 1;
            if let Some(below) = self.root.take() {
                let mut pages = [const { None }; PAGE];
                pages[0] = Some(below);
                self.root = Some(Arc::new(Page::Pages(pages)));
                self.structure_bytes += PAGE_BYTES;
            }
        }
        set(&mut self.root, self.levels, (number, block), &mut self.structure_bytes)
    }
}

/// Puts a block below a page, or removes it and the pages that are empty then. Returns the bytes of the
/// pages that were copied.
fn set(
    page: &mut Option<Arc<Page>>,
    level: u32,
    (number, block): (u64, Option<Block>),
    structure_bytes: &mut u64,
) -> usize {
    let at = child(number, level);
    let empty = || match level {
        0 => Arc::new(Page::Blocks([const { None }; PAGE])),
        _ => Arc::new(Page::Pages([const { None }; PAGE])),
    };
    *structure_bytes += PAGE_BYTES * u64::from(page.is_none());
    let shared = page.get_or_insert_with(empty);
    let mut copied = if Arc::get_mut(shared).is_none() { PAGE_COPY_BYTES } else { 0 };
    let is_empty = match Arc::make_mut(shared) {
        Page::Blocks(blocks) => {
            *structure_bytes += BLOCK_BYTES * u64::from(block.is_some());
            *structure_bytes -= BLOCK_BYTES * u64::from(blocks[at].is_some());
            blocks[at] = block;
            blocks.iter().all(Option::is_none)
        }
        Page::Pages(pages) => {
            copied += set(&mut pages[at], level - 1, (number, block), structure_bytes);
            pages.iter().all(Option::is_none)
        }
    };
    if is_empty {
        *page = None;
        *structure_bytes -= PAGE_BYTES;
    }
    copied
}

/// Returns which child of a page at this level leads to the block.
fn child(number: u64, level: u32) -> usize {
    (number >> (PAGE_BITS * level)) as usize % PAGE
}

/// Returns the first number from `low` on for which `is_before` is false; `high` if there is none.
fn partition(mut low: u64, mut high: u64, is_before: impl Fn(u64) -> bool) -> u64 {
    while low < high {
        let middle = low + (high - low) / 2;
        if is_before(middle) {
            low = middle + 1;
        } else {
            high = middle;
        }
    }
    low
}

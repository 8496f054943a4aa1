//! The contents of a store in parts that can be kept on disk, and the way back.
//!
//! A [`Checkpoint`] is a store at one moment, without what was compacted. It follows from the commands that
//! were applied, and from nothing else: two stores that applied the same ones have the same checkpoint to
//! the bit, whenever either was swept, and whether it was restored from an earlier checkpoint.
//!
//! Nearly all of it is full *blocks* of records. A block never changes, but its records die one by one. So
//! whoever keeps a block needs to write it once, and later only which of its records are still reachable
//! ([`CheckpointBlock::reachable`]). All that is not in full blocks is the [`Remainder`].

use std::fmt;
use std::sync::Arc;

use bytes::Bytes;
use hash64::Hasher;
use values::{Cache, Value};

use crate::block::{Block, EncodedBlock, Home, Tail};
use crate::command::{LeaseGrant, LeaseId};
use crate::cost_limits::CostLimits;
use crate::history::{History, Sizes};
use crate::jobs::{RunJobs, run_in_order};
use crate::leases::Leases;
use crate::long_values::ValueSection;
use crate::prefix_quotas::{Amount, Quota, Quotas};
use crate::record::{Address, KeyPointer, Record};
use crate::store::Store;
use crate::tree::Tree;
use crate::view::View;

/// The end of block numbers: none comes near it.
const BLOCK_NUMBER_END: u64 = 1 << 56;

/// A store as it was when [`Store::freeze`] was called. It shares its memory.
#[derive(Debug)]
pub struct Frozen(Store);

/// The contents of a store at one moment.
#[derive(Debug)]
pub struct Checkpoint(pub(crate) View);

/// A full block of a checkpoint.
#[derive(Clone, Copy, Debug)]
pub struct CheckpointBlock<'a> {
    number: u64,
    pub(crate) block: &'a Block,
    /// The records that are needed.
    pub(crate) records: u64,
    /// Copies of the block's own: a look into each block of a large store costs a miss of the processor's cache.
    reachable: u64,
    digest: u64,
    encoded_len: usize,
    value_bytes: u64,
    is_known_corrupt: bool,
}

/// All of a checkpoint that is not in full blocks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Remainder {
    /// The store's revision.
    pub revision: i64,
    /// The compacted revision; -1 if nothing was ever compacted.
    pub compacted: i64,
    /// See [`View::bump_revision`].
    pub bump_revision: i64,
    /// Number of all deletions of keys so far.
    pub deletions: u64,
    /// Address of the oldest change.
    pub first_change: u64,
    /// The number that the block that is being filled will have.
    pub next_block: u64,
    /// The records of that block: less than 16 KiB.
    pub records: Bytes,
    /// The end of each of these records.
    pub record_ends: Vec<u32>,
    /// The long values of these records, one after the other: less than 256 KiB.
    /// A missing one is zeros.
    pub values: Bytes,
    /// The addresses of the missing values that are still needed.
    pub lost: Vec<u64>,
    /// The reachable ones among these records: bit i stands for record i.
    pub reachable: u64,
    /// All leases, ascending by id, with the time-to-live of each in seconds.
    pub leases: Vec<(LeaseId, i64)>,
    /// All quotas, ascending by prefix, with the usage of each.
    pub quotas: Vec<(Quota, Amount)>,
}

/// Returns the smallest and the largest key in encoded blocks, one after the other, if there are any that can be
/// read.
pub fn key_range(mut blocks: &[u8]) -> Option<(Bytes, Bytes)> {
    let mut range: Option<(&[u8], &[u8])> = None;
    while let Some(block) = EncodedBlock::take(&mut blocks) {
        for key in block.keys() {
            let (first, last) = range.unwrap_or((key, key));
            range = Some((first.min(key), last.max(key)));
        }
    }
    range.map(|(first, last)| (Bytes::copy_from_slice(first), Bytes::copy_from_slice(last)))
}

/// Reads a checkpoint back: first the blocks, in any order, then the rest.
#[derive(Debug)]
pub struct Restore {
    history: History,
    /// The history of a store that is in memory already.
    beside: History,
    leases: Leases,
    quotas: Quotas,
    revision: i64,
    compacted: i64,
    bump_revision: i64,
    versions: Versions,
}

/// Blocks that [`Restore::decode`] has read, and that are yet to be added.
#[derive(Debug, Default)]
pub struct DecodedBlocks {
    blocks: Vec<(u64, Block)>,
    versions: Versions,
}

/// The reachable versions of some blocks.
#[derive(Debug, Default)]
struct Versions {
    all: Vec<KeyPointer>,
    /// The versions before these, as far as they have any.
    superseded: Vec<Address>,
    /// The versions that have a lease.
    leased: Vec<(LeaseId, Address)>,
    sizes: Sizes,
}

/// These bytes are no part of a checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Malformed;

impl Frozen {
    pub(crate) fn new(store: Store) -> Frozen {
        Frozen(store)
    }

    /// Does a part of the work of [`Frozen::checkpoint`], as [`Store::sweep`] does. Returns whether more is left.
    pub fn sweep(&mut self, bytes_max: usize) -> bool {
        self.0.sweep(bytes_max)
    }

    /// Removes what was compacted, as far as the store had not done so. This may take as long as the store
    /// itself takes for it.
    pub fn checkpoint(mut self) -> Checkpoint {
        while self.0.sweep(usize::MAX) {}
        Checkpoint(self.0.view())
    }
}

impl Checkpoint {
    /// Returns all full blocks that have records which are needed, ascending by number.
    pub fn blocks(&self) -> impl Iterator<Item = CheckpointBlock<'_>> {
        let history = &self.0.history;
        let blocks = history.blocks().map(|(number, block)| {
            let (reachable, digest) = (block.reachable(), block.digest());
            let records = reachable | history.first().changes_in(number);
            let encoded_len = block.encoded_len(records);
            let is_known_corrupt = block.is_known_corrupt();
            CheckpointBlock {
                number,
                block,
                records,
                reachable,
                digest,
                encoded_len,
                value_bytes: block.values().map_or(0, |values| values.bytes_of(records)),
                is_known_corrupt,
            }
        });
        blocks.filter(|block| block.block.held(block.records).next().is_some())
    }

    /// Returns all that is not in full blocks.
    pub fn remainder(&self) -> Remainder {
        let history = &self.0.history;
        let (next_block, tail) = history.tail();
        let (records, ends) = tail.parts();
        let (mut values, mut lost) = (Vec::new(), Vec::new());
        for value in tail.values() {
            match value {
                Value::Read(bytes) => values.extend_from_slice(&bytes),
                Value::Unread(missing) => {
                    values.resize(values.len() + missing.stub.len as usize, 0);
                    lost.extend(history.get(Address(missing.address)).map(|it| it.at.0));
                }
            }
        }
        Remainder {
            revision: self.0.revision,
            compacted: self.0.compacted,
            bump_revision: self.0.bump_revision,
            deletions: history.deletions(),
            first_change: history.first().0,
            next_block,
            records: Bytes::copy_from_slice(records),
            record_ends: ends.iter().map(|&end| end as u32).collect(),
            values: values.into(),
            lost,
            reachable: tail.reachable(),
            leases: self.0.leases().map(|lease| (lease.id, lease.ttl)).collect(),
            quotas: self.0.quotas().map(|(quota, used)| (quota.clone(), used)).collect(),
        }
    }

    /// Returns [`View::memory`] of a store that is restored from this checkpoint.
    pub fn memory(&self) -> u64 {
        self.0.memory()
    }

    /// Returns [`Store::sealed_value_bytes`] of the store that was frozen.
    pub fn sealed_value_bytes(&self) -> u64 {
        self.0.history.sealed_value_bytes()
    }

    /// Returns false if the records of the [`Remainder`] have changed in memory since they were written.
    pub fn is_remainder_intact(&self) -> bool {
        let (number, tail) = self.0.history.tail();
        tail.is_intact() && tail.are_values_intact(number)
    }

    /// Returns a hash of everything that was ever applied and of what is left of it. It costs a few steps
    /// for each block, not for each record.
    pub fn digest(&self) -> u64 {
        self.digest_of(self.blocks())
    }

    /// Returns the same, for somebody who has all [`Checkpoint::blocks`] already.
    pub fn digest_of<'a>(&self, blocks: impl Iterator<Item = CheckpointBlock<'a>>) -> u64 {
        let View { history, leases, revision, compacted, .. } = &self.0;
        let (next_block, tail) = history.tail();
        let mut hasher = Hasher::new(next_block);
        hasher.word(*revision as u64).word(*compacted as u64);
        hasher.word(history.deletions()).word(history.first().0);
        hasher.word(tail.digest()).word(tail.reachable());
        for CheckpointBlock { number, records, reachable, digest, .. } in blocks {
            hasher.word(number).word(digest).word(records).word(reachable);
        }
        for lease in leases.iter() {
            hasher.word(lease.id.0 as u64).word(lease.ttl as u64);
        }
        for (Quota { prefix, max }, used) in self.0.quotas() {
            hasher.bytes(prefix).word(max.keys).word(max.bytes).word(used.keys).word(used.bytes);
        }
        if self.0.bump_revision != 0 {
            hasher.word(self.0.bump_revision as u64);
        }
        hasher.finish()
    }
}

impl CheckpointBlock<'_> {
    /// Returns the number of the block. Later blocks have greater numbers.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Returns the records that reads can come to: bit i stands for record i.
    pub fn reachable(&self) -> u64 {
        self.reachable
    }

    /// Returns whether an earlier verification has found the block corrupt. Hashes nothing.
    pub fn is_known_corrupt(&self) -> bool {
        self.is_known_corrupt
    }

    /// Hashes the block. Returns false if memory has changed since its records were written.
    pub fn is_intact(&self) -> bool {
        self.block.is_intact()
    }

    /// Returns the number of bytes that [`CheckpointBlock::encode`] writes.
    pub fn encoded_len(&self) -> usize {
        self.encoded_len
    }

    /// Returns the bytes of the long values of the records that are needed now.
    pub fn value_bytes(&self) -> u64 {
        self.value_bytes
    }

    /// Appends the block to these bytes, with those records that are needed now.
    pub fn encode(&self, to: &mut Vec<u8>) {
        self.block.encode(self.number, self.records, to);
    }
}

impl Restore {
    /// Begins with the remainder. The store's long values will be in this cache.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn new(remainder: &Remainder, cache: &Arc<Cache>) -> Result<Restore, Malformed> {
        let Remainder { revision, compacted, deletions, next_block, reachable, .. } = *remainder;
        let first = Address(remainder.first_change);
        let ends = remainder.record_ends.iter().map(|&end| end as usize);
        let tail = Tail::restore(
            next_block,
            (&remainder.records, &remainder.values),
            ends,
            reachable,
            cache,
        );
        let tail = tail.filter(|_| {
            revision >= 1
                && compacted <= revision
                && next_block < BLOCK_NUMBER_END
                && first.block() <= next_block
        });
        let tail = tail.ok_or(Malformed)?;
        let mut leases = Leases::default();
        for &(id, ttl) in &remainder.leases {
            let is_sound = id != LeaseId(0) && (1..=LeaseGrant::TTL_MAX).contains(&ttl);
            if !is_sound || !leases.add(id, ttl) {
                return Err(Malformed);
            }
        }
        let mut versions = Versions::default();
        for index in 0..tail.records() {
            let at = Address::new(next_block, index);
            if let Some(bytes) = tail.bytes_of(at).filter(|_| tail.is_reachable(at)) {
                versions.push(at, bytes);
            }
        }
        let history = History::new(cache).with_tail(first, deletions, next_block, tail);
        if !remainder.quotas.is_sorted_by(|a, b| a.0.prefix < b.0.prefix) {
            return Err(Malformed);
        }
        let (beside, quotas) = (History::default(), Quotas::new(&remainder.quotas));
        let bump_revision = remainder.bump_revision;
        Ok(Restore {
            history,
            beside,
            leases,
            quotas,
            revision,
            compacted,
            bump_revision,
            versions,
        })
    }

    /// Lets the new store share with this one the blocks that both have: it takes memory for the others only.
    pub fn share_with(&mut self, view: &View) {
        self.beside = view.history.clone();
    }

    /// Decodes and adds one block, which is followed by its long values. These stay in memory.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn take_block(&mut self, from: &mut &[u8], reachable: u64) -> Result<(), Malformed> {
        let mut block = *from;
        let len: usize =
            EncodedBlock::take(from).ok_or(Malformed)?.stubs().map(|it| it.1.len as usize).sum();
        let file = Arc::new(Bytes::copy_from_slice(from.split_off(..len).ok_or(Malformed)?));
        let values = ValueSection { file, range: 0..len as u64, lost: Vec::new() };
        self.add(self.decode(&mut block, &[reachable], Some(values))?)
    }

    /// Takes the next blocks out of `from`: some that [`CheckpointBlock::encode`] wrote, for this
    /// checkpoint or an earlier one. `reachable` has this checkpoint's value for each, which is 0 if
    /// it no longer has the block. Their long values (`values`) are not read. Several threads may
    /// do this at once.
    ///
    /// # Errors
    /// [`Malformed`].
    pub fn decode(
        &self,
        from: &mut &[u8],
        reachable: &[u64],
        mut values: Option<ValueSection>,
    ) -> Result<DecodedBlocks, Malformed> {
        let mut decoded = DecodedBlocks::default();
        for &reachable in reachable {
            let encoded = EncodedBlock::take(from).ok_or(Malformed)?;
            let number = encoded.number;
            let needed = reachable | encoded.all() & self.history.first().changes_in(number);
            if needed & !encoded.held != 0 {
                return Err(Malformed);
            }
            let values = ValueSection::take(values.as_mut(), &encoded, self.history.cache())?;
            if needed == 0 {
                continue;
            }
            let other = self.beside.block(Address::new(number, 0));
            let shared = other.and_then(|other| encoded.shared_with(other, needed, reachable));
            let mut block = shared.unwrap_or_else(|| encoded.block(needed, reachable));
            block.set_values(values);
            for (index, bytes) in block.held(reachable) {
                decoded.versions.push(Address::new(number, index as u64), bytes);
            }
            decoded.blocks.push((number, block));
        }
        Ok(decoded)
    }

    /// Adds decoded blocks.
    ///
    /// # Errors
    /// [`Malformed`]. The store then lacks the keys of all these blocks.
    pub fn add(&mut self, decoded: DecodedBlocks) -> Result<(), Malformed> {
        if !decoded.blocks.into_iter().all(|(number, block)| self.history.add(number, block)) {
            return Err(Malformed);
        }
        self.versions.append(decoded.versions);
        Ok(())
    }

    /// Returns the store, once it has all blocks.
    ///
    /// # Errors
    /// [`Malformed`] if a key has two newest versions, or a lease that does not exist.
    pub fn finish(self) -> Result<Store, Malformed> {
        self.finish_with(&run_in_order)
    }

    /// Does the same, and has `run` do the work of building the index.
    ///
    /// # Errors
    /// Those of [`Restore::finish`].
    pub fn finish_with(self, run: RunJobs<'_>) -> Result<Store, Malformed> {
        let Restore { mut history, quotas, revision, compacted, bump_revision, .. } = self;
        let Versions { all: mut versions, mut superseded, leased, sizes } = self.versions;
        history.count_reachable(sizes);
        // The stable sort is fast for the long ascending runs that files yield.
        run(vec![
            Box::new(|| versions.sort_by_key(|version| version.at())),
            Box::new(|| superseded.sort_unstable()),
        ]);
        let (mut superseded, mut live) = (superseded.into_iter().peekable(), sizes);
        versions.retain(|version| {
            while superseded.next_if(|prev| *prev < version.at()).is_some() {}
            let is_newest = superseded.peek() != Some(&version.at());
            if !is_newest || !version.is_live() {
                history.get(version.at()).inspect(|record| live.subtract(Sizes::of(record)));
            }
            is_newest
        });
        let tree = Tree::build(&history, &versions, run).ok_or(Malformed)?;
        let mut leases = self.leases;
        for (lease, at) in leased {
            if versions.binary_search_by_key(&at, |version| version.at()).is_ok() {
                leases.get(lease).ok_or(Malformed)?;
                leases.attach(lease, at);
            }
        }
        let cost_limits = CostLimits::default();
        let tally = crate::Tally::default();
        let view = View {
            tree,
            history,
            live,
            leases,
            quotas,
            revision,
            compacted,
            bump_revision,
            cost_limits,
            tally,
        };
        Ok(Store::restored(view))
    }
}

impl Versions {
    fn push(&mut self, at: Address, bytes: &[u8]) {
        let record = Record::read(at, bytes, Home::Nowhere);
        self.all.push(KeyPointer::new(at, !record.is_tombstone()));
        self.superseded.extend(record.link.map(|link| link.prev));
        if record.lease != 0 {
            self.leased.push((LeaseId(record.lease), at));
        }
        self.sizes.add(Sizes::of(&record));
    }

    fn append(&mut self, other: Versions) {
        self.all.extend(other.all);
        self.superseded.extend(other.superseded);
        self.leased.extend(other.leased);
        self.sizes.add(other.sizes);
    }
}

impl fmt::Display for Malformed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the checkpoint contains malformed store data")
    }
}

impl std::error::Error for Malformed {}

#[cfg(test)]
mod tests;

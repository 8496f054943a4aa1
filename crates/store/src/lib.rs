//! The multi-version key-value state machine.
//!
//! # Model
//!
//! The store maps keys to values and remembers what it was: each applied [`Command`] that changes
//! at least one key moves the store's one [`Revision`] up by one, and a read may name any revision
//! that was not compacted. [`Store`] is the one writer. [`Store::view`] gives a [`View`], the store
//! as it is at that moment: O(1) to take, readable on any thread, never changed again, and in
//! nobody's way.
//!
//! All versions of all keys are records of a history ordered by time, which [`View::changes`] reads. A
//! copy-on-write B+tree points to the newest version of each key, and each version to the one before
//! it. A key is *live* if its newest version is no tombstone. Nodes of the tree count the live keys below
//! them, so counting a range costs no more than finding its ends. A value is read only where its bytes
//! are needed.
//!
//! Keys and short values are always in memory. A *long value* is not in its record: the crate
//! [`values`] keeps it, and may evict it once a checkpoint has it. A result then holds a reference,
//! which its receiver reads ([`HasValues`]). A command that needs such a value waits
//! ([`Store::take_request`]).
//!
//! [`Store::freeze`] is the beginning of a [`Checkpoint`]: the store in parts that can be kept on disk, and
//! from which [`Restore`] makes it again.
//!
//! # What always holds
//!
//! - Applying is a total function of the state and the command: nothing panics it, and every
//!   member that applies the same commands responds the same, refusals included.
//! - A command that is refused has changed nothing. A short one is checked before its first change.
//!   A long one is applied in slices to a copy of the store ([`Store::begin`]).
//! - What a command may cost is bounded ([`CostLimits`]), by what the store holds and not by how a member
//!   holds it, so that all refuse alike. Whether its response is wanted changes nothing but the
//!   response.
//! - All changes of one command have one revision. Of those of one key reads show the last; the history
//!   holds them all.
//! - A compaction takes effect at once for all reads. [`Store::sweep`] frees the memory later, in
//!   steps as small as the caller wants. When the sweeps run changes no response but
//!   [`View::bytes`]. What the compacted revision itself still shows, and the changes made at it,
//!   deletions included, stay until a later compaction.
//!
//! # Never
//!
//! The store never reads a clock, draws a random number, or iterates in an order that depends on
//! anything but its contents. Only the methods that say so wait for a disk. It keeps no reference to
//! the buffer that a request came in.
//!
//! A *lease* has an id and any number of keys, which are deleted when it is revoked. The store has no clock: when a lease
//! has expired somebody else knows, and has it revoked.
//!
//! A [`Quota`] limits the live keys below a prefix. A command is refused if its net effect raises
//! their number or size beyond that limit.

mod block;
mod browsing;
mod changes;
mod check;
mod checkpoint;
mod command;
mod command_values;
mod copying;
mod cost;
mod cost_limits;
mod export;
mod history;
mod import;
mod invariants;
mod jobs;
mod lazy;
mod leases;
mod long_command;
mod long_values;
mod model;
mod orders;
mod outcome;
mod prefix_quotas;
mod preflight;
mod quota;
mod record;
mod selection;
mod sorted_map;
mod span;
mod store;
mod tree;
mod value;
mod value_order;
mod versions;
mod view;
mod write_txn;

pub use crate::quota::PUT_QUOTA_BYTES;
pub use crate::store::{SWEEP_BYTES, Store};
pub use browsing::{RevisionEnd, VersionRef};
pub use changes::{ChangeRef, Changes};
pub use checkpoint::{
    Checkpoint, CheckpointBlock, DecodedBlocks, Frozen, Malformed, Remainder, Restore, key_range,
};
pub use command::{
    Command, Compact, Compare, CompareResult, CompareTarget, DeleteRange, KeyValue, LeaseGrant,
    LeaseId, LeaseRevoke, Limits, Op, Operand, Put, Range, Refusal, Revision, SortOrder,
    SortTarget, Txn,
};
pub use command_values::{CommandValues, ValueRequest};
pub use cost::Cost;
pub use cost_limits::{BYTES_PER_KEY, CostLimits};
pub use export::{Export, Version};
pub use import::{Import, ImportError, Imported};
pub use jobs::{Job, RunJobs, map_as_jobs, run_in_order};
pub use lazy::{LazyKeys, LazyOutcome};
pub use leases::Lease;
pub use long_command::LongOutcome;
pub use long_values::{Moves, ValueSection, Warming, block_of, stored_versions};
pub use model::{Model, Savepoint};
pub use orders::Orders;
pub use outcome::{Change, OpOutcome, Outcome, RangeResult, TxnOutcome};
pub use prefix_quotas::{Amount, QUOTA_PREFIX_BYTES_MAX, QUOTAS_MAX, Quota};
pub use record::Address;
pub use selection::{SORTED_KEY_BYTES, Selection};
pub use span::Span;
pub use values::{
    Cache, CompressedFile, Compression, Compressor, HasValues, HeaderPlace, Hold, LocalCopies,
    PeerValues, Peers, Purpose, ReadError, Scratch, Stub, Threads, Unreadable, Usage, Value,
    ValueFile, ValueRef,
};
pub use view::{ChangeSize, Footprint, IsWanted, LEASE_OVERHEAD, Tally, View};

/// Configures a property test to run `cases` cases at full size, drawn from the seed of the test run.
#[cfg(test)]
fn seeded_cases(cases: u32) -> proptest::test_runner::Config {
    let rng_seed = proptest::test_runner::RngSeed::Fixed(splitmix64::test_seed());
    let cases = splitmix64::sized(cases / 5, cases);
    proptest::test_runner::Config { cases, rng_seed, ..Default::default() }
}

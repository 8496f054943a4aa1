//! The limits of what one command may cost, so that no request keeps a member from everything else.
//!
//! Every member applies a command, so every member must refuse the same ones. The cost is therefore
//! counted in terms of what the store holds and never of how a member stores it, how far it has been
//! swept, or whether it was asked for the response. It is counted while the command is examined,
//! before its first change.

use std::collections::BTreeMap;

use crate::command::Refusal;
use crate::span::Span;

/// Limits of the cost of one command. All members of a cluster must have the same ones. The default
/// refuses what does not fit into one step; [`CostLimits::sliced`] accepts it.
///
/// The cost is counted in keys that a condition visits or that are deleted, and in bytes. What takes
/// longer counts as more: the constants have the factors. Measured by `examples/worst_cases`: a key is
/// some 0.2 us where nothing is in a cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CostLimits {
    /// Maximum number of keys in one step.
    pub keys_max: u64,
    /// Maximum bytes of keys and values that are returned, compared, or kept by a put that ignores
    /// its own value. Bytes that came with the request do not count.
    pub bytes_max: u64,
    /// Maximum number of compares and operations of a transaction, in both branches and nested.
    pub steps_max: usize,
    /// How often a command beyond `keys_max` or `bytes_max` may scan all keys of the store. With
    /// `None` such a command is refused.
    pub scans_max: Option<u64>,
    /// Keys of one slice of a long command. This affects no outcome.
    pub slice_keys: u64,
    /// Maximum number of keys of a lease.
    pub lease_keys_max: u64,
    /// Maximum number of leases: a checkpoint names all of them in one file.
    pub leases_max: usize,
    /// The length from which a new value is a long value; `None` if none is. This
    /// affects no outcome, but the digests.
    pub long_value_bytes_min: Option<usize>,
    /// The bytes by which a command that adds no key may grow a prefix beyond its quota.
    pub update_growth_bytes_max: u64,
}

impl CostLimits {
    /// Keys that each condition and operation counts as, besides those that it visits: it has
    /// something to search for.
    pub const STEP_KEYS: u64 = 24;
    /// Keys that each key of a range counts as, for it is looked at twice.
    pub const RANGE_KEYS: u64 = 2;
    /// Keys that each key counts as if a range in a transaction reads it at an older revision.
    pub const PAST_KEYS: u64 = 16;
    /// Keys that each deleted key counts as if its previous value is returned.
    pub const DELETE_PREV_KEYS: u64 = 4;
    /// Bytes that each byte of a value counts as if a put keeps it, for it is stored anew.
    pub const KEPT_BYTES: u64 = 2;
    /// Keys that each key of a revoked lease counts as, for it is searched for.
    pub const REVOKED_KEYS: u64 = 4;
    /// Maximum bytes of values that the puts of one command keep, once there are long values. They
    /// are in memory twice until the next checkpoint, and no longer limited by the size of the
    /// store.
    pub const KEPT_BYTES_MAX: u64 = 64 << 20;
    /// The bytes of long values from which a member does not propose a write that compares ranges.
    pub const COMPARED_BYTES_MAX: u64 = 256 << 20;
    /// The value of `steps_max` with slices: a transaction is decoded and checked in one step.
    pub const SLICED_STEPS_MAX: usize = 100_000;

    /// Returns the limits under which costly commands are applied in slices, and only multiplied
    /// work is refused.
    pub fn sliced(self) -> CostLimits {
        CostLimits { steps_max: Self::SLICED_STEPS_MAX, scans_max: Some(8), ..self.unlimited() }
    }

    /// Returns the limits under which no command is refused for its cost.
    pub fn unlimited(self) -> CostLimits {
        let (steps_max, lease_keys_max) = (usize::MAX, u64::MAX);
        CostLimits { steps_max, scans_max: Some(u64::MAX), lease_keys_max, ..self }
    }

    /// Returns how many keys a long command may compare and read in a store with so many keys.
    pub(crate) fn scanned_keys_max(&self, scans_max: u64, keys: u64) -> u64 {
        scans_max.saturating_mul(keys.max(self.keys_max))
    }
}

impl Default for CostLimits {
    fn default() -> CostLimits {
        CostLimits {
            keys_max: 50_000,
            bytes_max: 32 << 20,
            steps_max: 2_000,
            scans_max: None,
            slice_keys: 4096,
            lease_keys_max: 100_000,
            leases_max: 5_000_000,
            long_value_bytes_min: Some(512),
            update_growth_bytes_max: 4 << 10,
        }
    }
}

/// Bytes that take about as long to look at as one key takes to find.
pub const BYTES_PER_KEY: u64 = 256;

/// Counts the cost of one command, and refuses what goes beyond the limits.
pub(crate) struct CostMeter<'a> {
    cost_limits: CostLimits,
    keys: u64,
    bytes: u64,
    /// Keys put so far, and for each the bytes of key and value.
    puts: BTreeMap<&'a [u8], u64>,
    /// Puts that are not in `puts` yet: they are sorted in when a range first asks for them.
    latest_puts: Vec<(&'a [u8], u64)>,
    /// Keys deleted so far.
    deleted: u64,
}

impl<'a> CostMeter<'a> {
    pub(crate) fn new(cost_limits: CostLimits) -> CostMeter<'a> {
        let (puts, latest_puts) = (BTreeMap::new(), Vec::new());
        CostMeter { cost_limits, keys: 0, bytes: 0, puts, latest_puts, deleted: 0 }
    }

    pub(crate) fn charge_keys(&mut self, keys: u64) -> Result<(), Refusal> {
        self.keys = self.keys.saturating_add(keys);
        let max = self.cost_limits.keys_max;
        if self.keys > max { Err(Refusal::TooManyKeys { max }) } else { Ok(()) }
    }

    pub(crate) fn charge_bytes(&mut self, bytes: u64) -> Result<(), Refusal> {
        self.bytes = self.bytes.saturating_add(bytes);
        let max = self.cost_limits.bytes_max;
        if self.bytes > max { Err(Refusal::TooManyBytes { max }) } else { Ok(()) }
    }

    /// Returns the cost so far as one number: keys, and bytes as so many keys.
    pub(crate) fn cost_in_keys(&self) -> u64 {
        let CostLimits { keys_max, bytes_max, .. } = self.cost_limits;
        // What is beyond the limits was counted, and not looked at.
        self.keys.min(keys_max) + self.bytes.min(bytes_max) / BYTES_PER_KEY
    }

    /// Remembers a put and the bytes of its key and value.
    pub(crate) fn note_put(&mut self, key: &'a [u8], bytes: u64) {
        self.latest_puts.push((key, bytes));
    }

    pub(crate) fn note_deleted(&mut self, keys: u64) {
        self.deleted = self.deleted.saturating_add(keys);
    }

    /// Returns the number of keys put so far.
    pub(crate) fn all_puts(&self) -> u64 {
        (self.puts.len() + self.latest_puts.len()) as u64
    }

    /// Returns the number of keys deleted so far.
    pub(crate) fn deleted(&self) -> u64 {
        self.deleted
    }

    /// Returns the number of keys put so far in the span, and their bytes; counts the first `most` only.
    pub(crate) fn puts_in(&mut self, span: &Span<'_>, most: u64) -> (u64, u64) {
        self.puts.extend(self.latest_puts.drain(..));
        let most = usize::try_from(most).unwrap_or(usize::MAX);
        match *span {
            Span::One(key) => self.puts.get(key).map_or((0, 0), |&bytes| (1, bytes)),
            Span::From(from, Some(to)) => sum(self.puts.range(from..to), most),
            Span::From(from, None) => sum(self.puts.range(from..), most),
        }
    }
}

fn sum<'b>(puts: impl Iterator<Item = (&'b &'b [u8], &'b u64)>, most: usize) -> (u64, u64) {
    puts.take(most).fold((0, 0), |(keys, sum), (_, bytes)| (keys + 1, sum + bytes))
}

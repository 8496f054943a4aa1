//! The size of the store compared with what the disk holds of it.

/// A checkpoint is requested once the store has lost at least the interval between checkpoints
/// divided by this.
const FREED_PART_OF_INTERVAL: u64 = 4;

/// The bytes of the store that the kept checkpoints and the log hold.
#[derive(Debug, Default)]
pub(super) struct StoreSizes {
    /// The peak size between the older and the newest checkpoint, and since the newest.
    peaks: [u64; 2],
    /// Entries that were written since a state was last frozen, and the bytes that they have added
    /// beyond their own.
    unfrozen: u64,
    /// Entries of frozen states that are not on the disk yet.
    unwritten: u64,
    /// Whether the last attempt to write them failed.
    has_failed: bool,
}

impl StoreSizes {
    /// Creates the sizes of a member that starts with these bytes of data files, and of log after
    /// its checkpoint.
    pub(super) fn new(file_bytes: u64, log_bytes: u64) -> StoreSizes {
        // Files are at least half in use, and two checkpoints share most of them.
        StoreSizes {
            peaks: [file_bytes / 3, 0],
            unfrozen: log_bytes,
            unwritten: 0,
            has_failed: false,
        }
    }

    pub(super) fn note_write(&mut self, entry_bytes: u64) {
        self.unfrozen += entry_bytes;
    }

    pub(super) fn note_store(&mut self, store_bytes: u64) {
        self.peaks[1] = self.peaks[1].max(store_bytes);
    }

    /// Notes that the state was frozen for a checkpoint, which `is_sole` if it replaces all others.
    pub(super) fn note_frozen(&mut self, store_bytes: u64, is_sole: bool) {
        self.peaks = [if is_sole { 0 } else { self.peaks[1] }, store_bytes];
        self.unwritten += std::mem::take(&mut self.unfrozen);
    }

    /// Notes that all frozen states are on the disk.
    pub(super) fn note_written(&mut self) {
        (self.unwritten, self.has_failed) = (0, false);
    }

    pub(super) fn note_failed(&mut self) {
        self.has_failed = true;
    }

    /// Returns an upper bound of the new data that the next checkpoint will write. A checkpoint that
    /// `is_writing` already shows in the free space, unless it is a retry, which may fail at once.
    pub(super) fn next_bytes(&self, store_bytes: u64, is_writing: bool) -> u64 {
        let is_shown = is_writing && !self.has_failed;
        store_bytes.min(self.unfrozen + if is_shown { 0 } else { self.unwritten })
    }

    /// Returns whether a third or more of the store was freed, and is still on the disk. That ends
    /// with the second checkpoint afterwards.
    pub(super) fn has_shrunk(&self, store_bytes: u64, interval_bytes: usize) -> bool {
        let freed = self.peaks[0].max(self.peaks[1]).saturating_sub(store_bytes);
        freed >= (store_bytes / 2).max(interval_bytes as u64 / FREED_PART_OF_INTERVAL)
    }
}

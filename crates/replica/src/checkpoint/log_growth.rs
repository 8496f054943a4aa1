//! When a leader asks for a checkpoint before one is due: its log takes much more room than its entries have bytes.
//!
//! Each write of the log is padded to whole blocks, and with one client nine tenths are padding. A log that is cut sooner
//! needs fewer files, and small writes to a new file cost twice their bytes (decision 7).

/// Bytes of the log that each write takes at least.
const BLOCK_BYTES: usize = 4096;

/// Bytes that the log may always take until a checkpoint is due: the request for one takes some, too.
const BYTES_MIN: usize = 16 * BLOCK_BYTES;

/// The bytes by which the log has grown on the disk.
#[derive(Debug, Default)]
pub(crate) struct LogGrowth {
    entries: usize,
    /// An upper bound: writes that wait for each other share their blocks.
    padding: usize,
}

impl LogGrowth {
    /// Creates the growth of a log that has these bytes on the disk after its checkpoint. The
    /// schedule counts their entries during the replay, so here they only stand for the padding.
    pub(crate) fn after_start(padding: u64) -> LogGrowth {
        LogGrowth { entries: 0, padding: padding as usize }
    }

    /// Returns whether the log has hardly grown, compared with the interval between checkpoints.
    pub(crate) fn is_idle(&self, checkpoint_bytes: usize) -> bool {
        self.entries + self.padding <= BYTES_MIN.max(checkpoint_bytes / 64)
    }

    /// Returns whether a checkpoint of a store of `store_bytes` is worth its cost, if one is due after `checkpoint_bytes` of
    /// entries anyway.
    pub(crate) fn wants_checkpoint(&self, checkpoint_bytes: usize, store_bytes: u64) -> bool {
        let all = self.entries + self.padding;
        // The log of two such checkpoints fits into one segment, so two files take turns. But a checkpoint looks at each block
        // of the store, so a large one waits longer.
        let is_padded =
            self.padding > checkpoint_bytes / 3 && self.padding as u64 > store_bytes / 4;
        all > BYTES_MIN && (is_padded || all > checkpoint_bytes.saturating_mul(3) / 2)
    }

    /// Notes a write of entries with these bytes. Returns the bytes that it takes on the disk.
    pub(crate) fn note(&mut self, bytes: usize) -> usize {
        let padded = bytes.next_multiple_of(BLOCK_BYTES);
        self.entries += bytes;
        self.padding += padded - bytes;
        padded
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the MiB of log after which a checkpoint is wanted.
    fn wanted_after(write_bytes: usize, store_mib: u64) -> usize {
        let mut growth = LogGrowth::default();
        while !growth.wants_checkpoint(64 << 20, store_mib << 20) {
            growth.note(write_bytes);
        }
        (growth.entries + growth.padding) >> 20
    }

    #[test]
    fn padding_brings_a_checkpoint_the_sooner_the_smaller_the_store_is() {
        assert_eq!([0, 200, 1000].map(|store| wanted_after(300, store)), [23, 53, 96]);
        assert_eq!(wanted_after(30_000, 0), 96, "long writes have little padding");
    }
}

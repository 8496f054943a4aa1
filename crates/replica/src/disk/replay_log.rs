//! Applies the log of a stopped member to a state.

use crate::disk::storage::from_wal;
use crate::state::machine::StateMachine;
use raft::Entry;
use std::io;
use wal::{Disk, Reader};

/// Bytes of the log that are read at once.
const READ_BYTES: usize = 4 << 20;

/// Applies the entries up to `last`, and stops before the first one that `is_wanted` rejects.
pub(crate) fn replay_log<D: Disk>(
    state: &mut StateMachine,
    log: &Reader<D>,
    last: u64,
    mut is_wanted: impl FnMut(&Entry) -> bool,
) -> io::Result<()> {
    while state.applied().index.0 < last {
        for entry in log.read(state.applied().index.next().0, last, READ_BYTES)? {
            let entry = from_wal(entry)?;
            if !is_wanted(&entry) {
                return Ok(());
            }
            state.replay(&entry)?;
        }
    }
    Ok(())
}

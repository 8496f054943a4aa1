//! How full a member's disk is.
//!
//! What counts is the *margin*: the free space that would be left after the next checkpoint. Only a
//! checkpoint lets the log be cut, so a member without space for one could never free any.

use wal::Space;

/// The states of a disk that fills, in order. The thresholds are multiples of the reserve.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskLevel {
    /// Nothing is restricted.
    #[default]
    Ample,
    /// The member keeps one checkpoint and as little log as possible.
    Low,
    /// Writes that add data wait, because a checkpoint may free space in a moment.
    Short,
    /// Writes that add data are refused, and the member raises NOSPACE.
    Full,
    /// All writes to the store are refused. The rest of the log is kept for elections, without
    /// which a restarted member could not serve reads.
    Exhausted,
}

/// The level of a disk, and what it follows from.
#[derive(Debug)]
pub(crate) struct DiskPressure {
    reserve_bytes: u64,
    space: Space,
    margin: u64,
    /// The tick at which a disk that is still short counts as full.
    full_at: Option<u64>,
    level: DiskLevel,
}

impl Default for DiskPressure {
    fn default() -> DiskPressure {
        DiskPressure::new(0)
    }
}

impl DiskPressure {
    /// Creates the state of a disk that has not been measured yet.
    pub(crate) fn new(reserve_bytes: u64) -> DiskPressure {
        let space = Space { free_bytes: u64::MAX, spare_bytes: 0, reserved_bytes: 0 };
        DiskPressure {
            reserve_bytes,
            space,
            margin: u64::MAX,
            full_at: None,
            level: DiskLevel::Ample,
        }
    }

    pub(crate) fn level(&self) -> DiskLevel {
        self.level
    }

    pub(crate) fn note_space(&mut self, space: Space) {
        self.space = space;
    }

    /// Updates the level at the tick `now`, given the bytes that the next checkpoint will write. A
    /// disk that becomes short now is full at the tick `timeout`.
    ///
    /// Only a member that `leads` can delay writes. Others must raise the alarm before they run out.
    pub(crate) fn update(
        &mut self,
        checkpoint_bytes: u64,
        leads: bool,
        (now, timeout): (u64, u64),
    ) {
        let (unit, free) =
            (self.reserve_bytes, self.space.free_bytes.saturating_add(self.space.spare_bytes));
        self.margin = free.saturating_sub(checkpoint_bytes);
        self.full_at = (self.margin < unit / 2).then(|| self.full_at.unwrap_or(timeout));
        let is_full = self.full_at.is_some_and(|full_at| full_at <= now)
            || !leads && self.margin < unit / 4
            || self.level >= DiskLevel::Full && !self.has_recovered();
        self.level = if free.saturating_add(self.space.reserved_bytes) < unit / 16 {
            DiskLevel::Exhausted
        } else if is_full {
            DiskLevel::Full
        } else if self.full_at.is_some() {
            DiskLevel::Short
        } else if unit > 0 && self.margin < checkpoint_bytes + 4 * unit {
            DiskLevel::Low
        } else {
            DiskLevel::Ample
        };
    }

    /// Returns whether a disk that was full has enough space again.
    pub(crate) fn has_recovered(&self) -> bool {
        self.margin >= self.reserve_bytes
    }

    /// Returns the further space with which the disk would have recovered after writing `bytes`.
    pub(crate) fn lacking_for(&self, bytes: u64) -> u64 {
        let Space { free_bytes, spare_bytes, reserved_bytes } = self.space;
        let available = free_bytes.saturating_add(spare_bytes).saturating_add(reserved_bytes);
        // The reserve itself, and a margin of the same size.
        bytes.saturating_add(2 * self.reserve_bytes).saturating_sub(available)
    }

    /// Returns the bytes of writes that may be in flight. Each needs space twice: in the log, and
    /// in a checkpoint.
    pub(crate) fn write_window(&self) -> usize {
        let bytes = match self.level {
            DiskLevel::Ample | DiskLevel::Low => (self.margin - self.reserve_bytes / 2) / 2 + 1,
            DiskLevel::Short | DiskLevel::Full | DiskLevel::Exhausted => {
                self.reserve_bytes / 32 + 1
            }
        };
        usize::try_from(bytes).unwrap_or(usize::MAX)
    }

    /// Returns the bytes that a checkpoint should free to be worth its cost on a low disk.
    pub(crate) fn worthwhile_bytes(&self) -> u64 {
        (self.margin / 4).max(self.reserve_bytes / 16)
    }

    pub(super) fn assert_invariants(&self) {
        assert!(
            self.level >= DiskLevel::Short || self.margin >= self.reserve_bytes / 2,
            "a disk that admits all writes has half its reserve as a margin"
        );
        assert!(
            self.level != DiskLevel::Short || self.full_at.is_some(),
            "writes wait for a short disk only until a deadline"
        );
    }
}

#[cfg(test)]
mod tests {
    use super::DiskLevel::*;
    use super::*;

    /// Returns the level after each measurement, one tick apart, beside a checkpoint of 100 bytes.
    fn levels<const N: usize>(leads: bool, measured: [(u64, u64); N]) -> [DiskLevel; N] {
        let (mut disk, mut now) = (DiskPressure::new(160), 0);
        measured.map(|(free_bytes, reserved_bytes)| {
            now += 1;
            disk.note_space(Space { free_bytes, spare_bytes: 0, reserved_bytes });
            disk.update(100, leads, (now, now + 2));
            disk.level()
        })
    }

    #[test]
    fn leader_waits_before_its_disk_is_full_and_resumes_only_with_a_margin() {
        let free = [840, 839, 179, 0, 180, 179, 179, 179, 259, 260].map(|free| (free, 160));
        assert_eq!(
            levels(true, free),
            [Ample, Low, Short, Short, Low, Short, Short, Full, Full, Low]
        );
    }

    #[test]
    fn follower_is_full_at_once_and_exhausted_without_a_reserve() {
        assert_eq!(
            levels(false, [(140, 9), (139, 9), (0, 9), (0, 10)]),
            [Short, Full, Exhausted, Full]
        );
    }
}

//! Helpers of the log's tests.

/// Returns the number that the file of a segment had before, as its header says; 0 if it was made for this segment.
pub fn earlier_segment(bytes: &[u8]) -> u64 {
    // Behind the frame of the first sector, and nine words of the header.
    let at = 20 + 72;
    u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap())
}

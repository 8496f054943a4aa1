//! Helpers of the log's tests.

use splitmix64::SplitMix64;

/// Starts random numbers from `WAL_SEED`, else from the clock; prints the seed, so that a failure can
/// be repeated.
pub fn random_from_environment() -> SplitMix64 {
    let seed = std::env::var("WAL_SEED").ok().and_then(|seed| seed.parse().ok());
    let seed = seed.unwrap_or_else(|| {
        let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
        since.unwrap().as_nanos() as u64
    });
    println!("WAL_SEED={seed}");
    SplitMix64::new(seed)
}

/// Returns the number that the file of a segment had before, as its header says; 0 if it was made for this segment.
pub fn earlier_segment(bytes: &[u8]) -> u64 {
    // Behind the frame of the first sector, and nine words of the header.
    let at = 20 + 72;
    u64::from_le_bytes(bytes[at..at + 8].try_into().unwrap())
}

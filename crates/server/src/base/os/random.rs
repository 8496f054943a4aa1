//! Random numbers of the system.

use std::io::{self, Read as _};
use std::time::{SystemTime, UNIX_EPOCH};

/// Returns 64 random bits from the system.
pub fn random_u64() -> io::Result<u64> {
    let mut bytes = [0; 8];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    // Mixed with the time, so that a machine without entropy yet does not repeat itself.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos());
    Ok(u64::from_le_bytes(bytes) ^ (now as u64).rotate_left(32))
}

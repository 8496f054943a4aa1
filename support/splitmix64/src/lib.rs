//! Random numbers that are repeatable by their seed, for tests and tools.
//!
//! The algorithm is SplitMix64 (Steele, Lea and Flood: Fast Splittable Pseudorandom Number
//! Generators, 2014). Recorded seeds depend on it: the numbers of a seed must never change.

/// Returns the seed of a randomized test, and prints it: `RAFT_KV_SEED`, or 1 if that is not set.
///
/// The default is fixed so that the result of `cargo test` depends only on the sources.
pub fn test_seed() -> u64 {
    let seed = count_from_env("RAFT_KV_SEED", 1);
    println!("RAFT_KV_SEED={seed}");
    seed
}

/// Returns `count` consecutive seeds, beginning with [`test_seed`].
pub fn test_seeds(count: u64) -> impl Iterator<Item = u64> {
    let first = test_seed();
    (0..count).map(move |n| first.wrapping_add(n))
}

/// Returns the number in the environment variable `name`, or `default` if it is not set.
///
/// # Panics
/// If the variable is not an unsigned number.
pub fn count_from_env(name: &str, default: u64) -> u64 {
    match std::env::var(name) {
        Ok(text) => text.parse().unwrap_or_else(|_| panic!("{name}={text} is not a number")),
        Err(_) => default,
    }
}

/// Returns the size of a slow test: `full` if `RAFT_KV_FULL_SIZE` is 1, and `gate` by default.
pub fn sized<T>(gate: T, full: T) -> T {
    if count_from_env("RAFT_KV_FULL_SIZE", 0) == 0 { gate } else { full }
}

/// A sequence of random numbers that its seed determines.
#[derive(Clone, Debug)]
pub struct SplitMix64(u64);

impl SplitMix64 {
    /// Starts the sequence of this seed.
    pub fn new(seed: u64) -> SplitMix64 {
        SplitMix64(seed)
    }

    /// Returns the seed of the rest of the sequence.
    pub fn seed(&self) -> u64 {
        self.0
    }

    /// Returns the next number.
    #[allow(clippy::should_implement_trait, reason = "the sequence never ends")]
    pub fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Overwrites `bytes` with the next numbers, in little-endian order.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let len = chunk.len();
            chunk.copy_from_slice(&self.next().to_le_bytes()[..len]);
        }
    }

    /// Returns a number below `bound`, or 0 if that is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound.max(1)
    }

    /// Returns true once in `n` times.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// Returns true in `percent` of a hundred cases.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.below(100) < percent
    }

    /// Returns `len` bytes, which do not compress.
    pub fn bytes(&mut self, len: usize) -> Vec<u8> {
        let mut bytes = vec![0; len.next_multiple_of(8)];
        bytes.as_chunks_mut().0.fill_with(|| self.next().to_le_bytes());
        bytes.truncate(len);
        bytes
    }

    /// Returns one of the items, which must not be empty.
    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len() as u64) as usize]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_are_those_of_the_reference_implementation() {
        let mut random = SplitMix64::new(1_234_567);
        let numbers = [random.next(), random.next(), random.next()];
        let expected =
            [6_457_827_717_110_365_317, 3_203_168_211_198_807_973, 9_817_491_932_198_370_423];
        assert_eq!(numbers, expected);
    }
}

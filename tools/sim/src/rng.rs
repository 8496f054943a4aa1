//! Random numbers: one stream for each use, all from the seed of the run.

use splitmix64::SplitMix64;

/// A sequence of numbers that a seed and a stream fix (splitmix64).
///
/// Each part of the simulator has a stream of its own, so that one draw more in one of them does
/// not change what the others do.
#[derive(Clone, Debug)]
pub struct Rng(u64);

/// The use of a stream of random numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RngStream {
    /// The scenario of the run.
    Scenario = 1,
    /// Delays and losses of messages.
    Network,
    /// Durations of disk operations, and what a loss of power spares.
    Disk,
    /// Delays of threads, and clocks.
    Time,
    /// Requests of clients.
    Clients,
    /// Times and victims of faults.
    Faults,
    /// Members' own seeds.
    Members,
    /// Clients that watch, and the threads that serve them.
    Watching,
    /// Clients that hold leases.
    Leasing,
    /// The scenario in which an operator restores and wipes members.
    Restores,
    /// Changes of users and roles, and the actors of writes.
    Auth,
}

impl Rng {
    /// Creates a stream of random numbers from a seed.
    pub fn new(seed: u64, stream: RngStream) -> Rng {
        let mut rng = Rng(seed ^ (stream as u64) << 56);
        // Seeds that differ in one bit give streams that have nothing in common.
        Rng(rng.next() ^ seed.rotate_left(32))
    }

    /// Creates a stream of its own for the n-th of several uses.
    pub fn fork(&self, n: u64) -> Rng {
        let mut fork = Rng(self.0 ^ n << 40);
        Rng(fork.next())
    }

    /// Draws bytes that do not compress.
    pub fn bytes(&mut self, len: usize) -> Vec<u8> {
        SplitMix64::new(self.next()).bytes(len)
    }

    /// Draws the next number.
    #[allow(clippy::should_implement_trait, reason = "it never ends")]
    pub fn next(&mut self) -> u64 {
        let mut sequence = SplitMix64::new(self.0);
        let number = sequence.next();
        self.0 = sequence.seed();
        number
    }

    /// Draws a number below `bound`; 0 if that is 0.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.next() % bound.max(1)
    }

    /// Draws a number from `low` to `high`, both included.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high - low + 1)
    }

    /// True once in `n` times.
    pub fn one_in(&mut self, n: u64) -> bool {
        self.below(n) == 0
    }

    /// True so many times in a thousand.
    pub fn per_mille(&mut self, rate: u64) -> bool {
        self.below(1000) < rate
    }

    /// Draws one of these.
    pub fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.below(choices.len() as u64) as usize]
    }

    /// Draws a time around `mean`: mostly below it, now and then several times as long
    /// (exponential, but without floating point, which differs between machines).
    pub fn around(&mut self, mean: u64) -> u64 {
        let drawn = self.next();
        let halvings = u64::from(drawn.leading_zeros());
        let rest = drawn & 0xff;
        mean * (halvings * 256 + rest) / 384
    }

    /// Draws a time of at least `base`, and `2^k` times that with a probability of `2^-k`, up to
    /// `max`: the
    /// heavy tail of real networks and disks.
    pub fn heavy_tailed(&mut self, base: u64, max: u64) -> u64 {
        let drawn = self.next();
        let stretched = base.saturating_mul(1 << drawn.leading_zeros().min(40));
        (stretched + drawn % base.max(1)).min(max.max(base))
    }
}

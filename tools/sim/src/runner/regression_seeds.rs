//! Seeds that failed once, kept so that they never fail again.

/// A kept seed.
pub struct RegressionSeed {
    /// The seed.
    pub seed: u64,
    /// The reason for which it failed.
    pub why: &'static str,
}

/// Returns all seeds that once failed. A seed means another run after a change of what is drawn;
/// what a fault taught is kept for good in a script or a test.
pub fn regression_seeds() -> impl Iterator<Item = RegressionSeed> {
    let lines = include_str!("../../seeds.txt").lines();
    lines.filter(|line| !line.starts_with('#') && !line.is_empty()).map(|line| {
        let (seed, why) = line.split_once(' ').unwrap_or((line, ""));
        RegressionSeed {
            seed: seed.parse().expect("a line of seeds.txt begins with a number"),
            why,
        }
    })
}

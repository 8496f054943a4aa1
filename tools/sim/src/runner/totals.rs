//! Counts of a run, and their sums over many runs.

use crate::faults::kind::FaultCounts;
use crate::marks::Marks;
use crate::scenario::Micros;

/// Counts of one run, or sums over many.
#[derive(Clone, Debug, Default)]
pub struct Totals {
    /// Simulated time.
    pub simulated: Micros,
    /// Events.
    pub steps: u64,
    /// Operations that clients began.
    pub operations: u64,
    /// Processes that died.
    pub deaths: u64,
    /// Faults by kind.
    pub faults: FaultCounts,
    /// How often a run reached each mark; of many runs, how many reached it.
    pub marks: Marks,
}

impl Totals {
    /// Adds the counts of one run.
    pub fn add_run(&mut self, run: &Totals) {
        self.simulated += run.simulated;
        self.steps += run.steps;
        self.operations += run.operations;
        self.deaths += run.deaths;
        self.faults.add(&run.faults);
        self.marks.add_run(&run.marks);
    }
}

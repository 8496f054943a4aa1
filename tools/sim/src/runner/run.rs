//! One run of a cluster, from a seed.

use crate::backups;
use crate::cluster::Cluster;
use crate::digest::Digest;
use crate::failure::{self, Failure};
use crate::fitting;
use crate::restores;
use crate::runner::totals::Totals;
use crate::scenario::{Overrides, Scenario};
use crate::trace::Trace;

/// The result of a run that broke no rule.
#[derive(Clone, Debug, Default)]
pub struct Report {
    /// Counts.
    pub totals: Totals,
    /// The checker of the clients' history gave up.
    pub is_undecided: bool,
    /// The digest of everything that happened.
    pub digest: Digest,
    /// The trace, if it was asked for.
    pub trace: Vec<String>,
}

/// Runs one cluster from start to end.
///
/// # Errors
/// The first rule that was broken.
pub fn run(seed: u64, overrides: &Overrides, traced: bool) -> Result<Report, Box<Failure>> {
    let scenario = Scenario::of(seed, overrides);
    let mut cluster = Cluster::new(seed, scenario, Trace::new(traced));
    let done = failure::catch(|| {
        cluster.run_phases();
        restores::run(seed, &mut cluster.marks, &mut cluster.trace);
        backups::run(seed, &mut cluster.marks, &mut cluster.trace);
        fitting::run(seed, &mut cluster.marks, &mut cluster.trace);
    });
    let trace = cluster.trace.take_lines();
    match done {
        Ok(()) => Ok(cluster.report(trace)),
        Err(failure) => Err(Box::new(Failure { trace, ..failure })),
    }
}

impl Cluster {
    pub(crate) fn report(self, trace: Vec<String>) -> Report {
        Report {
            totals: Totals {
                simulated: self.events.now(),
                steps: self.events.number(),
                operations: self.clients.operations() as u64,
                deaths: self.nodes.deaths,
                faults: self.faults.counts,
                marks: self.marks,
            },
            is_undecided: self.is_undecided,
            digest: self.trace.digest(),
            trace,
        }
    }
}

//! A whole cluster in one thread: real members over a simulated clock, network and disks, all
//! from one seed, and the checkers that watch them.

mod activity;
mod backups;
pub mod check;
mod clients;
mod cluster;
mod digest;
mod event_queue;
mod failure;
mod faults;
mod fitting;
mod marks;
mod network;
mod node;
mod phases;
mod restores;
mod rng;
mod runner;
mod scenario;
mod trace;

pub use digest::Digest;
pub use failure::{Failure, catch_panics};
pub use faults::kind::{Fault, FaultCounts};
pub use marks::{Mark, Marks};
pub use runner::many::{FoundFailure, Plan, Summary, run_many};
pub use runner::regression_seeds::{RegressionSeed, regression_seeds};
pub use runner::run::{Report, run};
pub use runner::shrink::shrink;
pub use runner::totals::Totals;
pub use scenario::{Micros, Overrides, SECOND, Scenario};

//! The data and the members of earlier releases.

mod metrics;
mod released;
mod upgrade;

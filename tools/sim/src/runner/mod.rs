//! Runs clusters: one, many on all cores, those that failed once, and smaller ones that fail, too.

pub(crate) mod many;
pub(crate) mod regression_seeds;
pub(crate) mod run;
pub(crate) mod shrink;
pub(crate) mod totals;

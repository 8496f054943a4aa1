//! Tests of the simulator and its linearizability checker.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod auth;
mod linearizability;
mod runs;

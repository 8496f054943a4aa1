//! Tests of the consensus core: scripts, random schedules and exhaustive searches.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod cluster;
mod exhaustive;
mod node;
mod schedules;
mod scripts;

//! Tests of the archive with a real replica, an object store in memory and a simulated clock.

#![allow(clippy::unwrap_used)]

mod bucket;
mod encryption;
mod faults;
mod locations;
mod member;
mod merging;
mod restoring;
mod retention;
mod simulation;

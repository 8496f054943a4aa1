//! Tests of the watch hub through its public API.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod isolation;
mod model;

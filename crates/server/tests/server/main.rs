//! Tests of members that run inside the test process.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod member;
mod places;
mod ports;
mod watch;

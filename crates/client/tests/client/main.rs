//! Tests of the client library against scripted servers.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod arguments;
mod failover;
mod lease;
mod watch;

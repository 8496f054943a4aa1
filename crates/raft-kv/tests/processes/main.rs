//! Tests of the `raft-kv` program, with real member processes on loopback.
//!
//! A test that needs more than Rust is ignored, names what it needs, and fails without it.
//! `RAFT_KV_SEED` sets the random choices of a test; the timing remains the machine's.
//!
//! A file of tests imports only from `support` and from its parent module. It starts the program
//! through `support::command`, which removes the shell's `ETCD*` and `RAFTKV_*` variables.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod ageing;
mod api;
mod backup;
mod capacity;
mod clients;
mod commands;
mod conformance;
mod drills;
mod faults;
mod following;
mod large_store;
mod members;
mod operations;
mod releases;
mod resources;
mod security;
mod support;

//! Tests of the `raft-kv` program, with real member processes on loopback.
//!
//! A test that needs more than Rust is ignored, names what it needs, and fails without it.
//! `RAFT_KV_SEED` sets the random choices of a test; the timing remains the machine's.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod agreement;
mod audit;
mod auth;
mod backup;
mod backup_health;
#[cfg(feature = "s3")]
mod backup_s3;
mod backup_stores;
mod bad_input;
mod browsing;
mod capacity;
mod certificates;
mod check_perf;
mod checkpoints;
mod client;
mod clients;
mod command_failover;
mod command_line;
mod config_file;
mod conformance;
mod conformance_of_auth;
mod conformance_of_gateway;
mod conformance_of_members;
mod console;
mod data_dirs;
mod discovery;
mod draining;
mod drills;
mod etcd_names;
mod etcdctl;
mod export_import;
mod faults;
mod first_start;
mod flags;
mod following;
mod gateway;
mod health;
mod heavy_use;
mod http2;
mod identities;
mod joining;
mod large_store;
mod limits;
mod lock_commands;
mod locks;
mod lost_disk;
mod members;
mod members_file;
mod mirror;
mod monitoring;
mod moving;
mod names;
mod pieces;
mod playground;
mod protobuf_output;
mod quotas;
mod recipes;
mod registry;
mod released;
mod repair;
mod restored;
mod revocation_lists;
mod secure_client;
mod secure_commands;
mod service_manager;
mod sharing;
mod slow_link;
mod snapshots;
mod space;
mod stall;
mod support;
mod tls;
mod tutorial;
mod undelete;
mod unix_peers;
mod upgrade;

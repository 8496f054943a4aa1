//! Tests of replicas, alone and in a cluster with an in-memory network and disks.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod ageing;
mod auth;
mod bad_values;
mod catching_up;
mod checkpoint_schedule;
mod checkpoints;
mod cluster;
mod connections;
mod event_loop;
mod fast_paths;
mod feature_level;
mod health;
mod held_upgrade;
mod lease_bounds;
mod leases;
mod long_commands;
mod lost_files;
mod member_changes;
mod pieces;
mod recorder;
mod repair;
mod replay;
mod requests;
mod space;
mod storage;
mod sweep;
mod time_records;

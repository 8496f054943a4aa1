//! Tests of the write-ahead log through its public API.

#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

mod base;
mod crash_points;
mod damage;
mod files;
mod intact;
mod model;
mod rebuild;
mod space;
mod spare_segments;
mod support;

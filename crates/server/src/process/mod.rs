//! The process of a member: how it starts, runs and stops.

pub mod data_dir;
mod join;
mod lock;
mod members;
pub mod new_cluster;
pub mod run;
pub mod running;
pub mod start_error;
pub mod startup;

//! The process of a member: how it starts, logs, uses files and stops.

pub mod data_dir;
pub mod exit;
mod join;
mod log_queue;
pub mod logging;
mod members;
pub mod new_cluster;
pub mod open_files;
pub mod run;
pub mod running;
pub mod service_manager;
pub mod start_error;
pub mod startup;
pub mod warnings;

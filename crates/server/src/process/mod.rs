//! The process of a member: how it starts, runs and stops.

pub mod data_dir;
mod discovery;
pub mod exclusion;
mod foreign_files;
mod join;
mod last_check;
mod lock;
mod members;
mod moving;
pub mod new_cluster;
mod open_data;
mod registry;
mod repair;
pub mod restore;
pub mod run;
pub mod running;
pub mod server_name;
pub mod space;
pub mod start_error;
pub mod startup;
mod write_behind;

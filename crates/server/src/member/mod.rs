//! The process of a member: how it starts, runs and stops.

mod backup_key;
mod cancel;
mod discovery;
mod etcd_import;
mod execution;
mod join;
mod last_check;
mod members;
mod moving;
pub mod new_cluster;
mod one_cluster;
mod open_data;
mod periodic_tasks;
mod plan;
mod registry;
mod repair;
pub mod restore;
mod restoring;
mod root_password;
pub mod run;
pub mod running;
pub mod server_name;
pub mod start_error;
pub mod startup;
mod threads;

//! The data directory, apart from the log and the checkpoints.

pub mod access;
pub mod etcd_files;
pub mod exclusion;
pub mod facts;
pub mod foreign_files;
pub mod layout;
pub mod rebuild;
pub mod restore_record;
pub mod scratch;
pub mod text_files;
pub mod write_behind;

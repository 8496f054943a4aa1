//! The data directory, apart from the log and the checkpoints.

pub mod exclusion;
pub mod foreign_files;
pub mod lock;
pub mod rebuild;
pub mod text_files;
pub mod write_behind;

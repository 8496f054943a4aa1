//! The commands that work on the files of a stopped member, and on snapshot files.

mod directory_state;
pub mod doctor;
pub mod inspect;
pub mod kv_hash;
pub mod recover;
pub mod restore;
pub mod snapshots;

//! Continuous backup and snapshots, and the data that is restored from them.

pub mod directory;
mod health;
mod restored;
#[cfg(feature = "s3")]
mod s3;
mod snapshots;
mod stores;
mod undelete;

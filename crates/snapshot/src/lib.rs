//! Reads and writes etcd's snapshot files: a bbolt database, followed by its SHA-256.
//!
//! [`Encoder`] streams a view of the store as such a file. [`load()`] and [`status()`] read one,
//! and return a result only if the whole file is valid. A [`Reader`] yields its versions one at a time. The module `bolt` has the container format, and
//! `schema` has etcd's buckets. [`check_takeover`] compares the database of a stopped etcd with its log.
//!
//! **Never**: writes to a disk, maps a file, or panics on a file's contents.

mod bolt;
mod encoder;
mod error;
mod etcd_log;
mod file;
mod load;
mod metadata;
mod reader;
mod schema;
mod settings;
mod status;
mod takeover;
#[cfg(test)]
mod tests;

pub use encoder::{Encoder, Origin};
pub use error::{Error, TakeoverError};
pub use etcd_log::{EtcdIds, EtcdLog};
pub use file::{HashCheck, Source, open};
pub use load::{Contents, load};
pub use metadata::EtcdState;
pub use reader::{Download, Reader};
pub use status::{Status, status};
pub use takeover::check_takeover;

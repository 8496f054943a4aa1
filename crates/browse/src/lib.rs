//! The pages of the service `raftkv.keys.v1.Keys`, each read from one view of the store.
//!
//! A page ends at its limit of entries, or after a bounded amount of work. The caller adds the
//! header and the times of versions, and authorizes the request.
//!
//! **Never**: writes, or reads a clock. The store may read an uncached value from the disk for it.

mod find;
mod history;
mod level;
mod list;
mod page;
mod pattern;
#[cfg(test)]
mod tests;
mod usage;

pub use find::find;
pub use history::history;
pub use level::prefix_end;
pub use list::list;
pub use page::{Error, IsWanted};
pub use usage::usage;

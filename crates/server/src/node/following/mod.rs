//! This member's part in following another cluster.

mod serving;
pub mod source;
pub mod thread;

pub use serving::Continuity;

//! The member's diagnostic log: outputs, their queues, and rate-limited warnings.

mod outputs;
mod queue;
pub mod warnings;

pub use outputs::{flush, print_error, start};

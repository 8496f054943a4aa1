//! The member's diagnostic log: outputs, their queues, and rate-limited warnings.

mod config;
mod level;
mod outputs;
mod queue;
mod recent;
pub mod warnings;

pub use config::{LogConfig, LogOutput};
pub use level::{SECURITY, level, parse_level, set_level};
pub use outputs::{flush, print_error, start};
pub use queue::{LogFiles, LogQueue};
pub use recent::{Recent, recent_lines};

//! The global flags of etcdctl that scripts carry but users rarely need. `--help` omits them.

use std::time::Duration;

use clap::Args;

use super::parse_duration;
use super::units::parse_size;
use crate::environment::parse_bool;

#[derive(Args, Clone, Debug)]
pub(crate) struct RareFlags {
    /// Idle time after which a connection is pinged; at least 6s [default: 6s]
    #[arg(long, global = true, hide = true, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) keepalive_time: Option<Duration>,

    /// Time to wait for the response to a ping [default: 2s]
    #[arg(long, global = true, hide = true, value_parser = parse_duration, value_name = "DURATION")]
    pub(crate) keepalive_timeout: Option<Duration>,

    /// Accepted without effect
    #[arg(long, global = true, hide = true, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_parser = parse_bool)]
    debug: Option<bool>,

    /// Accepted without effect; only the server limits a request
    #[arg(long, global = true, hide = true, value_parser = parse_size, value_name = "SIZE")]
    max_request_bytes: Option<u64>,

    /// Accepted without effect; only the server limits a response
    #[arg(long, global = true, hide = true, value_parser = parse_size, value_name = "SIZE")]
    max_recv_bytes: Option<u64>,
}

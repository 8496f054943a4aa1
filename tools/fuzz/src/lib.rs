//! Fuzz targets: what a member does with arbitrary bytes from a peer, a disk or a client.
//!
//! Each target is a plain function of its input, and panics when a rule is broken. The programs in
//! `src/bin` have libFuzzer call them, guided by the branches that inputs reach; `cargo test` calls them
//! with the inputs in `seeds`. `docs/internals/testing.md` has the commands.
//!
//! Random bytes fail at the first checksum. So the targets put in lengths and checksums themselves, and
//! the inputs say what stands between them.

mod client_calls;
mod compressed_values;
mod etcd_logs;
mod generated_seeds;
mod input;
mod json_requests;
mod key_files;
mod log_format;
mod log_recovery;
mod peer_frames;
mod peer_messages;
mod snapshot_files;
mod tokens;

pub use client_calls::client_calls;
pub use compressed_values::compressed_values;
pub use etcd_logs::etcd_logs;
pub use generated_seeds::{generated_seeds, write_generated_seeds};
pub use json_requests::json_requests;
pub use key_files::key_files;
pub use log_recovery::log_recovery;
pub use peer_frames::peer_frames;
pub use peer_messages::peer_messages;
pub use snapshot_files::snapshot_files;
pub use tokens::tokens;

/// A target: takes an input, and panics if it breaks a rule.
pub type Target = fn(&[u8]);

/// All targets by name.
pub const TARGETS: [(&str, Target); 10] = [
    ("peer_frames", peer_frames),
    ("peer_messages", peer_messages),
    ("log_recovery", log_recovery),
    ("client_calls", client_calls),
    ("json_requests", json_requests),
    ("tokens", tokens),
    ("key_files", key_files),
    ("snapshot_files", snapshot_files),
    ("etcd_logs", etcd_logs),
    ("compressed_values", compressed_values),
];

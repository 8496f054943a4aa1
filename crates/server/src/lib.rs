//! One member as a process: threads, gRPC, HTTP. The only asynchronous crate of a member, and one of two
//! ways to run a [`replica::Replica`]; the other is the simulation.
//!
//! # Threads
//!
//! | thread | what it does |
//! |---|---|
//! | `net-0`.. | clients' connections, each on one thread for its life; short reads are answered here |
//! | `read-0`.. | long reads, and the encoding of long answers |
//! | `log` | writes log lines, one for each output |
//! | `node` | the replica, and the streams to its peers: what arrived is one batch; busy clients do not delay heartbeats |
//! | `disk` | the log: whatever queued up during one sync is the next batch |
//! | `fetch` | old entries and chunks of checkpoints, read for peers that lag |
//! | `checkpoint` | checkpoints: writes the member's own, receives those of others |
//! | `backup`, `backup-io` | uploads to the backup archive, while the member leads |
//! | `hash` | the hash of the store from before a compaction |
//! | `scrub` | all files, read once in a while to find damage |
//! | `tls-clients`, `tls-peers` | TLS handshakes of accepted connections |
//! | `bcrypt-0`.. | password hashes |
//! | `reload` | looks for changed certificates and keys |
//! | main | starts, waits for a signal, stops |
//!
//! A write changes threads twice: from a network thread to the node and back (`threads::pending_requests`).
//! A read is answered from the state that the node last published, an [`arc_swap::ArcSwap`]: it takes no
//! lock, and waits for no write and no sync.
//!
//! # Data directory
//!
//! `--data-dir` is by default `${name}.raft-kv` in the working directory. It holds the log ([`wal`]): META
//! with term, vote and identity, the segments, and the lock that keeps a second process out; `MEMBERS`,
//! the members of the cluster; and checkpoints of the store, from the newest of which a member starts.
//!
//! # Identity
//!
//! Ids of members and of the cluster are derived from `--initial-cluster` and `--initial-cluster-token` at
//! the first start ([`config::identity`]); a member that joins later is told by the others. From then on the data
//! directory says which member this is, and the log which others there are.
//!
//! **Never**: decides anything that consensus or the store should.

mod api;
mod auth;
mod call;
pub mod config;
mod connections;
mod dispatch;
mod gateway;
mod grpc;
mod http;
mod http2;
mod key_files;
mod limits;
mod logging;
mod metrics;
pub mod null_server;
mod os;
pub mod parsers;
mod peers;
mod process;
mod threads;
mod tls;

pub use api::API_VERSION;
pub use os::huge_pages::allow_huge_pages;
pub use process::data_dir::{read_members, read_members_for_recovery};
pub use process::exclusion::refusal as exclusion;
pub use process::new_cluster::{force_new_cluster, unchecked_members};
pub use process::restore::RestoreTarget;
pub use process::run::run;
pub use process::running::Running;
pub use process::server_name::ServerName;
pub use process::start_error::StartError;
pub use process::startup::start;

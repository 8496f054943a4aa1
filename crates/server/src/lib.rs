//! One member as a process: flags, threads, peer connections, gRPC and HTTP. It is one of two ways
//! to run a [`replica::Replica`]; the other is the simulator.
//!
//! The folders are layers, and each imports only from lower ones. `ARCHITECTURE.md` in the root of
//! the repository describes them, and the threads.
//!
//! **Never**: decides anything that consensus or the store should.

mod api;
mod base;
mod datadir;
mod member;
mod net;
mod node;
pub mod null_server;
pub mod parsers;
mod rpc;
pub mod settings;

pub use base::os::freed_memory::register_memory_return;
pub use base::version::API_VERSION;
pub use base::{cluster, identity, urls};
pub use datadir::exclusion::read as exclusion;
pub use datadir::layout::DataDir;
pub use datadir::rebuild::read_members_for_recovery;
pub use datadir::restore_record::RestoreRecord;
pub use datadir::scratch::cache as scratch_cache;
pub use datadir::text_files::read_members;
pub use member::new_cluster::{
    check_all_stopped, clock_revision, force_new_cluster, running_members, unchecked_members,
    unchecked_revision,
};
pub use member::restore::RestoreTarget;
pub use member::run::run;
pub use member::running::{Running, Stopped};
pub use member::server_name::ServerName;
pub use member::start_error::StartError;
pub use member::startup::start;
pub use net::addresses::PeerAddresses;
pub use node::exit::Exit;

//! The node's, the disk's and the reader threads, and the way of requests to the node.

pub mod checkpoints;
pub mod disk;
pub mod inbox;
pub mod node;
pub mod pending_requests;
pub mod readers;
pub mod scrubbing;
pub mod watching;

/// Lets other threads have most of the processor while they want it: the work of this one is long, and no client waits
/// for it.
fn yield_to_others() {
    // Linux has a priority for each thread. Elsewhere this would be the priority of the process.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::setpriority_process(None, 10);
}

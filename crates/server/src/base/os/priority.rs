//! Scheduling priority of threads.

/// Lowers the priority of the calling thread, for long background work that no client waits for.
pub fn lower_for_this_thread() {
    // Linux has a priority for each thread. Elsewhere this would be the priority of the process.
    #[cfg(target_os = "linux")]
    let _ = rustix::process::setpriority_process(None, 10);
}

//! The resources that this process uses, as Linux reports them.

use crate::base::os::open_files::open_now;
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};
use std::fs::read_to_string;

/// The values of Prometheus's standard metrics of a process.
pub struct ProcessStats {
    pub cpu_seconds: f64,
    pub resident_bytes: u64,
    pub virtual_bytes: u64,
    /// The Unix time of the start.
    pub start_second: u64,
    pub open_files: u64,
    pub open_files_max: u64,
}

impl ProcessStats {
    /// Reads the values; `None` on a system without `/proc`. Lists all open files.
    pub fn read() -> Option<ProcessStats> {
        let stat = read_to_string("/proc/self/stat").ok()?;
        // The second field is the program's name, which may contain spaces and parentheses.
        let fields: Vec<&str> = stat.rsplit_once(") ")?.1.split(' ').collect();
        // Fields are numbered as in proc_pid_stat(5).
        let field = |number: usize| fields.get(number - 3)?.parse::<u64>().ok();
        let system = read_to_string("/proc/stat").ok()?;
        let boot: u64 = system.lines().find_map(|it| it.strip_prefix("btime "))?.parse().ok()?;
        let ticks = clock_ticks_per_second();
        Some(ProcessStats {
            cpu_seconds: (field(14)? + field(15)?) as f64 / ticks as f64,
            resident_bytes: resident_bytes()?,
            virtual_bytes: field(23)?,
            start_second: boot + field(22)? / ticks,
            open_files: open_now() as u64,
            open_files_max: getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX),
        })
    }
}

/// Returns the resident memory; `None` on a system without `/proc`.
pub fn resident_bytes() -> Option<u64> {
    let pages: u64 = read_to_string("/proc/self/statm").ok()?.split(' ').nth(1)?.parse().ok()?;
    Some(pages * page_size() as u64)
}

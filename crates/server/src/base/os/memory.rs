//! The memory that the system lets this process use.

use std::fs;
use std::path::Path;

/// The limit where the system reports none, in bytes.
const ASSUMED_BYTES: u64 = 4 << 30;
/// The source of that limit.
pub const ASSUMED: &str = "assumed";

/// Returns the limit in bytes, and the name of its source: the cgroup, or else the machine.
pub fn limit() -> (u64, &'static str) {
    let cgroups = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
    match (cgroup_limit(&cgroups, Path::new("/sys/fs/cgroup")), machine_bytes()) {
        (Some(bytes), machine) if machine.is_none_or(|machine| bytes < machine) => {
            (bytes, "cgroup")
        }
        (_, Some(bytes)) => (bytes, "machine"),
        (_, None) => (ASSUMED_BYTES, ASSUMED),
    }
}

/// Returns the lowest limit of the process's cgroups and their ancestors, of version 1 or 2.
///
/// In a container the mount shows only a subtree. Its root is then the one ancestor that is found.
fn cgroup_limit(cgroups: &str, mount: &Path) -> Option<u64> {
    let of_line = |line: &str| {
        let (controllers, path) = line.split_once(':')?.1.split_once(':')?;
        let (root, files) = match controllers {
            "" => (mount.to_owned(), &["memory.max", "memory.high"][..]),
            _ if controllers.split(',').any(|name| name == "memory") => {
                (mount.join("memory"), &["memory.limit_in_bytes"][..])
            }
            _ => return None,
        };
        let groups =
            Path::new(path.trim_start_matches('/')).ancestors().map(|group| root.join(group));
        let paths = groups.flat_map(|group| files.iter().map(move |file| group.join(file)));
        paths.filter_map(|path| fs::read_to_string(path).ok()?.trim().parse().ok()).min()
    };
    cgroups.lines().filter_map(of_line).min()
}

#[cfg(target_os = "linux")]
fn machine_bytes() -> Option<u64> {
    let text = fs::read_to_string("/proc/meminfo").ok()?;
    let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    total.trim().strip_suffix(" kB")?.parse::<u64>().ok()?.checked_mul(1024)
}

#[cfg(not(target_os = "linux"))]
fn machine_bytes() -> Option<u64> {
    let output = std::process::Command::new("/usr/sbin/sysctl").args(["-n", "hw.memsize"]).output();
    String::from_utf8_lossy(&output.ok()?.stdout).trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn limit_with(cgroups: &str, files: &[(&str, &str)]) -> Option<u64> {
        let mount = tempfile::tempdir().unwrap();
        for (path, text) in files {
            let path = mount.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
        }
        cgroup_limit(cgroups, mount.path())
    }

    #[test]
    fn lowest_limit_of_a_cgroup_and_its_ancestors_counts() {
        let files =
            [("a/b/memory.max", "max\n"), ("a/memory.max", "900\n"), ("c/memory.max", "1\n")];
        assert_eq!(limit_with("0::/a/b\n", &files), Some(900));
        assert_eq!(limit_with("0::/a\n", &[files[1], ("a/memory.high", "800\n")]), Some(800));
        assert_eq!(limit_with("0::/\n", &files), None);
    }

    #[test]
    fn container_finds_its_limit_at_the_root_of_the_mount() {
        let cgroups = "5:cpu:/docker/x\n4:blkio,memory:/docker/x\n0::/\n";
        assert_eq!(limit_with(cgroups, &[("memory/memory.limit_in_bytes", "700\n")]), Some(700));
        assert_eq!(limit_with("0::/docker/x\n", &[("memory.max", "600\n")]), Some(600));
    }
}

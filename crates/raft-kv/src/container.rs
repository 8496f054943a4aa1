//! The entry point of the container image, which has no shell for a script.
//!
//! The image's defaults cannot be `ENV` or `CMD` of the Dockerfile: a member refuses a setting that
//! is both a flag and a variable, and any argument of `docker run` replaces the whole `CMD`.

use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

/// The name of the link through which the image starts the binary.
pub const NAME: &str = "raft-kv-entrypoint";
const PROGRAMS: [&str; 4] = ["raft-kv", "etcd", "etcdctl", "etcdutl"];

/// Replaces the process with the command that the container's arguments stand for.
pub fn run(words: Vec<OsString>) -> ExitCode {
    let is_set = |variable: &str| std::env::var_os(variable).is_some_and(|it| !it.is_empty());
    let words = command(words, &is_set, has_own_directory());
    // As in etcd's image, the program's name may be a path.
    let error = match std::env::current_exe() {
        Ok(binary) => Command::new(binary).arg0(&words[0]).args(&words[1..]).exec(),
        Err(error) => error,
    };
    eprintln!("{NAME}: cannot run {}: {error}", words[0].display());
    ExitCode::FAILURE
}

/// Returns whether the user has provided for a member's default data directory, which is relative:
/// by another working directory than `/`, or by a mount there.
fn has_own_directory() -> bool {
    let is_data = |path: &Path| path.extension().is_some_and(|it| it == "raft-kv" || it == "etcd");
    let mut root = std::fs::read_dir("/").into_iter().flatten().flatten();
    std::env::current_dir().is_ok_and(|it| it != Path::new("/"))
        || root.any(|entry| is_data(&entry.path()))
}

/// Returns the program's name and its arguments, with the image's defaults for a member.
fn command(
    mut words: Vec<OsString>,
    is_set: &dyn Fn(&str) -> bool,
    has_own_directory: bool,
) -> Vec<OsString> {
    let is_default = words.is_empty();
    if is_default {
        words.push("server".into());
    }
    let name = Path::new(&words[0]).file_name().unwrap_or_default();
    let is_etcd = name == "etcd";
    if !PROGRAMS.iter().any(|program| name == *program) {
        words.insert(0, "raft-kv".into());
    }
    let is_server = words.get(1).is_some_and(|word| word == "server");
    if !(is_etcd || is_server) || is_set("ETCD_CONFIG_FILE") {
        return words;
    }
    let mut defaults = Vec::new();
    if !is_set("ETCD_DATA_DIR") && (is_default || !has_own_directory) {
        defaults.push("--data-dir=/var/lib/raft-kv/data");
    }
    // A member with arguments listens only where they say, as in etcd.
    if is_default && !is_set("ETCD_LISTEN_CLIENT_URLS") {
        defaults.push("--listen-client-urls=http://0.0.0.0:2379");
        if !is_set("ETCD_ADVERTISE_CLIENT_URLS") {
            defaults.push("--advertise-client-urls=http://localhost:2379");
        }
    }
    // Before the user's flags, because the last value of a flag counts.
    let first_flag = if is_etcd { 1 } else { 2 };
    words.splice(first_flag..first_flag, defaults.into_iter().map(OsString::from));
    words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn defaults_yield_to_variables_flags_and_directories() {
        let data = "--data-dir=/var/lib/raft-kv/data";
        let listen = "--listen-client-urls=http://0.0.0.0:2379";
        let all = format!("{data} {listen} --advertise-client-urls=http://localhost:2379");
        for (given, variable, has_own_directory, expected) in [
            ("", "", false, format!("raft-kv server {all}")),
            ("", "", true, format!("raft-kv server {all}")),
            ("", "ETCD_ADVERTISE_CLIENT_URLS", false, format!("raft-kv server {data} {listen}")),
            ("", "ETCD_LISTEN_CLIENT_URLS", false, format!("raft-kv server {data}")),
            ("", "ETCD_CONFIG_FILE", false, "raft-kv server".into()),
            ("server --data-dir=/x", "", false, format!("raft-kv server {data} --data-dir=/x")),
            ("server --name a", "ETCD_DATA_DIR", false, "raft-kv server --name a".into()),
            ("server --name a", "", true, "raft-kv server --name a".into()),
            (
                "/usr/local/bin/etcd -name a",
                "",
                false,
                format!("/usr/local/bin/etcd {data} -name a"),
            ),
            ("etcdctl get server", "", false, "etcdctl get server".into()),
            ("get etcd", "", false, "raft-kv get etcd".into()),
        ] {
            let words = given.split_whitespace().map(OsString::from).collect();
            let words = command(words, &|name| name == variable, has_own_directory);
            assert_eq!(words.join(" ".as_ref()), *expected, "{given:?} with {variable:?}");
        }
    }
}

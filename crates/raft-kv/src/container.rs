//! The entry point of the container image, which has no shell for a script.
//!
//! The image's defaults cannot be `ENV` or `CMD` of the Dockerfile: a member refuses a setting that
//! is both a flag and a variable, and any argument of `docker run` replaces the whole `CMD`.

mod bitnami;

use server::ServerName;
use server::settings::flags::{self, Invocation};
use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

/// The name of the link through which the image starts the binary.
pub const NAME: &str = "raft-kv-entrypoint";
const PROGRAMS: [&str; 4] = ["raft-kv", "etcd", "etcdctl", "etcdutl"];
const VOLUME: &str = "/var/lib/raft-kv";
const DATA: &str = "/var/lib/raft-kv/data";
/// The working directory of etcd's image.
const ETCD_VOLUME: &str = "/var/lib/etcd";

/// Replaces the process with the command that the container's arguments stand for.
pub fn run(words: Vec<OsString>) -> ExitCode {
    let is_set = |variable: &str| std::env::var_os(variable).is_some_and(|it| is_on(variable, &it));
    let checked = command(words, &is_set, default_data_directory).and_then(|words| {
        if starts_member(&words) {
            bitnami::check_settings()?;
            check_own_default(&words)?;
        }
        Ok(words)
    });
    let words = match checked {
        Ok(words) => words,
        Err(why) => {
            cli::print_error(format_args!("{NAME}: {why}"));
            return ExitCode::from(2);
        }
    };
    // As in etcd's image, the program's name may be a path.
    let error = match std::env::current_exe() {
        Ok(binary) => Command::new(binary).arg0(&words[0]).args(&words[1..]).exec(),
        Err(error) => error,
    };
    cli::print_error(format_args!("{NAME}: cannot run {}: {error}", words[0].display()));
    ExitCode::FAILURE
}

fn starts_member(words: &[OsString]) -> bool {
    Path::new(&words[0]).ends_with("etcd") || words.get(1).is_some_and(|word| word == "server")
}

/// Refuses to let a member without a data directory start empty in its own default, beside data.
fn check_own_default(words: &[OsString]) -> Result<(), String> {
    let text = |word: &OsString| word.to_string_lossy().into_owned();
    let is_etcd = Path::new(&words[0]).ends_with("etcd");
    let arguments = words.iter().skip(if is_etcd { 1 } else { 2 }).map(text);
    let variables = std::env::vars_os().map(|(name, value)| (text(&name), text(&value)));
    // The member reports invalid settings.
    let Ok(Invocation::Run(given)) = flags::read(arguments, variables) else { return Ok(()) };
    if !given.value("data-dir").is_empty() {
        return Ok(());
    }
    let current = std::env::current_dir().unwrap_or_default();
    let server = if is_etcd { ServerName::Etcd } else { ServerName::RaftKv };
    check_no_other_data(&current.join(server.default_data_dir(given.value("name"))), &current)
}

/// Chooses the data directory of a member that is given none: [`DATA`], Bitnami's, that of etcd's
/// image, or `None` for the member's own default, which is a folder in the working directory.
///
/// # Errors
/// When that place has no data and another one has, because the member would start empty beside it.
fn default_data_directory(has_arguments: bool) -> Result<Option<PathBuf>, String> {
    let (root, current) = (Path::new("/"), std::env::current_dir().unwrap_or_default());
    if has_arguments && (current != root || !default_folders(root).is_empty()) {
        return Ok(None);
    }
    let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
    if current == root && mounts.contains(&format!(" {ETCD_VOLUME} ")) && !has_data(DATA.as_ref()) {
        std::env::set_current_dir(ETCD_VOLUME).map_err(|why| format!("{ETCD_VOLUME}: {why}"))?;
        // Without arguments, etcd's image runs `etcd`, and this one `raft-kv server`.
        let folders = default_folders(ETCD_VOLUME.as_ref());
        return Ok(<[PathBuf; 1]>::try_from(folders)
            .ok()
            .filter(|_| !has_arguments)
            .map(|[it]| it));
    }
    let is_bitnami = [" /bitnami ", " /bitnami/etcd"].iter().any(|path| mounts.contains(path))
        || has_data(bitnami::DATA.as_ref());
    let default = if is_bitnami && !has_data(DATA.as_ref()) { bitnami::DATA } else { DATA };
    check_no_other_data(default.as_ref(), &current).map(|()| Some(default.into()))
}

fn check_no_other_data(chosen: &Path, current: &Path) -> Result<(), String> {
    let folders = ["/".as_ref(), current, VOLUME.as_ref(), ETCD_VOLUME.as_ref()];
    let known = [DATA, VOLUME, ETCD_VOLUME, bitnami::DATA, bitnami::VOLUME].map(PathBuf::from);
    let mut places = folders.into_iter().flat_map(default_folders).chain(known);
    match places.find(|path| has_data(path)).filter(|_| !has_data(chosen)) {
        Some(other) => Err(format!(
            "{} has a member's data, but is not the default data directory here; set ETCD_DATA_DIR, \
             --data-dir or a configuration file's data-dir, to that directory or to a new one",
            other.display()
        )),
        None => Ok(()),
    }
}

/// Returns the entries of a folder that are named like a member's default data directory.
fn default_folders(folder: &Path) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(folder).into_iter().flatten().flatten().map(|it| it.path());
    paths.filter(|it| it.extension().is_some_and(|it| it == "raft-kv" || it == "etcd")).collect()
}

fn has_data(path: &Path) -> bool {
    path.join("member").is_dir() || path.join("MEMBERS").is_file()
}

/// Returns the program's name and its arguments, with the image's defaults for a member.
fn command(
    mut words: Vec<OsString>,
    is_set: &dyn Fn(&str) -> bool,
    default_data_directory: impl Fn(bool) -> Result<Option<PathBuf>, String>,
) -> Result<Vec<OsString>, String> {
    let is_default = words.is_empty();
    if is_default {
        words.push("server".into());
    }
    let name = Path::new(&words[0]).file_name().unwrap_or_default();
    let is_etcd = name == "etcd";
    if !PROGRAMS.iter().any(|program| name == *program) {
        words.insert(0, "raft-kv".into());
    }
    let has_flag = |name: &str| {
        let names = words.iter().filter_map(|word| word.to_str()?.strip_prefix('-'));
        names.map(|it| it.trim_start_matches('-')).any(|it| it.split('=').next() == Some(name))
    };
    let needs_nothing = ["config-file", "version", "help", "h"].into_iter().any(has_flag);
    if !starts_member(&words) || is_set("ETCD_CONFIG_FILE") || needs_nothing {
        return Ok(words);
    }
    let mut defaults = Vec::new();
    if !is_set("ETCD_DATA_DIR") && !has_flag("data-dir") {
        let directory = default_data_directory(!is_default)?;
        defaults.extend(directory.map(|it| format!("--data-dir={}", it.display())));
    }
    // A member with arguments listens only where they say, as in etcd.
    if is_default && !is_set("ETCD_LISTEN_CLIENT_URLS") {
        if is_set("ETCD_IMPORT_ETCD_DATA") {
            return Err("this image would serve etcd's data on all addresses; set ETCD_LISTEN_CLIENT_URLS, \
                 to http://localhost:2379 as in etcd, or to http://0.0.0.0:2379 as in Bitnami's image, and \
                 ETCD_ADVERTISE_CLIENT_URLS to the URL that clients use"
                .to_owned());
        }
        check_may_listen_everywhere(is_set)?;
        let is_tls =
            ["ETCD_CERT_FILE", "ETCD_TRUSTED_CA_FILE", "ETCD_AUTO_TLS"].into_iter().any(is_set);
        let scheme = if is_tls { "https" } else { "http" };
        defaults.push(format!("--listen-client-urls={scheme}://0.0.0.0:2379"));
        if !is_set("ETCD_ADVERTISE_CLIENT_URLS") {
            defaults.push(format!("--advertise-client-urls={scheme}://localhost:2379"));
        }
    }
    let first_flag = if is_etcd { 1 } else { 2 };
    words.splice(first_flag..first_flag, defaults.into_iter().map(OsString::from));
    Ok(words)
}

fn is_on(variable: &str, value: &OsStr) -> bool {
    match variable {
        "ALLOW_NONE_AUTHENTICATION" => value.to_str().is_some_and(bitnami::is_yes),
        _ => !["", "false", "0"].iter().any(|off| value == *off),
    }
}

/// Refuses the default of all addresses, unless clients must identify themselves or need not.
fn check_may_listen_everywhere(is_set: &dyn Fn(&str) -> bool) -> Result<(), String> {
    // A standby has its source's users, whatever its password is. A server's certificate stops no client.
    let has_password = ["ETCD_ROOT_PASSWORD", "ETCD_ROOT_PASSWORD_FILE"].into_iter().any(is_set)
        && !is_set("ETCD_FOLLOW");
    if has_password || is_set("ETCD_TRUSTED_CA_FILE") || is_set("ALLOW_NONE_AUTHENTICATION") {
        return Ok(());
    }
    Err("this image would serve every client on all addresses; set one of these:
  ETCD_ROOT_PASSWORD=PASSWORD     clients log in; not for a standby
  ETCD_TRUSTED_CA_FILE=FILE       clients need a certificate; with ETCD_CERT_FILE and ETCD_KEY_FILE
  ETCD_LISTEN_CLIENT_URLS=URLS    it listens only there; with ETCD_ADVERTISE_CLIENT_URLS
  ALLOW_NONE_AUTHENTICATION=yes   it listens on all addresses without any of those"
        .to_owned())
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
            (
                "",
                "ETCD_CERT_FILE",
                false,
                format!("raft-kv server {}", all.replace("http:", "https:")),
            ),
            ("", "ETCD_CONFIG_FILE", false, "raft-kv server".into()),
            ("server --data-dir=/x", "", false, "raft-kv server --data-dir=/x".into()),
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
            let directory =
                |has_arguments| Ok((!(has_arguments && has_own_directory)).then_some(DATA.into()));
            let is_set = |name: &str| name == variable || name == "ETCD_ROOT_PASSWORD";
            let words = command(words, &is_set, directory).unwrap();
            assert_eq!(words.join(" ".as_ref()), *expected, "{given:?} with {variable:?}");
        }
        let imports = command(Vec::new(), &|name| name == "ETCD_IMPORT_ETCD_DATA", |_| Ok(None));
        assert!(imports.unwrap_err().contains("set ETCD_LISTEN_CLIENT_URLS"));
    }

    #[test]
    fn only_a_yes_allows_open_service() {
        let allows = |it: &str| is_on("ALLOW_NONE_AUTHENTICATION", it.as_ref());
        assert_eq!(["yes", "True", "no", "off"].map(allows), [true, true, false, false]);
    }

    #[test]
    fn default_command_needs_protection_or_an_explicit_choice() {
        for (variables, starts) in [
            ("", false),
            ("ETCD_CERT_FILE ETCD_KEY_FILE", false),
            ("ETCD_AUTO_TLS", false),
            ("ETCD_ROOT_PASSWORD ETCD_FOLLOW", false),
            ("ETCD_ROOT_PASSWORD_FILE", true),
            ("ETCD_TRUSTED_CA_FILE", true),
            ("ETCD_LISTEN_CLIENT_URLS", true),
            ("ALLOW_NONE_AUTHENTICATION", true),
        ] {
            let is_set = |name: &str| variables.split(' ').any(|it| it == name);
            assert_eq!(command(Vec::new(), &is_set, |_| Ok(None)).is_ok(), starts, "{variables}");
        }
    }
}

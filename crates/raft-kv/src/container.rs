//! The entry point of the container image, which has no shell for a script.
//!
//! The image's defaults cannot be `ENV` or `CMD` of the Dockerfile: a member refuses a setting that
//! is both a flag and a variable, and any argument of `docker run` replaces the whole `CMD`.

pub mod bitnami;
pub mod data_directory;

use server::settings::flags::{self, Flags, Invocation};
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Command, ExitCode};

/// The name of the link through which the image starts the binary.
pub const NAME: &str = "raft-kv-entrypoint";

type Variables = BTreeMap<String, String>;

/// Replaces the process with the command that the container's arguments stand for.
pub fn run(words: Vec<OsString>) -> ExitCode {
    let variables = variables();
    let checked = command(words, &variables, data_directory::has_volume_of_bitnami());
    let checked = checked.and_then(|words| match member_arguments(&words) {
        Some(arguments) => {
            bitnami::set_up(&variables, has_file(&arguments, &variables)).map(|()| words)
        }
        None => Ok(words),
    });
    match checked {
        Ok(words) => execute(&words, health_check_login(&words, &variables)),
        Err(why) => {
            cli::print_error(format_args!("{NAME}: {why}"));
            ExitCode::from(2)
        }
    }
}

/// Returns root's login for the image's health check, unless the container has other credentials
/// for clients. No other command gets it.
fn health_check_login(words: &[OsString], variables: &Variables) -> Variables {
    let credentials =
        ["ETCDCTL_USER", "ETCDCTL_PASSWORD", "ETCDCTL_CERT", "ETCDCTL_AUTH_JWT_TOKEN"];
    let has_credentials = credentials.iter().any(|it| variables.contains_key(*it));
    if words == ["raft-kv", "endpoint", "health"] && !has_credentials {
        bitnami::root_login(variables)
    } else {
        Variables::new()
    }
}

/// Returns the variables of this process that are not empty.
fn variables() -> Variables {
    let all = std::env::vars_os().filter(|(_, value)| !value.is_empty());
    all.filter_map(|(name, value)| name.into_string().ok().zip(value.into_string().ok())).collect()
}

/// Replaces the process with this binary, under the name that is the first word.
fn execute(words: &[OsString], added: Variables) -> ExitCode {
    let error = match std::env::current_exe() {
        Ok(binary) => Command::new(binary).arg0(&words[0]).args(&words[1..]).envs(added).exec(),
        Err(error) => error,
    };
    cli::print_error(format_args!("{NAME}: cannot run {}: {error}", words[0].display()));
    ExitCode::FAILURE
}

/// Returns the program's name and its arguments, with the image's client URLs for a member.
fn command(
    mut words: Vec<OsString>,
    variables: &Variables,
    has_volume_of_bitnami: bool,
) -> Result<Vec<OsString>, String> {
    let is_default = words.is_empty();
    // As in etcd's image, the program's name may be a path.
    match words.first().map(|it| Path::new(it).file_name().and_then(|it| it.to_str())) {
        None => words.push("etcd".into()),
        Some(Some("raft-kv" | "etcd" | "etcdctl" | "etcdutl")) => {}
        // The command of Bitnami's image.
        Some(_) if words[0] == "/opt/bitnami/scripts/etcd/run.sh" => words[0] = "etcd".into(),
        Some(Some("sh" | "bash")) => {
            return Err("this image has no shell; give `etcd` and its flags as the command".into());
        }
        Some(_) => words.insert(0, "raft-kv".into()),
    }
    let Some(arguments) = member_arguments(&words) else { return Ok(words) };
    let is_of_bitnami = Path::new(&words[0]).ends_with("etcd")
        && bitnami::is_its_command(&arguments, variables, has_volume_of_bitnami);
    // Any other member listens only where its settings say, as in etcd.
    if (is_default || is_of_bitnami) && !has_file(&arguments, variables) {
        // The member reports invalid settings.
        if let Ok(Invocation::Run(given)) = flags::read(arguments, variables.clone()) {
            let urls = client_urls(&given, bitnami::allows_no_password(variables) == Some(true))?;
            words.splice(1..1, urls.into_iter().map(OsString::from));
        }
    }
    Ok(words)
}

/// Returns a member's flags, if the command starts one.
fn member_arguments(words: &[OsString]) -> Option<Vec<String>> {
    let is_etcd = Path::new(&words[0]).ends_with("etcd");
    let rest = if is_etcd { &words[1..] } else { words[1..].strip_prefix(&["server".into()])? };
    Some(rest.iter().map(|word| word.to_string_lossy().into_owned()).collect())
}

fn has_flag(arguments: &[String], name: &str) -> bool {
    let flags = arguments.iter().filter_map(|word| word.strip_prefix('-'));
    flags.map(|it| it.trim_start_matches('-')).any(|it| it.split('=').next() == Some(name))
}

/// Returns whether a configuration file replaces the flags.
fn has_file(arguments: &[String], variables: &Variables) -> bool {
    has_flag(arguments, "config-file") || variables.contains_key("ETCD_CONFIG_FILE")
}

/// Returns the flags for the client URLs that the settings leave open.
///
/// # Errors
/// When the member would listen on all addresses, and neither is protected nor `may_be_open`.
fn client_urls(given: &Flags, may_be_open: bool) -> Result<Vec<String>, String> {
    let has = |name: &str| !given.value(name).is_empty();
    let listen = given.given("listen-client-urls");
    // A standby has its source's users, whatever its password is. A server's certificate stops no client.
    let has_password = (has("root-password") || has("root-password-file")) && !has("follow");
    if !(listen.is_some() || has_password || has("trusted-ca-file") || may_be_open) {
        return Err("this image would serve every client on all addresses; set one of these:
  ETCD_ROOT_PASSWORD=PASSWORD     clients log in; for a new volume, and not for a standby
  ETCD_TRUSTED_CA_FILE=FILE       clients need a certificate; with ETCD_CERT_FILE and ETCD_KEY_FILE
  ETCD_LISTEN_CLIENT_URLS=URLS    it listens only there, as etcd does on http://localhost:2379
  ALLOW_NONE_AUTHENTICATION=yes   it listens on all addresses without any of those
With a password, existing data serves no client until authentication is on: run `raft-kv user add root`
with that password, and then `raft-kv auth enable`."
            .to_owned());
    }
    let has_tls = has("cert-file") || has("trusted-ca-file") || given.is_on("auto-tls");
    let scheme =
        if listen.map_or(has_tls, |it| it.starts_with("https")) { "https" } else { "http" };
    let urls = [("listen-client-urls", "0.0.0.0"), ("advertise-client-urls", "localhost")];
    let open = urls.into_iter().filter(|(name, _)| given.given(name).is_none());
    Ok(open.map(|(name, host)| format!("--{name}={scheme}://{host}:2379")).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses `NAME=VALUE` pairs that spaces separate.
    pub(super) fn variables(text: &str) -> Variables {
        let pairs = text.split_whitespace().filter_map(|it| it.split_once('='));
        pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
    }

    fn line(given: &str, set: &str, has_volume: bool) -> Result<String, String> {
        let words = given.split_whitespace().map(OsString::from).collect();
        Ok(command(words, &variables(set), has_volume)?.join(" ".as_ref()).display().to_string())
    }

    #[test]
    fn client_urls_are_added_to_the_default_command_and_to_bitnamis() {
        let listen = "--listen-client-urls=http://0.0.0.0:2379";
        let advertise = "--advertise-client-urls=http://localhost:2379";
        let both = format!("etcd {listen} {advertise}");
        for (given, set, expected) in [
            ("", "", both.clone()),
            ("", "ETCD_ADVERTISE_CLIENT_URLS=http://a:1", format!("etcd {listen}")),
            ("", "ETCD_LISTEN_CLIENT_URLS=http://a:1", format!("etcd {advertise}")),
            ("", "ETCD_CERT_FILE=a", both.replace("http:", "https:")),
            ("", "ETCD_TRUSTED_CA_FILE=a", both.replace("http:", "https:")),
            ("", "ETCD_AUTO_TLS=true", both.replace("http:", "https:")),
            ("", "ETCD_CONFIG_FILE=a", "etcd".into()),
            ("/opt/bitnami/scripts/etcd/run.sh", "", both.clone()),
            ("etcd --pre-vote", "", format!("{both} --pre-vote")),
            ("/usr/local/bin/etcd -name a", "", "/usr/local/bin/etcd -name a".into()),
            ("server --pre-vote", "", "raft-kv server --pre-vote".into()),
            ("etcdctl get server", "", "etcdctl get server".into()),
            ("get etcd", "", "raft-kv get etcd".into()),
        ] {
            let set = format!("{set} ALLOW_NONE_AUTHENTICATION=yes");
            assert_eq!(line(given, &set, false), Ok(expected), "{given:?} with {set}");
        }
        assert_eq!(line("etcd --pre-vote", "", false).unwrap(), "etcd --pre-vote");
        assert!(line("/bin/sh -c etcd", "", false).unwrap_err().contains("no shell"));
    }

    #[test]
    fn member_with_a_configuration_file_gets_no_client_urls() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "name: a\n").unwrap();
        let variable = format!("ETCD_CONFIG_FILE={}", file.path().display());
        assert_eq!(line("", &variable, false).unwrap(), "etcd");
        let given = format!("etcd --config-file={}", file.path().display());
        assert_eq!(line(&given, "", true).unwrap(), given);
    }

    #[test]
    fn all_addresses_need_protection_or_an_explicit_choice() {
        for (set, starts) in [
            ("", false),
            ("ETCD_CERT_FILE=a ETCD_KEY_FILE=a", false),
            ("ETCD_AUTO_TLS=true", false),
            ("ETCD_ROOT_PASSWORD=a ETCD_FOLLOW=a:1", false),
            ("ALLOW_NONE_AUTHENTICATION=off", false),
            ("ETCD_ROOT_PASSWORD_FILE=a", true),
            ("ETCD_TRUSTED_CA_FILE=a", true),
            ("ETCD_LISTEN_CLIENT_URLS=http://a:1", true),
            ("ALLOW_NONE_AUTHENTICATION=True", true),
        ] {
            assert_eq!(line("", set, false).is_ok(), starts, "{set}");
            assert_eq!(line("etcd --pre-vote", set, true).is_ok(), starts, "{set}");
        }
    }
}

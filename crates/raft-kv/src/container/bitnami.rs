//! Stands in for the scripts of Bitnami's image of etcd, or refuses the settings that need them.

use super::{Variables, has_flag};
use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;

/// The name of that image's health check, which is a link to the binary here.
pub const HEALTH_CHECK: &str = "healthcheck.sh";
/// The volume of that image.
pub(super) const VOLUME: &str = "/bitnami/etcd";
/// The data directory of that image.
pub(super) const DATA: &str = "/bitnami/etcd/data";
/// The folder from which it reads a configuration file.
const CONFIGURATION: &str = "/opt/bitnami/etcd/conf";
/// The flags that no command of that image has, because etcd refuses them beside the variables that
/// its entry point exports.
const EXPORTED: [&str; 4] = ["name", "data-dir", "listen-client-urls", "advertise-client-urls"];

/// Returns whether `etcd` with these arguments was probably written for Bitnami's image.
pub(super) fn is_its_command(
    arguments: &[String],
    variables: &Variables,
    has_volume: bool,
) -> bool {
    (has_volume || allows_no_password(variables).is_some() || has_password(variables))
        && !EXPORTED.iter().any(|name| has_flag(arguments, name))
}

/// Reads `ALLOW_NONE_AUTHENTICATION`, if it is set.
pub(super) fn allows_no_password(variables: &Variables) -> Option<bool> {
    is_yes(variables, "ALLOW_NONE_AUTHENTICATION")
}

fn has_password(variables: &Variables) -> bool {
    ["ETCD_ROOT_PASSWORD", "ETCD_ROOT_PASSWORD_FILE"].iter().any(|it| variables.contains_key(*it))
}

/// Returns whether Bitnami's scripts take a variable for true, if it is set.
fn is_yes(variables: &Variables, name: &str) -> Option<bool> {
    variables.get(name).map(|it| ["yes", "true", "1"].contains(&it.to_lowercase().as_str()))
}

/// Refuses the settings without which the member would start unprotected or empty. `has_file` says
/// whether the member reads a configuration file.
///
/// # Errors
/// The first such setting, and its replacement.
pub(super) fn set_up(variables: &Variables, has_file: bool) -> Result<(), String> {
    let files = Path::new(CONFIGURATION).read_dir().into_iter().flatten().flatten();
    let mut paths = files.map(|file| file.path().to_string_lossy().into_owned());
    let file = paths.find(|path| path.ends_with(".yaml") || path.ends_with(".yml"));
    check(variables, variables.get("ETCD_CONF_FILE").cloned().or(file).filter(|_| !has_file))?;
    if allows_no_password(variables).is_some() {
        // Test harnesses wait for this line of Bitnami's.
        cli::print_error("** etcd setup finished! **");
    }
    Ok(())
}

fn check(variables: &Variables, ignored_file: Option<String>) -> Result<(), String> {
    Err(if let Some(name) = variables.keys().find(|name| name.starts_with("ETCD_CFG_")) {
        format!(
            "{name} is not supported; set the ETCD_* variable of the corresponding flag instead"
        )
    } else if let Some(file) = ignored_file {
        format!("{file} would be ignored; name it in ETCD_CONFIG_FILE, or remove it")
    } else if is_yes(variables, "ETCD_START_FROM_SNAPSHOT") == Some(true) {
        format!(
            "ETCD_START_FROM_SNAPSHOT is not supported; remove it. If the volume has no data yet, \
             first run this image with `snapshot restore FILE --data-dir={DATA}`"
        )
    } else if allows_no_password(variables) == Some(false) && !has_password(variables) {
        "ALLOW_NONE_AUTHENTICATION asks for a password, but ETCD_ROOT_PASSWORD is missing or empty; \
         set it, or correct its Secret"
            .to_owned()
    } else {
        return Ok(());
    })
}

/// Checks the health of the container's member, with the address and credentials of its variables.
pub fn check_health() -> ExitCode {
    let words = ["etcdctl", "endpoint", "health"].map(OsString::from);
    super::execute(&words, client_variables(&super::variables()))
}

/// Translates a member's variables into those of a client. Flags would show the password to `ps`.
fn client_variables(member: &Variables) -> Variables {
    let get = |name: &str| member.get(name).cloned();
    let has_unknown_issuer = is_yes(member, "ETCD_AUTO_TLS") == Some(true)
        || (get("ETCD_CERT_FILE").is_some() && get("ETCD_TRUSTED_CA_FILE").is_none());
    let client = [
        ("ETCDCTL_ENDPOINTS", get("ETCD_ADVERTISE_CLIENT_URLS").and_then(|it| first(&it, ','))),
        ("ETCDCTL_CERT", get("ETCD_CERT_FILE")),
        ("ETCDCTL_KEY", get("ETCD_KEY_FILE")),
        ("ETCDCTL_CACERT", get("ETCD_TRUSTED_CA_FILE")),
        ("ETCDCTL_INSECURE_SKIP_TLS_VERIFY", has_unknown_issuer.then(|| "true".to_owned())),
    ];
    let client = client.into_iter().filter_map(|(name, value)| Some((name.to_owned(), value?)));
    client.chain(root_login(member)).collect()
}

/// Returns the variables with which a client logs in as root, if the member's have the password.
pub(super) fn root_login(member: &Variables) -> Variables {
    let get = |name: &str| member.get(name).cloned();
    let in_file = get("ETCD_ROOT_PASSWORD_FILE").and_then(|it| text_files::read(it.as_ref()).ok());
    let password = in_file.and_then(|it| first(&it, '\n')).or(get("ETCD_ROOT_PASSWORD"));
    let login = password.map(|it| [("ETCDCTL_USER", "root".to_owned()), ("ETCDCTL_PASSWORD", it)]);
    login.into_iter().flatten().map(|(name, value)| (name.to_owned(), value)).collect()
}

fn first(text: &str, end: char) -> Option<String> {
    text.split(end).next().map(|it| it.trim_end_matches('\r').into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::container::tests::variables;

    #[test]
    fn settings_that_would_be_ignored_are_refused() {
        for (set, file, refused) in [
            ("ALLOW_NONE_AUTHENTICATION=yes ETCD_START_FROM_SNAPSHOT=no", None, ""),
            ("ALLOW_NONE_AUTHENTICATION=no", None, "ALLOW_NONE_AUTHENTICATION"),
            ("ALLOW_NONE_AUTHENTICATION=no ETCD_ROOT_PASSWORD=x", None, ""),
            ("ETCD_START_FROM_SNAPSHOT=Yes", None, "ETCD_START_FROM_SNAPSHOT"),
            ("ETCD_CFG_CLIENT_CERT_AUTH=true", None, "ETCD_CFG_CLIENT_CERT_AUTH"),
            ("", Some("etcd.yaml"), "etcd.yaml"),
        ] {
            let why = check(&variables(set), file.map(str::to_owned)).err().unwrap_or_default();
            assert_eq!(why.split(' ').next(), Some(refused), "{set}");
        }
        let with_file = variables("ETCD_CONF_FILE=/a.yaml");
        assert!(set_up(&with_file, false).is_err() && set_up(&with_file, true).is_ok());
    }

    #[test]
    fn health_check_uses_the_first_advertised_url_and_the_password() {
        let member = "ETCD_ADVERTISE_CLIENT_URLS=http://a:1,http://b:2 ETCD_ROOT_PASSWORD=x:y";
        let client = "ETCDCTL_ENDPOINTS=http://a:1 ETCDCTL_USER=root ETCDCTL_PASSWORD=x:y";
        assert_eq!(client_variables(&variables(member)), variables(client));
    }
}

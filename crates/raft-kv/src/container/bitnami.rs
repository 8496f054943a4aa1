//! The settings of Bitnami's image of etcd that its scripts implement, and that a member would ignore.

use std::collections::BTreeMap;
use std::path::Path;

/// The volume of that image.
pub const VOLUME: &str = "/bitnami/etcd";
/// The data directory of that image.
pub const DATA: &str = "/bitnami/etcd/data";
/// The folder from which it reads a configuration file.
const CONFIGURATION: &str = "/opt/bitnami/etcd/conf";

/// Refuses the settings without which the member would start unprotected or empty.
///
/// # Errors
/// The first such setting, and its replacement.
pub fn check_settings() -> Result<(), String> {
    let variables = std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)));
    let files = Path::new(CONFIGURATION).read_dir().into_iter().flatten().flatten();
    let mut paths = files.map(|file| file.path().to_string_lossy().into_owned());
    let file = paths.find(|path| path.ends_with(".yaml") || path.ends_with(".yml"));
    check(&variables.filter(|(_, value)| !value.is_empty()).collect(), file)
}

/// Returns whether Bitnami's scripts take a value for true.
pub(super) fn is_yes(value: &str) -> bool {
    ["yes", "true", "1"].contains(&value.to_lowercase().as_str())
}

fn check(variables: &BTreeMap<String, String>, file: Option<String>) -> Result<(), String> {
    let has = |name: &str| variables.contains_key(name);
    let is_yes = |name: &str| variables.get(name).map(|it| is_yes(it));
    let file = variables.get("ETCD_CONF_FILE").or(file.as_ref());
    Err(if let Some(name) = variables.keys().find(|name| name.starts_with("ETCD_CFG_")) {
        format!(
            "{name} is not supported; set the ETCD_* variable of the corresponding flag instead"
        )
    } else if let Some(file) = file.filter(|_| !has("ETCD_CONFIG_FILE")) {
        format!("{file} would be ignored; name it in ETCD_CONFIG_FILE, and give it a data-dir")
    } else if is_yes("ETCD_START_FROM_SNAPSHOT") == Some(true) {
        format!(
            "ETCD_START_FROM_SNAPSHOT is not supported; remove it. If the volume has no data yet, \
             first run this image with `snapshot restore FILE --data-dir={DATA}`"
        )
    } else if is_yes("ALLOW_NONE_AUTHENTICATION") == Some(false)
        && !has("ETCD_ROOT_PASSWORD")
        && !has("ETCD_ROOT_PASSWORD_FILE")
    {
        "ALLOW_NONE_AUTHENTICATION asks for a password, but ETCD_ROOT_PASSWORD is missing or empty; \
         set it, or correct its Secret"
            .to_owned()
    } else {
        return Ok(());
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_that_would_be_ignored_are_refused() {
        for (variables, file, refused) in [
            ("ALLOW_NONE_AUTHENTICATION=yes ETCD_START_FROM_SNAPSHOT=no", None, ""),
            ("ALLOW_NONE_AUTHENTICATION=no", None, "ALLOW_NONE_AUTHENTICATION"),
            ("ALLOW_NONE_AUTHENTICATION=no ETCD_ROOT_PASSWORD=x", None, ""),
            ("ETCD_START_FROM_SNAPSHOT=Yes", None, "ETCD_START_FROM_SNAPSHOT"),
            ("ETCD_CFG_CLIENT_CERT_AUTH=true", None, "ETCD_CFG_CLIENT_CERT_AUTH"),
            ("ETCD_CONF_FILE=/a.yaml", None, "/a.yaml"),
            ("", Some("etcd.yaml"), "etcd.yaml"),
            ("ETCD_CONFIG_FILE=etcd.yaml", Some("etcd.yaml"), ""),
        ] {
            let pairs = variables.split_whitespace().filter_map(|it| it.split_once('='));
            let pairs = pairs.map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
            let why = check(&pairs, file.map(str::to_owned)).err().unwrap_or_default();
            assert_eq!(why.split(' ').next(), Some(refused), "{variables}");
        }
    }
}

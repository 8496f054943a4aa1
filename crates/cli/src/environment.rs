//! Reads etcdctl's environment variables, and finds those that have no effect here.

use std::collections::BTreeMap;
use std::ffi::{OsStr, OsString};

use crate::failure::Failure;

/// Variables with endpoints; the first one that is set counts.
const ENDPOINTS: [&str; 2] = ["RAFTKV_ENDPOINTS", "ETCDCTL_ENDPOINTS"];
pub(crate) const DIAL_TIMEOUT: &str = "ETCDCTL_DIAL_TIMEOUT";
pub(crate) const COMMAND_TIMEOUT: &str = "ETCDCTL_COMMAND_TIMEOUT";
pub(crate) const WRITE_OUT: &str = "ETCDCTL_WRITE_OUT";
pub(crate) const HEX: &str = "ETCDCTL_HEX";
pub(crate) const CACERT: &str = "ETCDCTL_CACERT";
pub(crate) const CERT: &str = "ETCDCTL_CERT";
pub(crate) const KEY: &str = "ETCDCTL_KEY";
pub(crate) const INSECURE_TRANSPORT: &str = "ETCDCTL_INSECURE_TRANSPORT";
pub(crate) const SKIP_TLS_VERIFY: &str = "ETCDCTL_INSECURE_SKIP_TLS_VERIFY";
pub(crate) const USER: &str = "ETCDCTL_USER";
pub(crate) const PASSWORD: &str = "ETCDCTL_PASSWORD";
pub(crate) const JWT: &str = "ETCDCTL_AUTH_JWT_TOKEN";
pub(crate) const DISCOVERY_SRV: &str = "ETCDCTL_DISCOVERY_SRV";
pub(crate) const DISCOVERY_SRV_NAME: &str = "ETCDCTL_DISCOVERY_SRV_NAME";
pub(crate) const INSECURE_DISCOVERY: &str = "ETCDCTL_INSECURE_DISCOVERY";
/// The archive for commands. Unlike `ETCD_BACKUP_URL`, it makes no server upload.
pub const BACKUP_URL: &str = "RAFTKV_BACKUP_URL";
/// The key file of that archive.
pub const BACKUP_KEY_FILE: &str = "RAFTKV_BACKUP_KEY_FILE";
/// A file of `raft-kv setup` that describes the revocations which all members must have.
pub const REVOKED_FILE: &str = "RAFTKV_REVOKED_FILE";

/// Variables and values that ask for what this client does anyway.
const DEFAULT_BEHAVIOR: [(&str, &str); 2] = [("ETCDCTL_API", "3"), ("ETCDCTL_DEBUG", "false")];

/// The variables of this process that are meant for a client and are not empty.
#[derive(Default)]
pub(crate) struct Environment(BTreeMap<String, String>);

impl Environment {
    /// Reads the variables of this process.
    pub(crate) fn read() -> Environment {
        let text = |value: OsString| value.to_string_lossy().into_owned();
        std::env::vars_os().map(|(name, value)| (text(name), text(value))).collect()
    }

    pub(crate) fn endpoints(&self) -> Option<&str> {
        ENDPOINTS.iter().find_map(|name| self.0.get(*name)).map(String::as_str)
    }

    /// Returns a variable, if it is set.
    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// Parses a variable, if it is set.
    pub(crate) fn parse<T>(
        &self,
        name: &str,
        parse: impl Fn(&str) -> Result<T, String>,
    ) -> Result<Option<T>, Failure> {
        let value = self.0.get(name).map(|text| parse(text));
        value.transpose().map_err(|error| Failure::arguments(format!("{name}: {error}")))
    }

    /// Names of the variables that are ignored.
    pub(crate) fn without_effect(&self) -> Vec<&str> {
        let has_effect = |name: &str| {
            ENDPOINTS.contains(&name)
                || [DIAL_TIMEOUT, COMMAND_TIMEOUT, WRITE_OUT, HEX].contains(&name)
                || [CACERT, CERT, KEY, INSECURE_TRANSPORT, SKIP_TLS_VERIFY].contains(&name)
                || [USER, PASSWORD, JWT, BACKUP_URL, BACKUP_KEY_FILE, REVOKED_FILE].contains(&name)
                || [DISCOVERY_SRV, DISCOVERY_SRV_NAME, INSECURE_DISCOVERY].contains(&name)
        };
        let is_default = |name: &str, value: &str| DEFAULT_BEHAVIOR.contains(&(name, value));
        let ignored =
            self.0.iter().filter(|(name, value)| !has_effect(name) && !is_default(name, value));
        ignored.map(|(name, _)| name.as_str()).collect()
    }
}

impl FromIterator<(String, String)> for Environment {
    fn from_iter<I: IntoIterator<Item = (String, String)>>(all: I) -> Environment {
        let is_ours = |name: &str| name.starts_with("RAFTKV_") || name.starts_with("ETCDCTL_");
        Environment(
            all.into_iter().filter(|(name, value)| is_ours(name) && !value.is_empty()).collect(),
        )
    }
}

/// Returns the value of a flag unless that is empty, and otherwise that of a variable.
pub fn or_variable<T: AsRef<OsStr>>(given: Option<T>, name: &str) -> Option<OsString> {
    let given = given.map(|it| it.as_ref().to_owned()).into_iter();
    given.chain(std::env::var_os(name)).find(|it| !it.is_empty())
}

/// Reads `true` and `false` in the spellings that Go accepts.
pub(crate) fn parse_bool(text: &str) -> Result<bool, String> {
    go_values::parse_bool(text).ok_or_else(|| format!("{text:?} is neither true nor false"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn environment(set: &[(&str, &str)]) -> Environment {
        set.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect()
    }

    #[test]
    fn our_endpoints_come_before_etcdctls_and_empty_ones_count_for_nothing() {
        let both = [("RAFTKV_ENDPOINTS", "a:1"), ("ETCDCTL_ENDPOINTS", "c:3")];
        assert_eq!(environment(&both).endpoints(), Some("a:1"));
        let empty = [("RAFTKV_ENDPOINTS", ""), ("ETCDCTL_ENDPOINTS", "c:3")];
        assert_eq!(environment(&empty).endpoints(), Some("c:3"));
        assert_eq!(environment(&[]).endpoints(), None);
    }

    #[test]
    fn variables_without_effect_are_named_unless_they_ask_for_the_default() {
        let set = [
            ("ETCDCTL_API", "3"),
            ("ETCDCTL_CACERT", "ca.pem"),
            ("ETCDCTL_ENDPOINTS", "c:3"),
            ("ETCDCTL_DEBUG", "true"),
            ("ETCDCTL_USER", "root:secret"),
            ("ETCD_NAME", "m1"),
            ("RAFTKV_ENDPOINT", "misspelt:1"),
        ];
        let named = ["ETCDCTL_DEBUG", "RAFTKV_ENDPOINT"];
        assert_eq!(environment(&set).without_effect(), named);
    }
}

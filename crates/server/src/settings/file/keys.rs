//! Maps the keys of a configuration file to flags.
//!
//! A top-level key is the name of a flag. This file lists the rest: the sections, and the keys that
//! have no effect.

use crate::settings::flag_names::{self, current_name, find, nearest, retired};
use crate::settings::flag_table::Flag;

/// A section's path, and the flags of its keys. A key without a flag has no effect.
type Section = (&'static str, &'static [(&'static str, &'static str)]);

const NO_FLAG: &str = "";

static SECTIONS: &[Section] = &[
    (
        "client-transport-security",
        &[
            ("cert-file", "cert-file"),
            ("key-file", "key-file"),
            ("client-cert-file", "client-cert-file"),
            ("client-key-file", "client-key-file"),
            ("client-cert-auth", "client-cert-auth"),
            ("trusted-ca-file", "trusted-ca-file"),
            ("crl-file", "client-crl-file"),
            ("auto-tls", "auto-tls"),
            ("allowed-cn", "client-cert-allowed-cn"),
            ("allowed-hostname", "client-cert-allowed-hostname"),
            ("skip-client-san-verification", NO_FLAG),
            ("ca-file", NO_FLAG),
        ],
    ),
    (
        "peer-transport-security",
        &[
            ("cert-file", "peer-cert-file"),
            ("key-file", "peer-key-file"),
            ("client-cert-file", "peer-client-cert-file"),
            ("client-key-file", "peer-client-key-file"),
            ("client-cert-auth", "peer-client-cert-auth"),
            ("trusted-ca-file", "peer-trusted-ca-file"),
            ("crl-file", "peer-crl-file"),
            ("auto-tls", "peer-auto-tls"),
            ("allowed-cn", "peer-cert-allowed-cn"),
            ("allowed-hostname", "peer-cert-allowed-hostname"),
            ("skip-client-san-verification", "peer-skip-client-san-verification"),
            ("ca-file", NO_FLAG),
        ],
    ),
    (
        "socket-options",
        &[("reuse-port", "socket-reuse-port"), ("reuse-address", "socket-reuse-address")],
    ),
    ("discovery-config", &[("token", "discovery-token")]),
    (
        "discovery-config.client",
        &[
            ("endpoints", "discovery-endpoints"),
            ("request-timeout", "discovery-request-timeout"),
            ("dial-timeout", "discovery-dial-timeout"),
            ("keepalive-time", "discovery-keepalive-time"),
            ("keepalive-timeout", "discovery-keepalive-timeout"),
            ("max-request-bytes", NO_FLAG),
            ("max-recv-bytes", NO_FLAG),
        ],
    ),
    (
        "discovery-config.client.secure",
        &[
            ("cert", "discovery-cert"),
            ("key", "discovery-key"),
            ("cacert", "discovery-cacert"),
            ("server-name", NO_FLAG),
            ("insecure-transport", "discovery-insecure-transport"),
            ("insecure-skip-tls-verify", "discovery-insecure-skip-tls-verify"),
        ],
    ),
    (
        "discovery-config.client.auth",
        &[("username", "discovery-user"), ("password", "discovery-password"), ("token", NO_FLAG)],
    ),
];

/// Top-level keys without an effect. Most are in the sample files of older etcd releases, and so in
/// the files that were copied from those.
const WITHOUT_EFFECT: &[&str] =
    &["config-file", "discovery-fallback", "grpc-additional-server-options"];

/// The meaning of a key.
pub enum Meaning {
    /// The key sets this flag.
    Flag(&'static Flag),
    /// The key is the old name of this flag, and sets it unless the current name does.
    OldName(&'static Flag),
    /// The key holds the section with this path.
    Section(&'static str),
    /// The key is known, and has no effect.
    NoEffect,
    /// The key is not known in its section.
    Unknown,
}

/// Returns the meaning of a key in a section, whose path is empty at the top level.
pub fn meaning(section: &str, key: &str) -> Meaning {
    if let Some((path, _)) = SECTIONS.iter().find(|(path, _)| split(path) == (section, key)) {
        return Meaning::Section(path);
    }
    if !section.is_empty() {
        // Older sample files have the whole name `peer-client-cert-auth` inside the section.
        return match keys_of(section).find(|(name, flag)| *name == key || *flag == key) {
            Some((_, flag)) => find(flag).map_or(Meaning::NoEffect, Meaning::Flag),
            None => Meaning::Unknown,
        };
    }
    match (find(key), current_name(key).and_then(find)) {
        _ if WITHOUT_EFFECT.contains(&key) => Meaning::NoEffect,
        (Some(flag), _) => Meaning::Flag(flag),
        (None, Some(flag)) => Meaning::OldName(flag),
        (None, None) if retired(key).is_some() => Meaning::NoEffect,
        (None, None) => Meaning::Unknown,
    }
}

/// Returns the key that an unknown key was probably meant to be, as its full path.
pub fn intended(section: &str, key: &str) -> Option<String> {
    // Also finds `--name` and `ETCD_NAME`.
    let key = key.trim_start_matches('-').trim_start_matches("etcd_").replace('_', "-");
    let top_level = || flag_names::all().chain(sections_in(""));
    if section.is_empty() {
        let mut all =
            SECTIONS.iter().flat_map(|(path, keys)| keys.iter().map(move |it| (path, it)));
        let in_section = all.find(|(path, (name, _))| *name == key || join(path, name) == key);
        let exact = top_level().find(|name| *name == key).map(str::to_owned);
        let exact = exact.or(in_section.map(|(path, (name, _))| join(path, name)));
        return exact.or_else(|| nearest(&key, top_level()).map(str::to_owned));
    }
    let own = keys_of(section).map(|(name, _)| *name).chain(sections_in(section));
    let own = nearest(&key, own).map(|name| join(section, name));
    own.or_else(|| nearest(&key, top_level()).map(|name| format!("{name} at the top level")))
}

/// Returns the full path of the key that sets a flag.
pub fn key_of(flag: &str) -> String {
    let in_section = SECTIONS.iter().find_map(|(path, keys)| {
        keys.iter().find(|(_, name)| *name == flag).map(|(key, _)| join(path, key))
    });
    in_section.unwrap_or_else(|| flag.to_owned())
}

/// Returns the full path of a key in a section.
pub fn join(section: &str, key: &str) -> String {
    if section.is_empty() { key.to_owned() } else { format!("{section}.{key}") }
}

fn split(path: &str) -> (&str, &str) {
    path.rsplit_once('.').unwrap_or(("", path))
}

fn keys_of(section: &str) -> impl Iterator<Item = &'static (&'static str, &'static str)> {
    SECTIONS.iter().filter(move |(path, _)| *path == section).flat_map(|(_, keys)| *keys)
}

fn sections_in(section: &str) -> impl Iterator<Item = &'static str> {
    let all = SECTIONS.iter().map(|(path, _)| split(path));
    all.filter(move |(parent, _)| *parent == section).map(|(_, key)| key)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_of_sections_name_flags_of_the_table() {
        for (key, flag) in SECTIONS.iter().flat_map(|(_, keys)| *keys) {
            assert!(*flag == NO_FLAG || find(flag).is_some(), "{key}");
        }
    }
}

//! The help text of the server, with the flags grouped by task.

use crate::settings::flag_table::{FLAGS, Use};
use std::fmt::Write as _;

/// The headings, each with the blank-separated names of its flags. A final `*` matches any text.
const GROUPS: &[(&str, &str)] = &[
    ("Member", "name data-dir config-file"),
    ("Addresses", "listen-* advertise-client-urls initial-advertise-peer-urls"),
    (
        "Founding and joining a cluster",
        "initial-cluster* join replace wait-for-founders planned-members import-etcd-data wal-dir",
    ),
    (
        "Changing and upgrading a cluster",
        "force-new-cluster repeat-force-new-cluster strict-reconfig-check max-learners hold-upgrade",
    ),
    ("Memory and disk", "quota-backend-bytes memory-limit auto-compaction-* corrupt-check-time"),
    ("Backup", "backup-*"),
    ("TLS for clients", "cert-file key-file trusted-ca-file client-* auto-tls"),
    ("TLS between members", "peer-*"),
    ("TLS on all ports", "self-signed-cert-validity cipher-suites tls-*"),
    ("Authentication", "auth-* bcrypt-cost root-password*"),
    ("Logs and metrics", "log-* warning-* audit-* metrics"),
    ("Console and JSON gateway", "enable-grpc-gateway enable-ui cors host-whitelist"),
    (
        "Requests and connections",
        "max-request-bytes max-txn-ops max-concurrent-streams grpc-* watch-* network-threads",
    ),
    ("Elections", "heartbeat-interval election-timeout pre-vote leader-priority"),
    ("Following another cluster", "follow*"),
    ("Discovery", "discovery-*"),
];

/// Returns the help text.
pub fn help() -> String {
    let mut text = String::from(
        "Run one member of a Raft-KV cluster.\n\n\
         Usage: raft-kv server [--flag value | --flag=value]...\n\n\
         Each flag can be given as an environment variable instead: --data-dir as ETCD_DATA_DIR.\n\
         Write sizes as 512MiB or 8GB, and durations as 500ms, 1m30s, 12h or 7d.\n",
    );
    for (heading, names) in GROUPS {
        let _ = writeln!(text, "\n{heading}:");
        for flag in FLAGS.iter().filter(|it| it.usage == Use::Served && lists(names, it.name)) {
            let _ = write!(text, "  --{:<28} {}", flag.name, flag.help);
            if !flag.default.is_empty() {
                let _ = write!(text, " [{}]", flag.default);
            }
            text.push('\n');
        }
    }
    text.push_str(
        "\nOther etcd flags are ignored with a warning.\n\
         --discovery, which uses the v2 API, is rejected.\n\n\
         Example, the first of three members on one machine:\n  \
         raft-kv server --name n1 --data-dir /tmp/n1 \\\n    \
         --listen-client-urls http://127.0.0.1:2379 \
         --advertise-client-urls http://127.0.0.1:2379 \\\n    \
         --listen-peer-urls http://127.0.0.1:2380 \
         --initial-advertise-peer-urls http://127.0.0.1:2380 \\\n    \
         --initial-cluster n1=http://127.0.0.1:2380,n2=http://127.0.0.1:2480,n3=http://127.0.0.1:2580\n",
    );
    text
}

pub(super) fn lists(names: &str, flag: &str) -> bool {
    names.split(' ').any(|name| match name.strip_suffix('*') {
        Some(prefix) => flag.starts_with(prefix),
        None => flag == name,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_served_flag_is_in_one_group() {
        let text = help();
        for flag in FLAGS {
            let rows = text.matches(&format!("\n  --{} ", flag.name)).count();
            assert_eq!(rows, usize::from(flag.usage == Use::Served), "--{} in GROUPS", flag.name);
        }
    }
}

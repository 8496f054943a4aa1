//! Checks the settings that an operator writes: for all members, for one member, and for the archive.

use server::settings::flags::{self, Invocation};

use super::settings::{assignments, parse};

/// The file with the settings for all members, and its first content.
pub const COMMON: &str = "settings.env";
pub const COMMON_TEMPLATE: &str = "\
# Settings for all members, as NAME=value. Each flag of `raft-kv server` is a variable. After a
# change, run `raft-kv setup renew`, install the bundles, and restart one member at a time.

#ETCD_MEMORY_LIMIT=4GiB
#ETCD_AUDIT_LOG=stdout
";

/// Variables with which the operator's settings would describe another member.
const IDENTITY: [&str; 5] =
    ["ETCD_NAME", "ETCD_DATA_DIR", "ETCD_INITIAL_CLUSTER", "ETCD_JOIN", "ETCD_CONFIG_FILE"];
/// Variables that only the bundle may set, because a restore on a new machine has no other source.
const BACKUP: [&str; 2] = ["ETCD_BACKUP_URL", "ETCD_BACKUP_KEY_FILE"];
const LISTS: [&str; 2] = ["ETCD_CLIENT_CRL_FILE", "ETCD_PEER_CRL_FILE"];
const APPEND_LIST: &str = "Append your revocation list, in PEM, to revoked.crl beside cluster.json, \
                           and run `raft-kv setup renew`";

/// Returns the settings for all members as lines of a member's settings, or the fault of their file.
pub fn common(text: &str) -> Result<String, String> {
    let variables = parse(text);
    for &(name, value) in &variables {
        let why = match name {
            _ if !is_assignment(name, value) => {
                return Err("must have only lines such as ETCD_MEMORY_LIMIT=4GiB, with no comment after a value".into());
            }
            _ if IDENTITY.contains(&name) || is_address(name) => {
                "`raft-kv setup cluster` sets that for each member"
            }
            _ if BACKUP.contains(&name) || name.starts_with("AWS_") => {
                "Give the backup to `raft-kv setup cluster --force`"
            }
            _ if LISTS.contains(&name) => APPEND_LIST,
            _ => continue,
        };
        return Err(format!("must not set {name}. {why}"));
    }
    if let Some((name, _)) =
        variables.iter().find(|(name, _)| variables.iter().filter(|it| it.0 == *name).count() > 1)
    {
        return Err(format!("sets {name} twice; remove one line"));
    }
    for &(name, value) in &variables {
        let read = flags::read([], [(name.to_owned(), value.to_owned())]);
        match read.map_err(|error| format!("has an invalid {name}: {error}"))? {
            Invocation::Run(given) if !given.warnings.is_empty() => {
                return Err(format!("must be corrected: {}", given.warnings.join("; ")));
            }
            _ => {}
        }
    }
    assignments("", &variables)
}

/// Returns the credentials of the archive as lines of a member's settings, or the fault of their file.
pub fn credentials(text: &str) -> Result<String, String> {
    let variables = parse(text);
    if variables.is_empty() || !variables.iter().all(|(name, value)| is_assignment(name, value)) {
        return Err(
            "must have only lines such as AWS_ACCESS_KEY_ID=value, with no comment after a value"
                .into(),
        );
    }
    match variables.iter().find(|(name, _)| !archive::is_bucket_variable(name)) {
        Some((name, _)) => {
            Err(format!("sets {name}, which is no setting of S3; correct or remove it"))
        }
        None => assignments("", &variables),
    }
}

/// Returns the fault of one member's own settings, beside a bundle that may have revocations.
pub fn check_overrides(text: &str, has_revocations: bool) -> Result<(), String> {
    for (name, value) in parse(text) {
        let why = if IDENTITY.contains(&name) || is_address(name) && value.contains("http://") {
            "which would override the bundle; remove the settings of the earlier member from it"
                .to_owned()
        } else if BACKUP.contains(&name) {
            "but a restore reads the bundle's backup. Give the URL in use to `raft-kv setup cluster \
             --force`, with its keys in backup.key beside cluster.json. Then remove that line, and \
             install the new bundle"
                .to_owned()
        } else if LISTS.contains(&name) && has_revocations {
            format!("which hides the bundle's revocations. {APPEND_LIST}. Then remove that line")
        } else {
            continue;
        };
        return Err(format!("sets {name}, {why}"));
    }
    Ok(())
}

fn is_assignment(name: &str, value: &str) -> bool {
    let is_name =
        !name.is_empty() && name.chars().all(|it| it.is_ascii_alphanumeric() || it == '_');
    is_name && !value.is_empty() && !value.contains(" #")
}

fn is_address(name: &str) -> bool {
    name.ends_with("_PEER_URLS") || name.ends_with("_CLIENT_URLS")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn assert_gives(result: Result<String, String>, expected: Result<&str, &str>) {
        match (&result, expected) {
            (Ok(text), Ok(expected)) => assert_eq!(text, expected),
            (Err(error), Err(part)) => assert!(error.contains(part), "{error}"),
            _ => panic!("{result:?} instead of {expected:?}"),
        }
    }

    #[test]
    fn common_settings_are_flags_that_fit_every_member() {
        for (text, expected) in [
            (COMMON_TEMPLATE, Ok("")),
            ("export ETCD_MEMORY_LIMIT=\"4GiB\"", Ok("ETCD_MEMORY_LIMIT='4GiB'\n")),
            ("HTTPS_PROXY = http://proxy:3128", Ok("HTTPS_PROXY='http://proxy:3128'\n")),
            ("ETCD_MEMORY_LIMT=4GiB", Err("matches no flag")),
            ("ETCD_PRE_VOTE=maybe", Err("invalid ETCD_PRE_VOTE")),
            ("ETCD_PRE_VOTE=true\nETCD_PRE_VOTE=false", Err("twice")),
            ("ETCD_PRE_VOTE=true # why", Err("no comment")),
            ("--pre-vote", Err("only lines")),
            ("ETCD_NAME=m1", Err("each member")),
            ("ETCD_LISTEN_CLIENT_URLS=https://0.0.0.0:2379", Err("each member")),
            ("ETCD_BACKUP_URL=file:///mnt/a", Err("--force")),
            ("ETCD_PEER_CRL_FILE=/etc/list", Err("revoked.crl")),
        ] {
            assert_gives(common(text), expected);
        }
    }

    #[test]
    fn credentials_are_only_settings_of_s3() {
        assert_gives(credentials("export AWS_ACCESS_KEY_ID=a"), Ok("AWS_ACCESS_KEY_ID='a'\n"));
        assert_gives(credentials("# empty"), Err("only lines"));
        assert_gives(credentials("ETCD_NAME=a"), Err("no setting of S3"));
        #[cfg(feature = "s3")]
        assert_gives(credentials("AWS_SECRET_ACESS_KEY=a"), Err("no setting of S3"));
    }

    #[test]
    fn own_settings_override_neither_the_identity_nor_the_backup_nor_a_revocation() {
        for (text, alone, beside_revocations) in [
            ("ETCD_MEMORY_LIMIT=1GiB", true, true),
            ("ETCD_LISTEN_CLIENT_URLS=https://0.0.0.0:2379", true, true),
            ("ETCD_LISTEN_CLIENT_URLS=http://0.0.0.0:2379", false, false),
            ("ETCD_JOIN=m2", false, false),
            ("ETCD_BACKUP_KEY_FILE=key", false, false),
            ("ETCD_CLIENT_CRL_FILE=list", true, false),
        ] {
            let accepted = [false, true].map(|it| check_overrides(text, it).is_ok());
            assert_eq!(accepted, [alone, beside_revocations], "{text}");
        }
    }
}

//! Files in a data directory that has no log: which ones prevent a first start, and which ones only
//! deserve a warning.

use crate::base::logging::LogOutput;
use crate::datadir::text_files::{Contents, FORCED, TEXT_FILES};
use crate::settings::Config;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _};
use std::os::fd::{AsFd as _, BorrowedFd};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use tracing::warn;

/// Maximum number of file names in the warning.
const NAMES_LOGGED_MAX: usize = 10;

/// Paths that identify the data directory of etcd, or its `member` subdirectory.
const ETCD: [&str; 3] = ["member/wal", "member/snap", "snap/db"];

/// Paths that identify the data directory of another database.
const DATABASES: [(&str, &str); 13] = [
    ("PG_VERSION", "PostgreSQL"),
    ("ibdata1", "MySQL or MariaDB"),
    ("aria_log_control", "MariaDB"),
    ("WiredTiger", "MongoDB"),
    ("dump.rdb", "Redis"),
    ("appendonly.aof", "Redis"),
    ("appendonlydir", "Redis"),
    ("raft/raft.db", "Consul, Nomad or Vault"),
    ("vault.db", "Vault"),
    ("version-2", "ZooKeeper"),
    ("meta.properties", "Kafka"),
    ("KEYREGISTRY", "Badger"),
    ("COCKROACHDB_VERSION", "CockroachDB"),
];

/// Classifies an existing directory that has no log.
///
/// # Errors
/// When it cannot be read.
pub fn classify(path: &Path) -> io::Result<Contents> {
    let names = names(path)?;
    let is_etcd_segment = |name: &String| {
        let numbers = name.strip_suffix(".wal").and_then(|stem| stem.split_once('-'));
        numbers.is_some_and(|(sequence, index)| (sequence.len(), index.len()) == (16, 16))
    };
    if ETCD.iter().any(|file| path.join(file).exists()) || names.iter().any(is_etcd_segment) {
        return Ok(Contents::Etcd);
    }
    if let Some((file, database)) = DATABASES.iter().find(|(file, _)| path.join(file).exists()) {
        return Ok(Contents::Database { database, file });
    }
    if path.join("CURRENT").exists() && names.iter().any(|name| name.starts_with("MANIFEST-")) {
        return Ok(Contents::Database { database: "LevelDB, RocksDB or Pebble", file: "CURRENT" });
    }
    let is_reserved = |name: &String| {
        replica::is_checkpoint_file(name)
            || name == FORCED
            || TEXT_FILES.contains(&name.as_str()) && !is_own_text(&path.join(name))
    };
    Ok(names.into_iter().find(is_reserved).map_or(Contents::Nothing, Contents::Reserved))
}

/// Logs a warning if the directory of a first start holds files that are not the member's.
pub fn warn_of_others(config: &Config) {
    let own = own_outputs(config);
    let is_expected = |name: &String| {
        TEXT_FILES.contains(&name.as_str())
            || wal::is_temporary(name)
            || wal::is_log_file(name)
            || ["LOCK", "lost+found"].contains(&name.as_str())
            || name.starts_with('.')
            || fs::metadata(config.data_dir.join(name))
                .is_ok_and(|file| own.contains(&inode(&file)))
    };
    let mut others = names(&config.data_dir).unwrap_or_default();
    others.retain(|name| !is_expected(name));
    if !others.is_empty() {
        warn!(
            data = %config.data_dir.display(),
            count = others.len(),
            files = ?&others[..others.len().min(NAMES_LOGGED_MAX)],
            "the new data directory contains other files, which are left alone; check --data-dir \
             if this member should have data"
        );
    }
}

fn names(path: &Path) -> io::Result<Vec<String>> {
    let name = |entry: io::Result<fs::DirEntry>| Ok(entry?.file_name().to_string_lossy().into());
    let mut names = fs::read_dir(path)?.map(name).collect::<io::Result<Vec<String>>>()?;
    names.sort_unstable();
    Ok(names)
}

/// Returns whether a file is empty or begins like the text files of a member, and may be replaced.
fn is_own_text(path: &Path) -> bool {
    const START: &[u8] = b"raft-kv ";
    let mut start = Vec::new();
    let read = |file: File| file.take(START.len() as u64).read_to_end(&mut start);
    path.is_file() && File::open(path).and_then(read).is_ok() && START.starts_with(&start)
}

/// Returns the inodes of this process's log files, redirected standard streams and unix sockets.
fn own_outputs(config: &Config) -> Vec<(u64, u64)> {
    let of_stream = |stream: BorrowedFd<'_>| File::from(stream.try_clone_to_owned()?).metadata();
    let logs = config.log.outputs.iter().filter_map(|output| match output {
        LogOutput::File(path) => Some(path.as_path()),
        LogOutput::Stderr | LogOutput::Stdout => None,
    });
    let urls = [
        &config.listen_peer_urls,
        &config.listen_client_urls,
        &config.listen_http_urls,
        &config.listen_metrics_urls,
    ];
    let sockets = urls.into_iter().flatten().filter_map(|url| url.socket_path());
    let streams = [of_stream(io::stdout().as_fd()), of_stream(io::stderr().as_fd())];
    logs.chain(sockets).map(fs::metadata).chain(streams).flatten().map(|it| inode(&it)).collect()
}

fn inode(file: &Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contents(files: &[&str]) -> Contents {
        let folder = tempfile::tempdir().unwrap();
        for file in files.iter().map(|file| folder.path().join(file)) {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "content").unwrap();
        }
        classify(folder.path()).unwrap()
    }

    #[test]
    fn other_stores_are_recognised() {
        for file in ["member/wal/x", "snap/db", "0000000000000000-0000000000000000.wal"] {
            assert_eq!(contents(&[file]), Contents::Etcd, "{file}");
        }
        for files in [&["PG_VERSION"][..], &["raft/raft.db"], &["CURRENT", "MANIFEST-000001"]] {
            assert!(matches!(contents(files), Contents::Database { .. }), "{files:?}");
        }
    }

    #[test]
    fn files_that_a_member_would_read_or_replace_are_reserved() {
        for name in [
            "0000000000000005.checkpoint",
            "0000000000000005.checkpoint.damaged",
            "78828f0504452373.data",
            "data.tmp",
            "OUTVOTED",
            "FORCED",
            "MEMBERS",
            "ADVERTISED",
        ] {
            assert_eq!(contents(&["a", name]), Contents::Reserved(name.to_owned()));
        }
    }

    #[test]
    fn similar_names_are_harmless() {
        let files = ["CURRENT", "member/notes", "my.data", "my.checkpoint", "my.wal", "META.txt"];
        assert_eq!(contents(&files), Contents::Nothing);
    }
}

//! URLs of archives. Nothing here connects.

use archive::Location;
use std::path::Path;

#[test]
fn file_urls_name_absolute_directories() {
    let directory = |url| Location::parse(url).unwrap().directory().map(Path::to_owned);
    assert_eq!(directory("file:///var/my%20backups"), Some("/var/my backups".into()));
    assert_eq!(directory("file:///var/my backups/"), Some("/var/my backups".into()));
    for url in ["/var/backups", "file://backups/x", "file:backups", "file:///a#b", "gs://b", ""] {
        assert!(Location::parse(url).is_err(), "{url}");
    }
}

#[test]
fn urls_with_keys_are_refused_without_repeating_them() {
    for url in [
        "s3://id:hunter2@bucket/prefix",
        "s3://bucket?secret_access_key=hunter2",
        "s3://bucket?endpoint=https://id:hunter2@localhost",
    ] {
        assert!(!Location::parse(url).unwrap_err().contains("hunter2"));
    }
}

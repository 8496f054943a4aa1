//! Data directories that releases wrote (`tests/released`) open with this build, and serve the
//! responses that the release served.
//!
//! Each directory belongs to the sole member of its cluster, so no recorded address is dialled.

use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use flate2::read::GzDecoder;
use serde_json::Value;

use crate::support::block_on;
use crate::support::cluster::{Cluster, Kind, Member, wait_until_member_serves};

/// Distance in bytes at which `tests/released/record` XORs a file with itself.
const SECTOR: usize = 512;

/// Fields that change with a restart or with time: the term, the client port, a remaining TTL.
const VOLATILE_FIELDS: [&str; 4] = ["raft_term", "clientURLs", "Endpoint", "ttl"];

#[test]
fn data_directory_of_dc088a5_keeps_its_contents() {
    block_on(open_write_and_restart("dc088a5"));
}

#[test]
fn data_directory_of_fc0957e_keeps_its_contents() {
    block_on(open_write_and_restart("fc0957e"));
}

async fn open_write_and_restart(release: &str) {
    let fixture = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../tests/released").join(release);
    let mut cluster = Cluster::new(Kind::RaftKv, 1, &[]);
    let member = &mut cluster.members[0];
    install(&fixture, member);
    member.start();
    wait_until_member_serves(member).await;
    assert_recorded_responses(&fixture, member, 0);

    let before = query(member, &["get", "key"]);
    query(member, &["put", "key", "new"]);
    member.kill();
    member.start();
    wait_until_member_serves(member).await;
    assert_recorded_responses(&fixture, member, 1);

    let mut expected = before["kvs"].clone();
    expected[0]["value"] = "bmV3".into(); // "new" in base64
    expected[0]["version"] = (expected[0]["version"].as_i64().unwrap() + 1).into();
    expected[0]["mod_revision"] = (before["header"]["revision"].as_i64().unwrap() + 1).into();
    assert_eq!(query(member, &["get", "key"])["kvs"], expected);
}

/// Gives a member the fixture's data directory and the flags that determine its identity.
fn install(fixture: &Path, member: &mut Member) {
    fs::create_dir(member.data_dir()).unwrap();
    for packed in fs::read_dir(fixture.join("data")).unwrap() {
        let packed = packed.unwrap();
        let mut bytes = gunzip(packed.path());
        for at in SECTOR..bytes.len() {
            bytes[at] ^= bytes[at - SECTOR];
        }
        let name = packed.file_name().into_string().unwrap();
        fs::write(member.data_dir().join(name.strip_suffix(".xor.gz").unwrap()), bytes).unwrap();
    }
    for recorded in fs::read_to_string(fixture.join("flags")).unwrap().lines() {
        let name = recorded.split_inclusive('=').next().unwrap();
        member.flags.retain(|flag| !flag.starts_with(name));
        member.flags.push(recorded.to_owned());
    }
}

fn gunzip(path: PathBuf) -> Vec<u8> {
    let mut bytes = Vec::new();
    GzDecoder::new(File::open(path).unwrap()).read_to_end(&mut bytes).unwrap();
    bytes
}

/// Repeats each recorded command. The store has had `writes` revisions since the recording.
fn assert_recorded_responses(fixture: &Path, member: &Member, writes: i64) {
    let lines = String::from_utf8(gunzip(fixture.join("responses.jsonl.gz"))).unwrap();
    assert!(!lines.is_empty(), "{} has no responses", fixture.display());
    for line in lines.lines() {
        let recorded: Value = serde_json::from_str(line).unwrap();
        let args = recorded["args"].as_array().unwrap();
        let args: Vec<&str> = args.iter().map(|arg| arg.as_str().unwrap()).collect();
        if let Some(expected) = recorded["error"].as_str() {
            let error = String::from_utf8(run(member, &args).stderr).unwrap();
            assert!(error.contains(expected), "{args:?}: expected {expected:?}, got {error:?}");
        } else {
            let (mut expected, mut actual) = (recorded["output"].clone(), query(member, &args));
            normalize(&mut expected, writes);
            normalize(&mut actual, 0);
            assert_eq!(actual, expected, "{args:?} after {writes} writes");
        }
    }
}

/// Removes the volatile fields, and advances the store's current revision by `writes`.
fn normalize(value: &mut Value, writes: i64) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(|item| normalize(item, writes)),
        Value::Object(fields) => {
            fields.retain(|name, _| !VOLATILE_FIELDS.contains(&name.as_str()));
            if let Some(revision) = fields.get_mut("revision") {
                *revision = (revision.as_i64().unwrap() + writes).into();
            }
            fields.values_mut().for_each(|field| normalize(field, writes));
        }
        _ => {}
    }
}

fn query(member: &Member, args: &[&str]) -> Value {
    let output = run(member, args);
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).unwrap()
}

fn run(member: &Member, args: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_raft-kv"))
        .env_clear()
        .args(["--endpoints", &member.endpoint(), "--command-timeout=30s", "--dial-timeout=30s"])
        .args(["-w", "json"])
        .args(args)
        .output()
        .unwrap()
}

//! Continuous backup to a real S3 server, and to a file system that fills up.
//! `.ci/nightly backup` provides both.

use std::fs::{self, File};
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Child, Command};

use proto::etcdserverpb::PutRequest;
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;
use splitmix64::SplitMix64;
use tempfile::TempDir;

use super::{kill_uploaders, replace_leader};
use crate::support::archive::{Archive, assert_restorable, status, until_archived};
use crate::support::cluster::{Cluster, START_LIMIT, connect, free_port};
use crate::support::command::{assert_prints, client, put, revision};
use crate::support::store::until;
use crate::support::writers::start_load;
use crate::support::{block_on, seed};

const KEYS: (&str, &str) = ("tester", "secret-of-the-test");
const PREFIX: &str = "backups/some/prefix";

/// A SeaweedFS on loopback with the bucket of [`PREFIX`].
struct S3Server {
    process: Child,
    port: u16,
    folder: TempDir,
}

impl S3Server {
    async fn start() -> S3Server {
        let program = std::env::var("RAFT_KV_WEED").expect("RAFT_KV_WEED is set");
        let folder = tempfile::tempdir().unwrap();
        let credentials = [json!({"accessKey": KEYS.0, "secretKey": KEYS.1})];
        let user = json!({"name": "tester", "credentials": credentials, "actions": ["Admin"]});
        fs::write(folder.path().join("s3.json"), json!({"identities": [user]}).to_string())
            .unwrap();
        let (port, filer) = (free_port(), free_port());
        let others = ["master.port", "volume.port"].map(str::to_owned).into_iter();
        let grpc = ["master", "volume", "filer", "s3"].map(|part| format!("{part}.port.grpc"));
        let log = File::create(folder.path().join("log")).unwrap();
        let process = Command::new(program)
            .args(["server", "-ip=127.0.0.1", "-ip.bind=127.0.0.1", "-master.telemetry=false"])
            .args(["-s3", "-s3.config=s3.json", "-s3.port.iceberg=0", "-dir=."])
            .args(["-master.volumeSizeLimitMB=64", "-volume.max=32", "-volume.minFreeSpace=0"])
            .args(["-s3.localSocket=s3.sock", "-filer.localSocket=filer.sock"])
            .args([format!("-s3.port={port}"), format!("-filer.port={filer}")])
            .args(others.chain(grpc).map(|flag| format!("-{flag}={}", free_port())))
            .env_clear()
            .current_dir(folder.path())
            .stdout(log.try_clone().unwrap())
            .stderr(log)
            .spawn()
            .unwrap();
        let server = S3Server { process, port, folder };
        until("the bucket is created", async || create_bucket(filer).unwrap_or(false)).await;
        let archive = server.archive(KEYS);
        until("S3 is served", async || archive.command("list").await.status.success()).await;
        server
    }

    fn archive(&self, keys: (&str, &str)) -> Archive {
        Archive::in_bucket(self.port, PREFIX, keys)
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.process), signal).unwrap();
    }
}

impl Drop for S3Server {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
        if std::thread::panicking() {
            println!("{}", fs::read_to_string(self.folder.path().join("log")).unwrap_or_default());
        }
    }
}

/// A bucket is a directory of SeaweedFS's filer, whose API needs no signature.
fn create_bucket(filer_port: u16) -> std::io::Result<bool> {
    let (mut socket, mut response) =
        (TcpStream::connect(("127.0.0.1", filer_port))?, String::new());
    socket.set_read_timeout(Some(START_LIMIT))?;
    socket.write_all(b"POST /buckets/backups/ HTTP/1.0\r\ncontent-length: 0\r\n\r\n")?;
    socket.read_to_string(&mut response)?;
    Ok(response.starts_with("HTTP/1.0 201"))
}

async fn until_failing(cluster: &Cluster) {
    until("uploads fail", async || status(cluster, "").await["state"] == "failing").await;
}

#[test]
#[ignore = "needs SeaweedFS's program in RAFT_KV_WEED"]
fn s3_archive_has_no_gap_after_leader_kills_and_a_paused_server() {
    block_on(async {
        let (server, random) =
            (S3Server::start().await, &mut SplitMix64::new(seed("backup::stores")));
        let archive = server.archive(KEYS);
        let mut cluster = archive.start_cluster(3).await;
        until_archived(&cluster, 1, "").await;
        let load = start_load(&cluster, random);
        kill_uploaders(&mut cluster, 4, random).await;

        server.signal(Signal::STOP);
        until_failing(&cluster).await;
        let before = revision(&cluster).await;
        replace_leader(&mut cluster).await;
        until("writes continue", async || revision(&cluster).await > before + 100).await;
        server.signal(Signal::CONT);

        kill_uploaders(&mut cluster, 4, random).await;
        drop(load);
        assert_restorable((&archive, &cluster), 8, random).await;
    });
}

#[test]
#[ignore = "needs SeaweedFS's program in RAFT_KV_WEED"]
fn s3_wrong_keys_are_reported_without_the_secret_and_writes_continue() {
    block_on(async {
        const WRONG: &str = "wrong-secret-of-the-test";
        let server = S3Server::start().await;
        let archive = server.archive((KEYS.0, WRONG));
        let cluster = archive.start_cluster(1).await;
        until_failing(&cluster).await;
        put(&cluster, "key value").await;
        for output in [client(&cluster, "backup status").await, archive.command("list").await] {
            assert_prints(&output, false, &["403"]);
            assert!(!format!("{output:?}").contains(WRONG));
        }
        let log = cluster.members[0].log();
        assert!(log.contains("backup failed") && !log.contains(WRONG), "{log}");
        assert!(server.archive(KEYS).histories().await.is_empty());
    });
}

#[test]
#[ignore = "needs an empty file system of a few MiB in RAFT_KV_SMALL_DISK"]
fn full_archive_is_reported_and_has_no_gap_once_there_is_space() {
    block_on(async {
        let disk = PathBuf::from(std::env::var("RAFT_KV_SMALL_DISK").expect("it is set"));
        let space = rustix::fs::statvfs(&disk).unwrap();
        let free_bytes = (space.f_bavail * space.f_frsize) as usize;
        assert!(free_bytes <= 32 << 20, "{} is too large to fill", disk.display());
        let (path, ballast) = (disk.join("archive"), disk.join("ballast"));
        fs::create_dir(&path).unwrap();
        fs::write(&ballast, vec![1; free_bytes / 4 * 3]).unwrap();
        let archive = Archive::in_directory(&path);
        let cluster = archive.start_cluster(3).await;
        until_archived(&cluster, put(&cluster, "before 1").await, "").await;

        // Random, because the archive compresses.
        let random = &mut SplitMix64::new(seed("backup::stores"));
        for key in 0..200 {
            let value = (0..free_bytes / 2 / 200).map(|_| random.next() as u8).collect();
            let request = PutRequest { key: format!("{key}").into(), value, ..Default::default() };
            connect(&cluster.members[0]).put(request).await.unwrap();
        }
        until_failing(&cluster).await;
        assert_prints(&client(&cluster, "backup status").await, false, &["No space left"]);
        put(&cluster, "meanwhile 2").await;
        assert_prints(&archive.command("verify").await, true, &["ok, revision"]);

        fs::remove_file(ballast).unwrap();
        assert_restorable((&archive, &cluster), 3, random).await;
    });
}

//! The command `snapshot save`.

use crate::stdio::print_error;
use std::fs::File;
use std::io::{self, Write as _};
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use aws_lc_rs::digest::{Context, SHA256, SHA256_OUTPUT_LEN};
use bytes::Bytes;
use raft_kv_client::{Client, Error};
use tokio::sync::mpsc::{Receiver, Sender, channel};
use whole_files::Part;

use crate::arguments::Global;
use crate::failure::Failure;
use crate::progress::Progress;
use crate::session::Session;
use crate::signals::Signals;

/// The time that a member has for the first part, unless `--command-timeout` is given. It first
/// waits for a quorum, for other snapshots, and until it has measured its store.
const FIRST_PART_TIMEOUT: Duration = Duration::from_secs(120);
/// Maximum number of blobs between the network and the disk. Each has 32 KiB.
const QUEUED_BLOBS_MAX: usize = 256;
/// The time for listing the quotas and rates.
const LISTS_TIMEOUT: Duration = Duration::from_secs(2);
/// A database is a multiple of this length, in bytes.
const SECTOR_BYTES: u64 = 512;

/// Saves a snapshot of the only endpoint, and returns the exit code that etcdctl would have.
pub fn save_snapshot(path: &Path, global: &Global) -> ExitCode {
    let saved = crate::in_session_sharing(None, global, async |session| {
        let mut signals = Signals::catch()?;
        // As in etcdctl, only the flag limits the whole download.
        let limit = global.command_timeout.unwrap_or(Duration::MAX);
        let timeout = "the snapshot was not complete within --command-timeout; raise or omit it";
        tokio::select! {
            saved = save(session, path, global.command_timeout) => saved,
            _ = signals.next() => Err(Failure::interrupted("interrupted; nothing was saved")),
            () = tokio::time::sleep(limit) => Err(Failure::interrupted(timeout)),
        }
    });
    saved.map_or_else(Failure::report, |()| ExitCode::SUCCESS)
}

async fn save(session: &Session, path: &Path, timeout: Option<Duration>) -> Result<(), Failure> {
    if session.endpoints.len() != 1 {
        return Err(Failure::interrupted(format!(
            "snapshot must be requested to one selected node, not multiple [{}]",
            session.endpoints.join(" ")
        )));
    }
    let client = session.client_with_timeout(timeout.unwrap_or(FIRST_PART_TIMEOUT))?;
    let failed = |error: io::Error| {
        Failure::interrupted(format!("cannot save the snapshot at {}: {error}", path.display()))
    };
    let part = Part::file(path).map_err(failed)?;
    let (file, (sender, blobs)) =
        (part.as_file().try_clone().map_err(failed)?, channel(QUEUED_BLOBS_MAX));
    // Hashing and writing take as long as receiving, so they get a thread of their own.
    let writer = tokio::task::spawn_blocking(move || write_and_verify(file, blobs));
    let version = download(&client, sender).await.map_err(|error| {
        Failure::interrupted(format!("cannot get a snapshot of {}: {error}", session.endpoints[0]))
    })?;
    writer.await.map_err(io::Error::other).flatten().map_err(failed)?;
    part.publish().map_err(failed)?;
    warn_of_team_limits(&client).await;
    session.print(format!("Snapshot saved at {}\n", path.display()))?;
    if version.is_empty() { Ok(()) } else { session.print(format!("Server version {version}\n")) }
}

/// Warns of the settings that etcd's format cannot hold. A cluster that does not list them has none,
/// or is etcd.
async fn warn_of_team_limits(client: &Client) {
    let lists = async { tokio::join!(client.quota_list(), client.rates_list()) };
    let Ok((quotas, rates)) = tokio::time::timeout(LISTS_TIMEOUT, lists).await else { return };
    if quotas.is_ok_and(|it| !it.is_empty()) || rates.is_ok_and(|it| !it.is_empty()) {
        print_error(
            "Warning: a snapshot has neither quotas nor rates. Keep the output of `raft-kv quota \
             list` and `raft-kv user limit`, and set them again after a restore.",
        );
    }
}

/// Passes all blobs to the writer, or stops when that has failed. Returns the server's version.
async fn download(client: &Client, writer: Sender<Bytes>) -> Result<String, Error> {
    let mut stream = client.snapshot().await?;
    let (mut progress, mut done, mut version) = (Progress::new("saving"), 0, String::new());
    while let Some(part) = stream.part().await? {
        done += part.blob.len() as u64;
        progress.set(done, done.saturating_add(part.remaining_bytes));
        version = part.version;
        if writer.send(part.blob).await.is_err() {
            break;
        }
    }
    Ok(version)
}

/// Writes the blobs, and checks that the last one is the SHA-256 of the others.
fn write_and_verify(mut file: File, mut blobs: Receiver<Bytes>) -> io::Result<()> {
    let (mut hash, mut last, mut len) = (Context::new(&SHA256), Bytes::new(), 0);
    while let Some(blob) = blobs.blocking_recv() {
        file.write_all(&blob)?;
        len += blob.len() as u64;
        hash.update(&std::mem::replace(&mut last, blob));
    }
    if len % SECTOR_BYTES != SHA256_OUTPUT_LEN as u64 || hash.finish().as_ref() != last {
        return Err(io::Error::other("the received data does not match its SHA-256; retry"));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_with_a_wrong_or_missing_hash_is_refused() {
        let database = Bytes::from(vec![7; 1024]);
        let hash = Bytes::copy_from_slice(aws_lc_rs::digest::digest(&SHA256, &database).as_ref());
        let write = |blobs: &[&Bytes]| {
            let (sender, receiver) = channel(blobs.len());
            blobs.iter().for_each(|&blob| sender.try_send(blob.clone()).unwrap());
            drop(sender);
            write_and_verify(tempfile::tempfile().unwrap(), receiver).is_ok()
        };
        assert!(write(&[&database, &hash]));
        assert!(!write(&[&database]));
        assert!(!write(&[&database.slice(..512), &hash]));
    }
}

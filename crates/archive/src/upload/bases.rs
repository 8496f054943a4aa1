//! Uploads a checkpoint when a restore would otherwise be impossible or slow, and applies the
//! retention.

use super::tail::usable_checkpoint;
use super::{Leader, POLL, RETRY_MAX, Uploader, WARNING_INTERVAL, next_second};
use crate::history::{Base, History};
use crate::names::{BaseName, DataName, SegmentName};
use crate::objects::object_bytes;
use crate::restore::is_fault_of_object;
use futures_util::{StreamExt as _, stream};
use raft::Index;
use replica::CheckpointManifest;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};
use wire::checkpoint::DataFile;

/// The longest time between two bases while keys change, and between two checks of the history. It
/// bounds the segments that a restore reads.
const PERIOD_MAX: Duration = Duration::from_secs(3600);
/// The longest time until a base that is due is begun.
const CHECK_MAX: Duration = Duration::from_secs(1);
/// Data files that are uploaded at the same time.
const PARALLEL_FILES: usize = 2;

/// Data files in the archive, by the digest of their content and the length of their object.
type Uploaded = BTreeMap<(u64, u64), DataName>;

impl<L: Leader> Uploader<'_, L> {
    /// Retries by itself, so that entries are uploaded while only bases fail.
    pub(super) async fn follow_checkpoints(&self) -> Infallible {
        let period = self.schedule.retention.map_or(PERIOD_MAX, |it| PERIOD_MAX.min(it / 4));
        let (mut check_at, mut warn_at, mut base_bytes) = (Instant::now(), Instant::now(), 0);
        loop {
            let attempt = async {
                if Instant::now() >= check_at {
                    base_bytes = self.check_history().await?;
                    check_at = Instant::now() + period;
                    if let Err(error) = self.expire(&self.tail().history).await {
                        warn!(%error, "cannot remove expired backups; allow it, or set --backup-retention=0");
                    }
                }
                if let Some(oldest) = self.due_base(period, base_bytes)? {
                    base_bytes = self.upload_base(oldest).await?;
                }
                io::Result::Ok(())
            };
            let error = attempt.await.err().map(|error| error.to_string());
            if let Some(error) = error.as_ref().filter(|_| Instant::now() >= warn_at) {
                warn_at = Instant::now() + WARNING_INTERVAL;
                warn!(error, "cannot upload a base to the backup; retrying. Check --backup-url");
            }
            let pause =
                if error.is_some() { RETRY_MAX } else { CHECK_MAX.min(self.schedule.interval) };
            self.update(|status| status.base_error = error);
            sleep(pause).await;
        }
    }

    pub(super) async fn expire(&self, history: &History) -> io::Result<()> {
        let Some(retention) = self.schedule.retention else { return Ok(()) };
        history.expire(self.leader.unix_time(), retention).await
    }

    /// Returns the oldest checkpoint that will do as the next base, if one is due.
    fn due_base(&self, period: Duration, base_bytes: u64) -> io::Result<Option<Index>> {
        let tail = self.tail();
        let Some(base) = tail.base.filter(|_| tail.has_base()) else {
            return Ok(Some(tail.unbroken_after));
        };
        let age = Duration::from_secs(self.leader.unix_time().as_secs().abs_diff(base.second));
        if tail.revision > base.revision && age >= period.max(Duration::from_secs(2)) {
            return Ok(Some(tail.index));
        }
        // So many entries bring a checkpoint by themselves.
        let is_long = tail.bytes_after_base >= base_bytes.max(self.schedule.base_bytes_min);
        let newest = if is_long { self.leader.files().newest_checkpoint()? } else { None };
        Ok(newest.filter(|index| *index > base.index))
    }

    /// Calls for a new base if an object of the newest state has disappeared. Returns the length of
    /// the data files, in bytes.
    async fn check_history(&self) -> io::Result<u64> {
        let tail = self.tail();
        let Some(name) = tail.base.filter(|_| tail.has_base()) else { return Ok(0) };
        let data = tail.history.list(Index(0)).await?.into_iter().collect();
        let segments = tail.history.list::<SegmentName>(name.index).await?;
        let fault = match tail.history.check_base(name, &data).await {
            Err(error) if !is_fault_of_object(&error) => return Err(error),
            Err(error) => error.to_string(),
            Ok(()) if crate::catalog::reach(name.index.next(), &segments) <= tail.index => {
                "a segment is missing".to_owned()
            }
            Ok(()) => return Ok(data_bytes(&tail.history.get_base(name).await?.manifest)),
        };
        warn!(fault, "the backup archive has lost data; starting a new base. Check the archive");
        self.change_tail(|tail| tail.break_at(tail.index.next()));
        Ok(0)
    }

    /// Uploads a checkpoint at or after `oldest`. Returns the length of its data files, in bytes.
    async fn upload_base(&self, oldest: Index) -> io::Result<u64> {
        let (history, mut uploaded) = (self.tail().history, self.reusable_files().await?);
        // The member removes files when a later checkpoint no longer needs them. That checkpoint
        // shares all others, so each attempt has less to do.
        let (name, manifest) = loop {
            let (index, revision, mark) = usable_checkpoint(self.leader, oldest).await?;
            let name = BaseName { index, mark, revision, second: next_second(self.leader) };
            let Some(manifest) = unless_removed(self.leader.files().manifest(index))? else {
                continue;
            };
            if self.upload_files(&manifest, &mut uploaded).await? {
                break (name, manifest);
            }
            sleep(POLL).await;
        };
        // Or a new leader would continue after this base, and leave a gap before it.
        while self.tail().index < name.index {
            sleep(POLL).await;
        }
        let files = manifest.files().iter().map(|file| uploaded[&key(file)]).collect();
        let base = Base { files, manifest };
        history.put_base(name, &base).await?;
        if !self.tail().has_base() {
            info!(
                revision = name.revision.0,
                "uploaded a base; the backup can be restored from here on"
            );
            self.update(|status| status.gap = status.gap.map(|(after, _)| (after, name.revision)));
        }
        self.change_tail(|tail| (tail.base, tail.bytes_after_base) = (Some(name), 0));
        Ok(data_bytes(&base.manifest))
    }

    /// Returns the objects that no retention removes: those of the newest base, and later ones.
    async fn reusable_files(&self) -> io::Result<Uploaded> {
        let tail = self.tail();
        let mut of_base = BTreeSet::new();
        if let Some(name) = tail.base {
            match tail.history.get_base(name).await {
                Ok(base) => of_base.extend(base.files),
                Err(error) if is_fault_of_object(&error) => {}
                Err(error) => return Err(error),
            }
        }
        let is_kept = |(file, _): &(DataName, u64)| {
            of_base.contains(file) || tail.base.is_none_or(|base| file.index >= base.index)
        };
        let files = tail.history.list(Index(0)).await?.into_iter().filter(is_kept);
        Ok(files.map(|(file, bytes)| ((file.digest, bytes), file)).collect())
    }

    /// Uploads the files that are not `uploaded` yet. Returns false if the member has removed any.
    async fn upload_files(
        &self,
        manifest: &CheckpointManifest,
        uploaded: &mut Uploaded,
    ) -> io::Result<bool> {
        let (history, files) = (&self.tail().history, manifest.files());
        let lacking: Vec<_> = files.iter().filter(|it| !uploaded.contains_key(&key(it))).collect();
        let mut uploads = stream::iter(lacking)
            .map(|file| async move {
                let name = DataName { index: manifest.index(), digest: file.digest };
                let Some(content) = unless_removed(self.leader.files().data_file(file))? else {
                    return Ok(None);
                };
                history.put(name, content.into()).await.map(|_| Some((key(file), name)))
            })
            .buffer_unordered(PARALLEL_FILES);
        while let Some(file) = uploads.next().await {
            uploaded.extend(file?);
        }
        Ok(files.iter().all(|file| uploaded.contains_key(&key(file))))
    }
}

fn key(file: &DataFile) -> (u64, u64) {
    (file.digest, object_bytes(file.len))
}

fn data_bytes(manifest: &CheckpointManifest) -> u64 {
    manifest.files().iter().map(|file| file.len).sum()
}

fn unless_removed<T>(read: io::Result<T>) -> io::Result<Option<T>> {
    match read {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(io::Error::other(format!("cannot read a checkpoint: {error}"))),
        Ok(read) => Ok(Some(read)),
    }
}

//! Uploads a checkpoint when a restore would otherwise be impossible or slow, or on request.

use super::member::{POLL, confirm_leadership, own_file, usable_checkpoint};
use super::status::Task;
use super::uploader::Uploader;
use crate::catalog::Bound;
use crate::history::base_content;
use crate::names::{BaseName, DataName};
use crate::objects::if_intact;
use futures_util::{StreamExt as _, stream};
use raft::Index;
use replica::CheckpointManifest;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::io;
use std::time::Duration;
use tokio::time::sleep;
use tracing::info;
use wire::checkpoint::DataFile;

/// The longest time until a base that is due is begun.
const CHECK_MAX: Duration = Duration::from_millis(250);
/// The size of segments from which two data files are uploaded at the same time. A member with less
/// memory has smaller segments.
const PARALLEL_FROM_BYTES: usize = 8 << 20;

/// Data files in the archive, by the digest of their content.
type Uploaded = BTreeMap<u64, DataName>;

impl Uploader<'_> {
    pub(super) async fn follow_checkpoints(&self) -> Infallible {
        loop {
            let is_open = |after: &Index| {
                self.reporter.status().full_base.is_none_or(|it| it.index <= *after)
            };
            let requested = self.member.take_base_request().filter(is_open).map(Index::next);
            // It outlasts failed attempts, each of which thus has less to do.
            let mut uploaded = Uploaded::new();
            let attempt = async || match requested.max(self.due_base()?) {
                Some(oldest) => self.upload_base(oldest, requested.is_some(), &mut uploaded).await,
                None => Ok(()),
            };
            self.reporter.retry(Task::Bases, attempt).await;
            sleep(CHECK_MAX.min(self.schedule.interval)).await;
        }
    }

    /// Returns the oldest checkpoint that will do as the next base, if one is due.
    fn due_base(&self) -> io::Result<Option<Index>> {
        let tail = self.tail();
        let Some(base) = tail.usable_base() else { return Ok(Some(tail.unbroken_after)) };
        let age = Duration::from_secs(self.member.unix_time().as_secs().abs_diff(base.second));
        let is_old = age >= self.schedule.base_interval().max(Duration::from_secs(2));
        if tail.revision > base.revision && is_old || self.is_base_outdated.get() {
            return Ok(Some(tail.index));
        }
        // So many entries bring a checkpoint by themselves.
        let is_long =
            |bytes: u64| self.entry_bytes.get() >= bytes.max(self.schedule.base_bytes_min);
        let newest = if self.base_bytes.get().is_some_and(is_long) {
            self.member.files().newest_checkpoint()?
        } else {
            None
        };
        Ok(newest.filter(|index| *index > base.index))
    }

    /// Uploads a new checkpoint at or after `oldest`. A full one shares no object with other bases.
    async fn upload_base(
        &self,
        oldest: Index,
        is_full: bool,
        uploaded: &mut Uploaded,
    ) -> io::Result<()> {
        let previous = self.tail().base;
        let oldest = previous.map_or(oldest, |base| oldest.max(base.index.next()));
        let is_readable = !self.reporter.status().errors.contains_key(&Task::Survey);
        // No retention removes the files of the newest base, or later ones.
        if let Some(name) = previous.filter(|_| !is_full && is_readable)
            && let Some(base) = if_intact(self.history.get_base(name).await)?
            && base.key == self.history.key()
        {
            base.files.into_iter().for_each(|file| _ = uploaded.entry(file.digest).or_insert(file));
        }
        let present = self.data_objects().await?;
        uploaded.retain(|_, file| present.contains(file));
        // The member removes files when a later checkpoint no longer needs them. That checkpoint
        // shares all others, so each attempt has less to do.
        let (name, manifest) = loop {
            self.refuse_lost(self.member.state().view.cache().lost().len())?;
            let (index, revision, mark) = usable_checkpoint(self.member, oldest).await?;
            let name =
                BaseName { index, mark, revision, second: self.member.unix_time().as_secs() + 1 };
            if let Some(manifest) = own_file(self.member, self.member.files().manifest(index))?
                && self.upload_files(&manifest, uploaded).await?
            {
                break (name, manifest);
            }
            sleep(POLL).await;
        };
        self.refuse_lost(lost_values(&manifest))?;
        // Or a new leader would continue after this base, and leave a gap before it. The first base
        // waits for a segment, so that every later leader finds the history and begins no other.
        while self.tail().index < name.index || self.tail().end() == Index(0) {
            self.upload_due.notify_one();
            sleep(POLL).await;
        }
        confirm_leadership(self.member).await;
        let files = manifest.files().iter().map(|file| uploaded[&file.digest]);
        self.put(name, base_content(&manifest, files)).await?;
        self.note_base(name, &manifest, is_full);
        Ok(())
    }

    /// Fails if a base would lack values that the previous one and its segments still have.
    fn refuse_lost(&self, values: usize) -> io::Result<()> {
        if values == 0 || self.tail().usable_base().is_none() {
            return Ok(());
        }
        Err(io::Error::other(format!(
            "no base is uploaded while the cluster has lost {values} values, which an earlier base may \
             have; new writes are still archived. Overwrite or delete their keys, and compact"
        )))
    }

    fn note_base(&self, name: BaseName, manifest: &CheckpointManifest, is_full: bool) {
        let BaseName { index, revision, second, .. } = name;
        if self.tail().usable_base().is_none() {
            info!(
                revision = revision.0,
                "uploaded a base; the backup can be restored from here on"
            );
            self.upload_due.notify_one();
        }
        self.base_bytes.set(Some(data_bytes(manifest.files())));
        self.entry_bytes.set(0);
        self.is_base_outdated.set(lost_values(manifest) > 0);
        self.change_tail(|tail| tail.base = tail.base.max(Some(name)));
        if is_full {
            self.reporter
                .update(|status| status.full_base = Some(Bound { index, revision, second }));
        }
    }

    /// Returns the data files in the archive that are not known to be corrupt.
    pub(super) async fn data_objects(&self) -> io::Result<BTreeSet<DataName>> {
        let names = self.history.names().await?.into_iter();
        Ok(names.filter(|name| !self.corrupt.borrow().contains(name)).collect())
    }

    /// Uploads the files that are not `uploaded` yet. Returns false if the member has removed any.
    async fn upload_files(
        &self,
        manifest: &CheckpointManifest,
        uploaded: &mut Uploaded,
    ) -> io::Result<bool> {
        let files = manifest.files();
        let lacking: Vec<_> =
            files.iter().filter(|it| !uploaded.contains_key(&it.digest)).collect();
        self.reporter
            .update(|status| status.base_bytes = (0, lacking.iter().map(|it| it.len).sum()));
        let mut uploads = stream::iter(lacking)
            .map(|file| async move {
                let name = DataName { index: manifest.index(), digest: file.digest };
                (name, file.len, self.upload_file(name, file).await)
            })
            .buffer_unordered(if self.schedule.segment_bytes_max < PARALLEL_FROM_BYTES {
                1
            } else {
                2
            });
        while let Some((name, bytes, is_uploaded)) = uploads.next().await {
            uploaded.extend(is_uploaded?.then_some((name.digest, name)));
            self.reporter.update(|status| status.base_bytes.0 += bytes);
        }
        Ok(files.iter().all(|file| uploaded.contains_key(&file.digest)))
    }

    /// Returns false if the member has removed the file.
    pub(super) async fn upload_file(&self, name: DataName, file: &DataFile) -> io::Result<bool> {
        let Some(content) = own_file(self.member, self.member.files().data_file(file))? else {
            return Ok(false);
        };
        self.put(name, content).await?;
        self.corrupt.borrow_mut().remove(&name);
        Ok(true)
    }
}

pub(super) fn data_bytes(files: &[DataFile]) -> u64 {
    files.iter().fold(0, |sum, file| file.len.saturating_add(sum))
}

/// Returns the number of values that a checkpoint lacks.
pub(super) fn lost_values(manifest: &CheckpointManifest) -> usize {
    manifest.lost().count()
}

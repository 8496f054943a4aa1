//! Reads objects back, and uploads the corrupt ones again.
//!
//! Each pass reads everything that a restore of the newest state needs, the oldest base, and some
//! older segments. It skips the objects that it has read within the last `reread_interval`.
//! No object is removed for being corrupt, because the fault may be in the path that reads it.

use super::status::Task;
use super::uploader::Uploader;
use crate::catalog::chain;
use crate::history::{Base, segment_content};
use crate::keys::lacks_key;
use crate::names::{BaseName, DataName, GapName, Name, SegmentName};
use crate::objects::{if_readable, is_fault_of_object};
use bytes::Bytes;
use raft::Index;
use std::convert::Infallible;
use std::io;
use std::time::Duration;
use store::Revision;
use tokio::time::{Instant, sleep};
use tracing::warn;
use wire::checkpoint::DataFile;

const BYTES_PER_MILLISECOND: usize = 32 << 10;
/// The older segments in one pass.
const OLDER_BYTES_MAX: u64 = 64 << 20;
const OLDER_SEGMENTS_MAX: usize = 256;
/// The time between two looks whether there is a state to verify.
const BASE_POLL: Duration = Duration::from_millis(100);

impl Uploader<'_> {
    pub(super) async fn scrub(&self) -> Infallible {
        let (mut older, mut done, mut reread_at) = (Index(0), Index(0), Instant::now());
        loop {
            let is_whole = reread_at <= Instant::now();
            if is_whole {
                self.verified.borrow_mut().clear();
                done = Index(0);
                reread_at =
                    Instant::now() + self.schedule.within_retention(self.schedule.reread_interval);
            }
            while !self
                .reporter
                .retry(Task::Scrub, async || self.scrub_newest(&mut done).await)
                .await
            {
                sleep(BASE_POLL).await;
            }
            let second = self.member.unix_time().as_secs();
            self.reporter.update(|status| status.verified_second = Some(second));
            let next = sleep(self.schedule.within_retention(self.schedule.verify_interval));
            if (is_whole || older > Index(0))
                && let Err(error) = self.scrub_older(&mut older).await
            {
                warn!(%error, "cannot verify the older states of the backup; retrying in the next pass");
            }
            next.await;
        }
    }

    /// Returns whether the newest state is intact. `done` is the last entry that was read.
    async fn scrub_newest(&self, done: &mut Index) -> io::Result<bool> {
        let Some((name, base)) = self.read_newest_base().await? else { return Ok(false) };
        self.scrub_base(name, &base).await?;
        let after = name.index.max(*done);
        let segments = self.history.segments_from(after, &mut |_, _, _| {}).await?;
        for (segment, _) in chain(&segments, after, self.tail().index) {
            self.scrub_segment(segment).await?;
            *done = segment.last;
        }
        // A base that has replaced a broken one is not read yet.
        Ok(self.tail().unbroken_after <= name.index)
    }

    async fn scrub_base(&self, name: BaseName, base: &Base) -> io::Result<()> {
        for (object, file) in base.files.iter().zip(base.manifest.files()) {
            if let Some(fault) = self.fault_of_file(*object).await? {
                self.repair_file(name, *object, file, &fault).await?;
            }
        }
        Ok(())
    }

    /// Reads the oldest base, and the next segments after `done` that precede the newest base.
    async fn scrub_older(&self, done: &mut Index) -> io::Result<()> {
        let oldest = self.reporter.status().oldest.map_or(Index(0), |it| it.index);
        if let Some(&(name, _)) = self.history.list::<BaseName>(oldest).await?.first()
            && let Some(base) = if_readable(self.history.get_base(name).await)?
        {
            self.scrub_base(name, &base).await?;
        }
        let mut segments = self.history.list::<SegmentName>(done.next()).await?;
        segments.retain(|(it, _)| self.tail().base.is_some_and(|base| it.last <= base.index));
        let mut total = 0;
        for (nth, (segment, bytes)) in segments.into_iter().enumerate() {
            if nth == OLDER_SEGMENTS_MAX || total > OLDER_BYTES_MAX {
                return Ok(());
            }
            match self.scrub_segment(segment).await {
                Err(error) if !lacks_key(&error) => return Err(error),
                _ => (*done, total) = (segment.last, total.saturating_add(bytes)),
            }
        }
        *done = Index(0);
        Ok(())
    }

    async fn scrub_segment(&self, name: SegmentName) -> io::Result<()> {
        let Some(fault) = self.fault_of(name).await? else { return Ok(()) };
        // It was merged, or else the next listing of the tail shows the loss.
        if !self.history.list::<SegmentName>(name.last).await?.iter().any(|(it, _)| *it == name) {
            return Ok(());
        }
        let SegmentName { first, last, mark, .. } = name;
        let is_own =
            last <= self.tail().index && self.member.state().logs.lineage.at(last) == Some(mark);
        let mut entries = Vec::new();
        while is_own
            && let Some(more) = self
                .read_log(Index(first.0 + entries.len() as u64), last, usize::MAX)?
                .filter(|it| !it.is_empty())
        {
            entries.extend(more);
            if entries.last().is_some_and(|entry| entry.at.index == last) {
                self.put(name, segment_content(entries)).await?;
                return self.check_repair(name, &fault).await;
            }
        }
        if self.tail().base.is_some_and(|base| base.index < last) {
            self.note_loss(last, &fault);
        } else {
            warn!(%fault, "some older states of the backup cannot be restored; check the archive");
        }
        self.put(GapName { first, last, revision: Revision(0) }, Bytes::new()).await?;
        self.survey_due.notify_one();
        Ok(())
    }

    /// Reads the base of the newest state, or calls for a new one.
    pub(super) async fn read_newest_base(&self) -> io::Result<Option<(BaseName, Base)>> {
        let Some(name) = self.tail().usable_base() else { return Ok(None) };
        match self.history.get_base(name).await {
            Err(fault) if is_fault_of_object(&fault) => {
                // An archive that is only unmounted has lost nothing.
                self.member.archive().await?;
                self.note_loss(name.index.next(), &fault);
                Ok(None)
            }
            base => Ok(Some((name, base?))),
        }
    }

    /// Uploads a data file under its old name, which repairs all bases that share it. If the member
    /// no longer has the file, calls for a new base.
    pub(super) async fn repair_file(
        &self,
        base: BaseName,
        name: DataName,
        file: &DataFile,
        fault: &io::Error,
    ) -> io::Result<()> {
        self.corrupt.borrow_mut().insert(name);
        if self.upload_file(name, file).await? {
            return self.check_repair(name, fault).await;
        }
        if self.tail().usable_base() == Some(base) {
            self.note_loss(base.index.next(), fault);
        }
        self.survey_due.notify_one();
        Ok(())
    }

    async fn check_repair(&self, name: impl Name, fault: &io::Error) -> io::Result<()> {
        self.history.get(name).await?;
        warn!(%fault, "uploaded an object of the backup again; check the archive");
        Ok(())
    }

    /// Returns the fault of a data file, unless it was read recently.
    pub(super) async fn fault_of_file(&self, name: DataName) -> io::Result<Option<io::Error>> {
        if self.verified.borrow().contains(&name) {
            return Ok(None);
        }
        let fault = self.fault_of(name).await?;
        self.verified.borrow_mut().extend(fault.is_none().then_some(name));
        Ok(fault)
    }

    /// Reads an object at a limited rate. A fault counts only if a second read has one too.
    async fn fault_of(&self, name: impl Name) -> io::Result<Option<io::Error>> {
        let mut fault = None;
        for _ in 0..2 {
            match self.history.get(name).await.map(|object| object.content.len()) {
                Err(error) if is_fault_of_object(&error) => fault = Some(error),
                bytes => {
                    sleep(Duration::from_millis((bytes? / BYTES_PER_MILLISECOND) as u64)).await;
                    return Ok(None);
                }
            }
        }
        Ok(fault)
    }
}

//! Uploads committed entries at each interval.

use super::tail::usable_checkpoint;
use super::{Head, Leader, Uploader, next_second};
use crate::names::{GapName, SegmentName};
use bytes::Bytes;
use raft::Entry;
use replica::time_record;
use std::convert::Infallible;
use std::io;
use std::time::Duration;
use store::Revision;
use tokio::time::{Instant, sleep_until};
use tracing::{info, warn};

/// The time after which the archive is checked even without writes.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(30);

impl<L: Leader> Uploader<'_, L> {
    pub(super) async fn follow_entries(&self) -> io::Result<Infallible> {
        let mut check_at = Instant::now() + IDLE_CHECK_INTERVAL;
        loop {
            let began = Instant::now();
            if began >= check_at {
                check_at = began + IDLE_CHECK_INTERVAL;
                self.tail().check_presence().await?;
            }
            self.upload_entries().await?;
            self.change_tail(|_| {});
            if self.status.borrow().error.is_some() {
                info!("backup resumed");
            }
            self.update(|status| {
                status.error = None;
                status.complete_at = status.has_base.then_some(began).or(status.complete_at);
            });
            sleep_until(began + self.schedule.interval).await;
        }
    }

    /// Uploads the entries that are applied now.
    pub(super) async fn upload_entries(&self) -> io::Result<()> {
        let head = self.leader.head().await;
        let until = next_second(self.leader);
        let tail = self.tail();
        if tail.index < head.index {
            tail.check_presence().await?;
        }
        while self.tail().index < head.index {
            let (first, bytes_max) = (self.tail().index.next(), self.schedule.segment_bytes_max);
            match self.leader.files().entries(first, head.index, bytes_max) {
                Ok(entries) => self.upload_segment(entries, &head, until).await?,
                Err(_) if !self.leader.files().has_entries_after(first.prev()) => {
                    self.skip_to_checkpoint().await?;
                }
                Err(error) => {
                    return Err(io::Error::other(format!("cannot read the log: {error}")));
                }
            }
        }
        Ok(())
    }

    async fn upload_segment(&self, entries: Vec<Entry>, head: &Head, until: u64) -> io::Result<()> {
        let tail = self.tail();
        let (first, last) = (tail.index.next(), entries.last().map(|entry| entry.at.index));
        let end = last.and_then(|last| Some((last, head.lineage.at(last)?)));
        let (last, mark) = end.ok_or_else(|| io::Error::other("the log lacks entries or marks"))?;
        let record = entries.iter().rev().find_map(time_record).unwrap_or_default();
        let (revision, until) = if last == head.index {
            (head.revision, until)
        } else {
            (tail.revision.max(Revision(record.revision)), 0)
        };
        let name = SegmentName { first, last, mark, revision, recorded: record.second, until };
        let bytes = tail.history.put_segment(name, entries).await?;
        self.change_tail(|tail| {
            (tail.index, tail.revision, tail.segment) = (last, revision, Some(name));
            tail.bytes_after_base += bytes;
        });
        Ok(())
    }

    /// Records that the log was cut before its entries were uploaded, and continues after them.
    async fn skip_to_checkpoint(&self) -> io::Result<()> {
        let tail = self.tail();
        let first = tail.index.next();
        let (last, revision, _) = usable_checkpoint(self.leader, first).await?;
        let gap = GapName { first, last, revision: tail.restorable_revision() };
        tail.history.put(gap, Bytes::new()).await?;
        warn!(
            after_revision = gap.revision.0,
            before_revision = revision.0,
            "the backup has a gap, because the log was cut before it could be uploaded; starting \
             a new base. The revisions in between cannot be restored"
        );
        self.change_tail(|tail| {
            tail.break_at(last);
            (tail.index, tail.revision) = (last, revision);
        });
        Ok(())
    }
}

//! Uploads committed entries at each interval, and watches the end of the history.

use super::member::{confirm_leadership, is_in_first_copy, own_file, usable_checkpoint};
use super::status::Task;
use super::tail::{self, Listed};
use super::uploader::Uploader;
use crate::history::segment_content;
use crate::names::{ForkName, GapName, SegmentName};
use crate::objects::if_intact;
use bytes::Bytes;
use raft::{Entry, Index};
use replica::time_record;
use std::io;
use std::pin::pin;
use std::time::Duration;
use store::Revision;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tracing::warn;
use wire::log::TimeRecord;

/// The time without uploads after which the next one is preceded by a listing. A copy of the cluster
/// can continue the history only in such a pause.
const QUIET_MAX: Duration = Duration::from_secs(3);
/// The time between two looks whether the member's disk has the applied entries.
const DISK_POLL: Duration = Duration::from_millis(2);
/// The time between two looks whether a repair is about to discard the log.
const REPAIR_POLL: Duration = Duration::from_millis(250);

impl Uploader<'_> {
    /// Returns when the history is gone, or is no longer this cluster's alone.
    pub(super) async fn follow_entries(&self) {
        let (mut listed_at, mut upload_at, mut uploaded_at) =
            (Some(Instant::now()), Instant::now(), Instant::now());
        loop {
            let attempt = async || {
                let began = Instant::now();
                let uploads =
                    began >= upload_at && self.tail().index < self.member.state().status.applied;
                let is_recent = |at: &Instant| {
                    at.elapsed() < self.schedule.check_interval()
                        && !(uploads && uploaded_at.max(*at).elapsed() >= QUIET_MAX)
                };
                if listed_at.is_none() {
                    // A client keeps the credentials that it has fetched, even if they are refused.
                    self.history.reconnect(&self.member.archive().await?);
                }
                // Taken, so that a listing follows each error.
                let checked_at = match listed_at.take().filter(is_recent) {
                    Some(at) if !uploads || self.has_newest_object().await? => at,
                    _ if self.list_tail().await? => began,
                    _ => return Ok(None),
                };
                if began >= upload_at || self.tail().index < self.tail().end() {
                    self.upload_entries().await?;
                    upload_at = began + self.schedule.interval;
                    uploaded_at = if uploads { Instant::now() } else { uploaded_at };
                }
                listed_at = Some(checked_at);
                Ok(Some(upload_at.min(checked_at + self.schedule.check_interval())))
            };
            let Some(next) = self.reporter.retry(Task::Entries, attempt).await else { return };
            if timeout_at(next, self.until_urgent()).await.is_ok() {
                upload_at = Instant::now();
            }
        }
    }

    /// Waits until an upload is due before its interval has ended.
    async fn until_urgent(&self) {
        let mut requested = pin!(self.upload_due.notified());
        while timeout(REPAIR_POLL, &mut requested).await.is_err()
            && !self.member.state().repair_waits_for_archive
        {}
    }

    /// Uploads the entries that are applied now.
    pub(super) async fn upload_entries(&self) -> io::Result<()> {
        let (began, dated, applied) = {
            let state = self.member.state();
            let (index, revision) = (state.status.applied.0, state.view.revision().0);
            (Instant::now(), state.dated, TimeRecord { index, revision, ..TimeRecord::default() })
        };
        // A leader applies entries before its own disk has them.
        while self.member.state().status.durable.0 < applied.index {
            sleep(DISK_POLL).await;
        }
        for goal in [dated, applied] {
            while self.tail().index.0 < goal.index {
                match self.read_log(
                    self.tail().index.next(),
                    Index(goal.index),
                    self.schedule.segment_bytes_max,
                )? {
                    Some(entries) => self.upload_segment(entries, goal).await?,
                    None => self.skip_to_checkpoint().await?,
                }
            }
        }
        if self.tail().usable_base().is_some() {
            self.reporter.update(|status| status.complete_at = Some(began));
        }
        Ok(())
    }

    /// Reads entries, unless they were cut from the log.
    pub(super) fn read_log(
        &self,
        first: Index,
        last: Index,
        bytes_max: usize,
    ) -> io::Result<Option<Vec<Entry>>> {
        match self.member.files().entries(first, last, bytes_max) {
            Err(_) if !self.member.files().has_entries_after(first.prev()) => Ok(None),
            read => own_file(self.member, read),
        }
    }

    /// Uploads at least one of the entries. `goal` has the revision and the time of its entry.
    async fn upload_segment(&self, mut entries: Vec<Entry>, goal: TimeRecord) -> io::Result<()> {
        let tail = self.tail();
        entries.truncate(ascending_len(&entries, tail.recorded));
        let (first, last) = (tail.index.next(), entries.last().map(|entry| entry.at.index));
        let end = last.and_then(|last| Some((last, self.member.state().logs.lineage.at(last)?)));
        let (last, mark) = end.ok_or_else(|| io::Error::other("the log lacks entries or marks"))?;
        let record = entries.iter().rev().find_map(time_record).unwrap_or_default();
        let (revision, until) = match last.0 == goal.index {
            _ if is_in_first_copy(self.member) => (tail.revision, 0),
            true => (Revision(goal.revision), goal.second),
            false => (tail.revision.max(Revision(record.revision)), 0),
        };
        let name = SegmentName { first, last, mark, revision, recorded: record.second, until };
        let content = segment_content(entries);
        let bytes = content.len() as u64;
        self.put(name, content).await?;
        self.entry_bytes.update(|sum| sum + bytes);
        self.change_tail(|tail| tail.extend(name));
        Ok(())
    }

    /// Records that the log was cut before its entries were uploaded, and continues after them.
    async fn skip_to_checkpoint(&self) -> io::Result<()> {
        // A successor may have them.
        confirm_leadership(self.member).await;
        let tail = self.tail();
        let first = tail.index.next();
        let (last, revision, _) = usable_checkpoint(self.member, first).await?;
        let gap = GapName { first, last, revision: tail.restorable_revision() };
        self.change_tail(|tail| tail.break_at(last));
        self.put(gap, Bytes::new()).await?;
        warn!(
            after_revision = gap.revision.0,
            before_revision = revision.0,
            "the backup has a gap, because the log was cut before it could be uploaded; starting \
             a new base. The revisions in between cannot be restored"
        );
        self.change_tail(|tail| {
            (tail.index, tail.revision, tail.recorded) = (last, revision, None)
        });
        Ok(())
    }

    /// Returns false if the archive was emptied, unmounted or put back to an older copy. This costs
    /// much less than a listing.
    async fn has_newest_object(&self) -> io::Result<bool> {
        let checked = match (self.tail().segment, self.tail().base) {
            (Some(segment), base) if base.is_none_or(|base| base.index < segment.last) => {
                self.history.check_presence(segment).await
            }
            (_, Some(base)) => self.history.check_presence(base).await,
            (_, None) => Ok(()),
        };
        Ok(if_intact(checked)?.is_some())
    }

    /// Replaces the tail by what the archive has. Returns false if the history must be left.
    pub(super) async fn list_tail(&self) -> io::Result<bool> {
        let before = self.tail();
        let mut listed = match tail::list(self.member, &self.history).await? {
            Listed::Own(listed) => listed,
            Listed::Ended => return Ok(false),
            Listed::Empty if before.end() > Index(0) => return Ok(false),
            Listed::Empty => return self.history.create_directory().await.map(|()| true),
            Listed::Foreign(after) => return self.record_fork(after).await.map(|()| false),
        };
        let known = self.tail();
        if known.base != before.base {
            return Ok(true);
        }
        if listed.index < known.index.min(known.end())
            || listed.base < known.base
            || listed.usable_base() < known.usable_base()
        {
            warn!(
                "the backup archive has lost objects; uploading their data again. Check the archive"
            );
        }
        if listed.base != known.base {
            self.survey_due.notify_one();
        }
        // No listing shows corruption.
        if listed.unbroken_after < known.unbroken_after {
            listed.unbroken_after = known.unbroken_after;
            listed.revision_before_gap = known.revision_before_gap;
        }
        self.change_tail(|tail| *tail = listed);
        Ok(true)
    }

    /// Closes the history for both copies of the cluster, at or before this entry.
    async fn record_fork(&self, after: Index) -> io::Result<()> {
        self.reporter.update(|status| status.is_broken = true);
        // The copy may have written a base, before which the tail is not listed.
        let segments = self.history.list::<SegmentName>(Index(0)).await?;
        let logs = self.member.state().logs.clone();
        let foreign = segments
            .iter()
            .filter(|(it, _)| logs.lineage.at(it.last).is_some_and(|own| own != it.mark));
        let fork =
            foreign.map(|(it, _)| it.first.prev()).fold(after.min(self.tail().index), Index::min);
        self.put(ForkName(fork), Bytes::new()).await?;
        warn!(
            history = self.history.name(),
            "another copy of this cluster has written to its backup; starting a new history. Stop \
             the copy, or give it another --backup-url"
        );
        Ok(())
    }
}

/// Returns the number of entries for the next segment. A time record that is earlier than the one
/// before it gets a segment without other records, so that the names show the step backwards.
fn ascending_len(entries: &[Entry], recorded: Option<u64>) -> usize {
    let records =
        entries.iter().enumerate().filter_map(|(nth, it)| Some((nth, time_record(it)?.second)));
    let (mut previous, mut has_stepped_back) = (None, false);
    for (nth, second) in records {
        if has_stepped_back || previous > Some(second) {
            return nth;
        }
        has_stepped_back = previous.is_none() && recorded.is_none_or(|it| it > second);
        previous = Some(second);
    }
    entries.len()
}

//! Lists the whole history from time to time: finds missing data files and the restorable ranges,
//! and then expires and merges objects.

use super::bases::{data_bytes, lost_values};
use super::retention::Ages;
use super::status::Task;
use super::uploader::Uploader;
use crate::catalog::Catalog;
use crate::history::RemovalFailure;
use crate::names::{DataName, GapName};
use crate::objects::missing;
use bytes::Bytes;
use raft::Index;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::io;
use store::Revision;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

/// The names in one response of S3. Each such page adds a check interval to the time between surveys.
const PAGE_OBJECTS: usize = 1000;
/// A survey reads the newest and the oldest base. These bytes of one count as the name of an object.
const BASE_BYTES_PER_OBJECT: usize = 128;

impl Uploader<'_> {
    pub(super) async fn survey(&self) -> Infallible {
        let (mut ages, mut merged) = (Ages::default(), Index(0));
        loop {
            let began = Instant::now();
            let (catalog, pages) = self.list_all().await;
            let next =
                began + self.schedule.base_interval().min(self.schedule.check_interval() * pages);
            let cleanup = async {
                let mut catalog = catalog?;
                if self.expire(&mut ages).await? {
                    drop(catalog);
                    catalog = self.list_all().await.0?;
                }
                self.merge(&catalog, &mut merged, next).await
            };
            let result = cleanup.await;
            let cause = result.as_ref().err().and_then(io::Error::get_ref);
            let is_refused = cause.is_some_and(|it| it.is::<RemovalFailure>());
            self.reporter.update(|status| status.is_removal_refused = is_refused);
            self.reporter.note(Task::Cleanup, result);
            let _ = timeout_at(next, self.survey_due.notified()).await;
        }
    }

    /// Returns the history's contents, and the pages of a listing. The backup counts as failing until
    /// the listing succeeds, because the reported ranges may be outdated. An unreadable older base only
    /// fails the cleanup.
    async fn list_all(&self) -> (io::Result<Catalog>, u32) {
        let attempt = async || {
            let files = self.check_newest_base().await?;
            let listed = self.history.listing(usize::MAX, &mut |_, _, _| {}).await?;
            // Listed after the bases, so that the files of a base that has just landed are included.
            let present = self.data_objects().await?;
            let pages = 1 + (files + listed.segments.len()) / PAGE_OBJECTS;
            Ok((self.report_ranges(listed, &present).await, pages as u32))
        };
        self.reporter.retry(Task::Survey, attempt).await
    }

    /// Replaces the missing objects of the newest base. Returns the cost of that, in listed objects.
    async fn check_newest_base(&self) -> io::Result<usize> {
        let Some((name, base)) = self.read_newest_base().await? else { return Ok(0) };
        let present = self.data_objects().await?;
        for (object, file) in base.files.iter().zip(base.manifest.files()) {
            if !present.contains(object) {
                self.repair_file(name, *object, file, &self.history.about(*object, &missing()))
                    .await?;
            }
        }
        if self.tail().base == Some(name) {
            self.is_base_outdated
                .set(base.key != self.history.key() || lost_values(&base.manifest) > 0);
            self.base_bytes.set(Some(data_bytes(base.manifest.files())));
            self.change_tail(|_| {});
        }
        Ok(present.len() + base.manifest.encoded().len() / BASE_BYTES_PER_OBJECT)
    }

    async fn report_ranges(
        &self,
        listed: Catalog,
        present: &BTreeSet<DataName>,
    ) -> io::Result<Catalog> {
        let mut catalog = self.history.without_lost(listed, present).await?;
        let cutoff = self
            .schedule
            .retention
            .map_or(0, |it| self.member.unix_time().saturating_sub(it).as_secs());
        // The retention always leaves a state from before the cutoff; a cleanup job may not.
        if let (Some(before), Some(range)) = (self.reporter.status().oldest, catalog.ranges.first())
            && range.first.index > before.index
            && range.first.second > cutoff
        {
            warn!(oldest = %range.first, "the backup archive has lost its oldest states; check the archive");
            let gap = GapName {
                first: GapName::LOST_BEGINNING,
                last: range.first.index,
                revision: Revision(0),
            };
            // A full archive must still reach the retention.
            let _ = self.put(gap, Bytes::new()).await;
            catalog.recorded.push(gap);
        }
        self.reporter.update(|status| {
            status.oldest = catalog.ranges.first().map(|range| range.first);
            (status.gaps, status.lacks_beginning) =
                (catalog.gaps.clone(), catalog.lacks_beginning());
        });
        Ok(catalog)
    }
}

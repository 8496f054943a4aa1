//! Merges the small segments of a few minutes into one.
//!
//! A merged segment is an ordinary one, and segments may overlap. Its parts are removed only after
//! it was read back, so an interruption or a second leader loses nothing.

use super::uploader::Uploader;
use crate::catalog::{Catalog, chain};
use crate::history::segment_content;
use crate::names::SegmentName;
use crate::objects::if_readable;
use futures_util::StreamExt as _;
use raft::{Entry, Index};
use std::io;
use std::pin::pin;
use tokio::time::Instant;

/// Longer objects cost more to copy than their requests do.
const PART_BYTES_MAX: u64 = 128 << 10;

impl Uploader<'_> {
    /// Merges the segments after the entry `done` until a deadline has passed.
    pub(super) async fn merge(
        &self,
        catalog: &Catalog,
        done: &mut Index,
        deadline: Instant,
    ) -> io::Result<()> {
        for range in catalog.ranges.iter().filter(|_| self.may_compact()) {
            let segments = chain(
                &catalog.segments,
                range.first.index.max(*done),
                range.last.index.min(self.tail().index),
            );
            let before =
                catalog.segments.iter().filter(|(it, _)| it.last <= *done && it.recorded != 0);
            let recorded = before.max_by_key(|(it, _)| it.last).map(|(it, _)| it.recorded);
            let mut runs = runs(&segments, recorded, self.schedule.merged_seconds);
            // The newest one may still grow.
            runs.pop_if(|_| catalog.ranges.last() == Some(range));
            for run in runs {
                self.merge_run(run, catalog).await?;
                *done = run[run.len() - 1].0.last;
                if Instant::now() >= deadline {
                    return Ok(());
                }
            }
        }
        Ok(())
    }

    async fn merge_run(&self, run: &[(SegmentName, u64)], catalog: &Catalog) -> io::Result<()> {
        if let [(only, _)] = run {
            return self.remove_parts(*only, catalog).await;
        }
        let (mut parts, mut entries, mut bytes) = (Vec::new(), Vec::<Entry>::new(), 0);
        let mut contents = pin!(self.history.contents(run.iter().copied()));
        while let Some((name, content)) = contents.next().await {
            let len = content.as_ref().map_or(0, |content| content.len());
            let read = if_readable(content.and_then(|it| self.history.entries_of(name, it)))?;
            if read.is_none() || bytes + len > self.schedule.segment_bytes_max / 2 {
                self.replace(&std::mem::take(&mut parts), std::mem::take(&mut entries), catalog)
                    .await?;
                bytes = 0;
            }
            if let Some(read) = read {
                let last = entries.last().map(|entry| entry.at.index);
                entries.extend(read.into_iter().filter(|entry| Some(entry.at.index) > last));
                parts.push(name);
                bytes += len;
            }
        }
        self.replace(&parts, entries, catalog).await
    }

    async fn replace(
        &self,
        parts: &[SegmentName],
        entries: Vec<Entry>,
        catalog: &Catalog,
    ) -> io::Result<()> {
        let (Some(first), Some(last)) = (parts.first(), parts.last()) else { return Ok(()) };
        let recorded = parts.iter().map(|part| part.recorded).rfind(|second| *second != 0);
        let name = SegmentName { first: first.first, recorded: recorded.unwrap_or(0), ..*last };
        assert_eq!(entries.len() as u64, name.last.0 + 1 - name.first.0, "parts are consecutive");
        if parts.len() > 1 {
            self.put(name, segment_content(entries)).await?;
        }
        self.remove_parts(name, catalog).await
    }

    /// Removes the shorter segments that an intact one contains.
    async fn remove_parts(&self, whole: SegmentName, catalog: &Catalog) -> io::Result<()> {
        let from = catalog.segments.partition_point(|(it, _)| it.first < whole.first);
        let inside = catalog.segments[from..]
            .iter()
            .map(|(name, _)| *name)
            .take_while(|it| it.first <= whole.last);
        let is_part = |it: &SegmentName| {
            it.mark == whole.mark
                && it.last <= whole.last
                && (it.first, it.last) != (whole.first, whole.last)
        };
        let parts: Vec<_> = inside.filter(is_part).collect();
        if !parts.is_empty() && if_readable(self.history.get_segment(whole).await)?.is_some() {
            self.history.remove(parts.into_iter()).await?;
        }
        Ok(())
    }
}

/// Splits consecutive segments into the runs that may be merged, given the last second that was
/// recorded before them. The names at the end of a term and around a step back in time must stay.
fn runs(
    segments: &[(SegmentName, u64)],
    mut recorded: Option<u64>,
    merged_seconds: u64,
) -> Vec<&[(SegmentName, u64)]> {
    let (mut runs, mut start, mut period, mut previous) = (Vec::new(), 0, 0, None);
    for (nth, (name, bytes)) in segments.iter().enumerate() {
        let steps_back = name.recorded != 0
            && recorded.replace(name.recorded).is_none_or(|it| it > name.recorded);
        if name.second() != 0 {
            period = name.second() / merged_seconds;
        }
        let key = (!steps_back && *bytes <= PART_BYTES_MAX).then_some((name.mark, period));
        if nth > 0 && (key.is_none() || key != previous) {
            runs.push(&segments[std::mem::replace(&mut start, nth)..nth]);
        }
        previous = key;
    }
    runs.extend(Some(&segments[start..]).filter(|run| !run.is_empty()));
    runs
}

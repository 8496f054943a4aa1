//! Reads bases and runs of entries, with a bounded amount of memory for reading ahead.

use crate::catalog::{Catalog, chain};
use crate::history::{History, Progress};
use crate::names::{BaseName, Name, SegmentName};
use crate::objects::{corrupt, is_fault_of_object};
use bytes::Bytes;
use futures_util::{Stream, StreamExt as _, stream};
use raft::{Entry, Index};
use replica::{Replay, ReplayStart};
use std::io;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// The objects that are downloaded ahead. Most segments are small, and take one round trip.
const AHEAD_OBJECTS_MAX: usize = 32;
const AHEAD_BYTES_MAX: u64 = 20 << 20;
/// Objects that are decoded at the same time.
const DECODED_MAX: usize = 2;

impl History {
    /// Returns the contents of objects in their order, given about their lengths.
    pub(crate) fn contents<N: Name>(
        &self,
        objects: impl Iterator<Item = (N, u64)>,
    ) -> impl Stream<Item = (N, io::Result<Bytes>)> {
        let budget = Arc::new(Semaphore::new(AHEAD_BYTES_MAX as usize));
        let admit = move |(name, bytes): (N, u64)| {
            let share = Arc::clone(&budget).acquire_many_owned(bytes.min(AHEAD_BYTES_MAX) as u32);
            async move { (name, share.await) }
        };
        stream::iter(objects)
            .then(admit)
            .map(move |(name, share)| async move { (name, share, self.download(name).await) })
            .buffered(AHEAD_OBJECTS_MAX)
            .map(move |(name, share, object)| async move {
                (name, share, async { Ok(self.decode(name, object?).await?.content) }.await)
            })
            .buffered(DECODED_MAX)
            .map(|(name, _share, content)| (name, content))
    }

    pub(crate) async fn load_base(
        &self,
        name: BaseName,
        progress: Progress<'_>,
    ) -> io::Result<Replay> {
        let (base, in_base) = (self.get_base(name).await?, |error| self.about(name, &error));
        let mut start = ReplayStart::new(&base.manifest, self.cache()).map_err(in_base)?;
        let (files, mut done) = (base.manifest.files(), 0);
        let total = files.iter().fold(0, |sum, file| file.len.saturating_add(sum));
        let mut contents =
            pin!(self.contents(base.files.iter().copied().zip(files.iter().map(|it| it.len))));
        for file in files {
            let content = contents.next().await.expect("each file has an object").1?;
            start.add(file, &content).map_err(in_base)?;
            done += content.len() as u64;
            progress("loading a base", done, total);
        }
        start.finish().map_err(in_base)
    }

    /// Passes on each entry of a range after `after` up to `last`, segment by segment. In place of a
    /// segment that is corrupt or was merged meanwhile, it reads any others with those entries.
    pub(crate) async fn read_entries(
        &self,
        catalog: &Catalog,
        mut after: Index,
        last: Index,
        mut visit: impl FnMut(SegmentName, &[Entry]) -> io::Result<ControlFlow<()>>,
    ) -> io::Result<()> {
        let (mut segments, mut faulty) = (chain(&catalog.segments, after, last), Vec::new());
        let mut fault = io::Error::other("the entries are not in one range");
        while !segments.is_empty() {
            let mut contents = pin!(self.contents(std::mem::take(&mut segments).into_iter()));
            while let Some((name, content)) = contents.next().await {
                let mut entries = match content.and_then(|content| self.entries_of(name, content)) {
                    Err(error) if is_fault_of_object(&error) => {
                        faulty.push(name);
                        let mut others = self.segments_from(after, &mut |_, _, _| {}).await?;
                        others.retain(|(name, _)| !faulty.contains(name));
                        (segments, fault) = (chain(&others, after, last), error);
                        break;
                    }
                    entries => entries?,
                };
                entries.retain(|entry| after < entry.at.index && entry.at.index <= last);
                after = name.last;
                if visit(name, &entries).map_err(|error| self.about(name, &error))?.is_break() {
                    return Ok(());
                }
            }
        }
        if after < last { Err(fault) } else { Ok(()) }
    }

    /// Applies the entries of a range up to `last`, or until `observe` breaks after one of them.
    pub(crate) async fn replay(
        &self,
        replay: &mut Replay,
        catalog: &Catalog,
        last: Index,
        mut observe: impl FnMut(&Replay, &Entry) -> ControlFlow<()>,
        progress: Progress<'_>,
    ) -> io::Result<()> {
        let from = replay.index();
        let apply = |name, entries: &[Entry]| {
            for entry in entries {
                replay.apply(entry)?;
                if observe(replay, entry).is_break() {
                    return Ok(ControlFlow::Break(()));
                }
            }
            progress("replaying", replay.index().0 - from.0, last.0 - from.0);
            compare(replay, name).map(ControlFlow::Continue)
        };
        self.read_entries(catalog, from, last, apply).await
    }
}

/// Compares the state at the end of a segment with the segment's name.
fn compare(replay: &Replay, name: SegmentName) -> io::Result<()> {
    if replay.index() != name.last {
        Ok(())
    } else if replay.mark() != Some(name.mark) {
        Err(corrupt("it continues another log; did two copies of the cluster run at once?"))
    } else if name.until != 0 && replay.revision() != name.revision {
        Err(corrupt(format_args!("its replay ends at revision {}", replay.revision())))
    } else {
        Ok(())
    }
}

//! Proves that everything in a history can be restored.

use crate::catalog::{Catalog, Cause, Range};
use crate::history::{History, Progress};
use crate::keys::lacks_key;
use crate::names::{BaseName, DataName};
use crate::objects::{corrupt, is_fault_of_object};
use crate::restore::{Loaded, Point, Query};
use replica::Replay;
use std::collections::BTreeSet;
use std::io;
use std::ops::ControlFlow;

/// The result of a verification.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Findings {
    /// The objects that are missing or corrupt, each with the revisions that need it.
    pub faults: Vec<String>,
    /// The gaps that are no fault of the archive.
    pub warnings: Vec<String>,
}

impl History {
    /// Loads the newest state, or the last one before a fork at which the cluster left the history.
    ///
    /// # Errors
    /// Those of [`History::load`].
    pub async fn verify_newest(&self, progress: Progress<'_>) -> io::Result<Loaded> {
        if self.recorded_fork().await?.is_none() {
            return self
                .load(Query { point: Point::Latest, now: 0, is_after_fork: false }, progress)
                .await;
        }
        let catalog = self.up_to_fork(self.listing(usize::MAX, progress).await?).await?;
        self.load_index(&catalog, self.newest_range(&catalog)?.last.index, progress).await
    }

    /// Replays each range from its first base, and compares the state with every later base, whose
    /// digest a member computed. After a fault it continues at the next base.
    ///
    /// # Errors
    /// When the store itself fails.
    pub async fn verify(&self, progress: Progress<'_>) -> io::Result<Findings> {
        let catalog = self.up_to_fork(self.listing(usize::MAX, progress).await?).await?;
        let (mut findings, mut faults) = (Findings::default(), Vec::new());
        for range in &catalog.ranges {
            self.verify_range(&catalog, *range, &mut faults, progress).await?;
        }
        // Retention may have removed the oldest objects meanwhile.
        let oldest = self.names::<BaseName>().await?.first().copied();
        faults.retain(|(base, _)| Some(*base) >= oldest);
        findings.faults.extend(faults.into_iter().map(|(_, fault)| fault));
        for gap in
            catalog.gaps.iter().filter(|gap| Some(gap.after.index) >= oldest.map(|it| it.index))
        {
            match gap.cause {
                Cause::ObjectLost => findings.faults.push(gap.to_string()),
                Cause::NotUploaded | Cause::Fork => findings.warnings.push(gap.to_string()),
            }
        }
        Ok(findings)
    }

    /// Adds each fault to `faults`, with the base that it belongs to or follows.
    async fn verify_range(
        &self,
        catalog: &Catalog,
        Range { first, last }: Range,
        faults: &mut Vec<(BaseName, String)>,
        progress: Progress<'_>,
    ) -> io::Result<()> {
        let mut bases = catalog
            .bases
            .iter()
            .filter(|it| (first.index..=last.index).contains(&it.index))
            .peekable();
        let (mut state, mut verified) = (None, BTreeSet::new());
        while let Some(&base) = bases.next() {
            let (end, up_to) =
                bases.peek().map_or((last.index, last.revision), |it| (it.index, it.revision));
            let mut note = |result: io::Result<()>, from| match result {
                Err(fault) if is_fault_of_object(&fault) || lacks_key(&fault) => {
                    faults.push((base, format!("between revisions {from} and {up_to}: {fault}")));
                    Ok(false)
                }
                result => result.map(|()| true),
            };
            let checked = match &state {
                Some(replay) => self.compare_base(base, replay, &mut verified, progress).await,
                None => self.load_base(base, progress).await.map(|replay| state = Some(replay)),
            };
            note(checked, base.revision)?;
            let Some(replay) = &mut state else { continue };
            let of_range: Progress<'_> = &mut |_, done, _| {
                progress(
                    "verifying",
                    base.index.0 + done - first.index.0,
                    last.index.0 - first.index.0,
                );
            };
            let replayed =
                self.replay(replay, catalog, end, |_, _| ControlFlow::Continue(()), of_range).await;
            if !note(replayed, replay.revision())? {
                state = None;
            }
        }
        Ok(())
    }

    async fn compare_base(
        &self,
        name: BaseName,
        replay: &Replay,
        verified: &mut BTreeSet<DataName>,
        progress: Progress<'_>,
    ) -> io::Result<()> {
        let base = self.get_base(name).await?;
        if !replay.equals(&base.manifest) {
            return Err(
                self.about(name, &corrupt("its digest differs from that of the replayed entries"))
            );
        }
        for (done, file) in (1..).zip(&base.files) {
            if verified.insert(*file) {
                self.get(*file).await?;
                progress("verifying a base", done, base.files.len() as u64);
            }
        }
        Ok(())
    }
}

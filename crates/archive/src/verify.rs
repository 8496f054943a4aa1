//! Proves that everything in a history can be restored.

use crate::catalog::{Catalog, Range};
use crate::history::History;
use crate::names::{BaseName, DataName};
use crate::objects::corrupt;
use crate::restore::{Goal, Loaded, Progress};
use replica::Replay;
use std::collections::BTreeSet;
use std::io;

impl History {
    /// Replays each range from its first base, and compares the state with every later base, whose
    /// digest a member computed. Verifies all objects that any restore may use. Returns the newest
    /// state, with a warning for each recorded gap.
    ///
    /// # Errors
    /// The first fault. A gap is one if an object was lost, or no base follows it.
    pub async fn verify(&self, progress: Progress<'_>) -> io::Result<Loaded> {
        loop {
            let catalog = self.catalog().await?;
            let verified = self.verify_catalog(&catalog, progress).await;
            // Retention may have removed the oldest objects meanwhile.
            if verified.is_ok() || self.names::<BaseName>().await?.first() == catalog.bases.first()
            {
                return verified;
            }
        }
    }

    async fn verify_catalog(
        &self,
        catalog: &Catalog,
        progress: Progress<'_>,
    ) -> io::Result<Loaded> {
        let (newest, older) = catalog.ranges.split_last().ok_or_else(|| self.no_base())?;
        if let Some(gap) = catalog.gaps.iter().find(|it| !it.is_recorded || it.before.is_none()) {
            return Err(io::Error::other(gap.to_string()));
        }
        for range in older {
            self.verify_range(catalog, *range, progress).await?;
        }
        let dataset = self.verify_range(catalog, *newest, progress).await?.into_dataset();
        let warnings = catalog.gaps.iter().map(ToString::to_string).collect();
        Ok(Loaded { dataset, range: *newest, is_newest: true, warnings })
    }

    async fn verify_range(
        &self,
        catalog: &Catalog,
        Range { first, last }: Range,
        progress: Progress<'_>,
    ) -> io::Result<Replay> {
        let is_inside = |base: &&BaseName| (first.index..=last.index).contains(&base.index);
        let mut bases = catalog.bases.iter().filter(is_inside);
        let oldest = *bases.next().expect("a range begins with a base");
        let mut replay = self.load_base(oldest, progress).await?;
        let mut verified: BTreeSet<DataName> =
            self.get_base(oldest).await?.files.into_iter().collect();
        for name in bases {
            self.replay(&mut replay, catalog, Goal::at(name.index), progress).await?;
            let base = self.get_base(*name).await?;
            if !replay.equals(&base.manifest) {
                let why = "its digest differs from that of the replayed entries";
                return Err(self.about(*name, &corrupt(why)));
            }
            for file in base.files {
                if verified.insert(file) {
                    self.get(file).await?;
                }
            }
        }
        self.replay(&mut replay, catalog, Goal::at(last.index), progress).await?;
        Ok(replay)
    }
}

//! Removes the objects that only states older than the retention need.

use crate::history::{History, missing};
use crate::names::{BaseName, DataName, GapName, SegmentName};
use crate::objects::{corrupt, object_bytes};
use crate::restore::is_fault_of_object;
use raft::Index;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tracing::info;

/// The data files in a history, with the lengths of their objects.
type DataObjects = BTreeMap<DataName, u64>;

impl History {
    /// Keeps the newest complete base that is older than the `retention` at the Unix time `now`,
    /// and everything after it. So every later state stays restorable, and so does the newest,
    /// however old it is.
    pub(crate) async fn expire(&self, now: Duration, retention: Duration) -> io::Result<()> {
        let (bases, cutoff) =
            (self.names::<BaseName>().await?, now.saturating_sub(retention).as_secs());
        // A base from a clock that was far ahead must not stop the retention until then.
        let is_retained =
            |base: &BaseName| (cutoff + 1..=(now + retention).as_secs()).contains(&base.second);
        let older = bases.iter().take_while(|base| !is_retained(base)).count();
        if older < 2 {
            return Ok(());
        }
        let data: DataObjects = self.list(Index(0)).await?.into_iter().collect();
        for nth in (1..older).rev().filter(|nth| bases[*nth].second <= cutoff) {
            match self.check_base(bases[nth], &data).await {
                Ok(()) => return self.remove_before(bases.split_at(nth), data).await,
                Err(error) if is_fault_of_object(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Checks that a base is intact, and that its files are among the `data`, at their full length.
    pub(crate) async fn check_base(&self, name: BaseName, data: &DataObjects) -> io::Result<()> {
        let base = self.get_base(name).await?;
        for (object, file) in base.files.iter().zip(base.manifest.files()) {
            match data.get(object) {
                Some(bytes) if *bytes == object_bytes(file.len) => {}
                Some(_) => return Err(self.about(*object, &corrupt("it has a wrong length"))),
                None => return Err(self.about(*object, &missing())),
            }
        }
        Ok(())
    }

    async fn remove_before(
        &self,
        (removed, kept): (&[BaseName], &[BaseName]),
        mut unused: DataObjects,
    ) -> io::Result<()> {
        let oldest: Index = kept[0].index;
        // Later files may be those of a base that is being uploaded.
        unused.retain(|file, _| file.index < oldest);
        for name in kept {
            if unused.is_empty() {
                break;
            }
            match self.get_base(*name).await {
                Ok(base) => base.files.iter().for_each(|file| _ = unused.remove(file)),
                Err(error) if is_fault_of_object(&error) => {}
                Err(error) => return Err(error),
            }
        }
        // The bases first, so that an interruption leaves no range that cannot be restored.
        self.remove(removed.iter().copied()).await?;
        self.remove(unused.into_keys()).await?;
        let (segments, gaps) = (self.names::<SegmentName>().await?, self.names::<GapName>().await?);
        self.remove(segments.into_iter().filter(|segment| segment.last <= oldest)).await?;
        self.remove(gaps.into_iter().filter(|gap| gap.last <= oldest)).await?;
        self.remove_abandoned_uploads();
        info!(oldest_revision = kept[0].revision.0, "removed expired backups");
        Ok(())
    }
}

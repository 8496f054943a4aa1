//! Removes the objects that only states older than the retention need.

use crate::history::{History, missing};
use crate::names::{BaseName, DataName, GapName, SegmentName};
use crate::restore::is_fault_of_object;
use raft::Index;
use std::collections::BTreeSet;
use std::io;
use tracing::info;

impl History {
    /// Keeps the newest complete base that is older than `cutoff`, a Unix time, and everything
    /// after it. So every later state stays restorable, and so does the newest, however old it is.
    pub(crate) async fn expire(&self, cutoff: u64) -> io::Result<()> {
        let bases: Vec<BaseName> = self.names().await?;
        let expired = bases.iter().take_while(|base| base.second <= cutoff).count();
        if expired < 2 {
            return Ok(());
        }
        let data: BTreeSet<DataName> = self.names().await?.into_iter().collect();
        for nth in (1..expired).rev() {
            match self.check_base(bases[nth], &data).await {
                Ok(()) => return self.remove_before(bases.split_at(nth), data).await,
                Err(error) if is_fault_of_object(&error) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    /// Checks that a base is intact, and that its files are among the `data`.
    pub(crate) async fn check_base(
        &self,
        name: BaseName,
        data: &BTreeSet<DataName>,
    ) -> io::Result<()> {
        let lost = self.get_base(name).await?.files.into_iter().find(|file| !data.contains(file));
        lost.map_or(Ok(()), |file| Err(self.about(file, &missing())))
    }

    async fn remove_before(
        &self,
        (removed, kept): (&[BaseName], &[BaseName]),
        mut unused: BTreeSet<DataName>,
    ) -> io::Result<()> {
        let oldest: Index = kept[0].index;
        // Later files may be those of a base that is being uploaded.
        unused.retain(|file| file.index < oldest);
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
        self.remove(unused.into_iter()).await?;
        let (segments, gaps) = (self.names::<SegmentName>().await?, self.names::<GapName>().await?);
        self.remove(segments.into_iter().filter(|segment| segment.last <= oldest)).await?;
        self.remove(gaps.into_iter().filter(|gap| gap.last <= oldest)).await?;
        self.remove_abandoned_uploads();
        info!(oldest_revision = kept[0].revision.0, "removed expired backups");
        Ok(())
    }
}

//! Removes the objects that only states older than the retention need.
//!
//! The leader's clock alone never expires a base. The store's modification times must agree, or the
//! leader's monotonic clock.

use super::bases::lost_values;
use super::member::confirm_leadership;
use super::uploader::Uploader;
use crate::keys::lacks_key;
use crate::names::{BaseName, DataName, GapName, SegmentName};
use crate::objects::if_intact;
use raft::Index;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::time::Duration;
use tokio::time::Instant;
use tracing::info;

/// A leader's own observations of the ages of bases.
#[derive(Default)]
pub(super) struct Ages {
    first_seen: BTreeMap<BaseName, Instant>,
    expired_at: Option<Instant>,
}

impl Ages {
    /// Returns how many of the bases, each with its modification time, are at least as old as the
    /// retention. The time between two counts as `step_max` at most, because a directory may share
    /// the leader's clock.
    fn count_older(
        &mut self,
        bases: &[(BaseName, u64)],
        retention: Duration,
        step_max: Duration,
    ) -> usize {
        let seen =
            |base: &BaseName| self.first_seen.get(base).copied().unwrap_or_else(Instant::now);
        self.first_seen = bases.iter().map(|(base, _)| (*base, seen(base))).collect();
        let (mut age, mut later) = (Duration::ZERO, None);
        let newest_older = bases.iter().rposition(|(base, modified)| {
            let step =
                later.replace(*modified).map_or(0, |later: u64| later.saturating_sub(*modified));
            age = (age + step_max.min(Duration::from_secs(step)))
                .max(self.first_seen[base].elapsed());
            age >= retention
        });
        newest_older.map_or(0, |nth| nth + 1)
    }
}

impl Uploader<'_> {
    /// Keeps the newest intact base that is older than the retention, and everything after it. So
    /// every later state stays restorable, and so does the newest, however old it is. Returns
    /// whether anything was removed.
    pub(super) async fn expire(&self, ages: &mut Ages) -> io::Result<bool> {
        let interval = self.schedule.base_interval();
        // Each removal reads a base. But a full archive may need nothing else.
        let is_due = ages.expired_at.is_none_or(|at| at.elapsed() >= interval / 2)
            || !self.reporter.status().errors.is_empty();
        let longest = self.member.state().health.retention;
        let retention = self.schedule.retention.filter(|_| is_due && longest.seconds < u64::MAX);
        let Some(retention) = retention else { return Ok(false) };
        let retention = retention.max(Duration::from_secs(longest.seconds.min(u32::MAX.into())));
        let bases_min = self.schedule.bases_min.max(longest.bases_min as usize);
        let mut listed = self
            .history
            .list_with::<BaseName>(Index(0), |it| it.last_modified.timestamp().max(0) as u64)
            .await?;
        // A later one may be that of a copy of the cluster.
        listed.retain(|(base, _)| Some(*base) <= self.tail().base);
        let bases: Vec<_> = listed.iter().map(|(base, _)| *base).collect();
        let now = self.member.unix_time();
        // A base from a clock that was far ahead must not stop the retention until then.
        let retained = now.saturating_sub(retention).as_secs() + 1..=(now + retention).as_secs();
        let older = (bases.iter().take_while(|base| !retained.contains(&base.second)).count())
            .min(ages.count_older(&listed, retention, (2 * interval).max(retention / 8)))
            .min((bases.len() + 1).saturating_sub(bases_min));
        for nth in (1..older).rev() {
            if self.is_intact(bases[nth]).await? {
                confirm_leadership(self.member).await;
                self.remove_before(&bases[..nth], &bases[nth..]).await?;
                ages.expired_at = Some(Instant::now());
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn is_intact(&self, name: BaseName) -> io::Result<bool> {
        let check = async {
            let Some(base) = if_intact(self.history.get_base(name).await)? else {
                return Ok(false);
            };
            // Only earlier objects have those values.
            if lost_values(&base.manifest) > 0 {
                return Ok(false);
            }
            let present = self.data_objects().await?;
            for file in base.files {
                if !present.contains(&file) || self.fault_of_file(file).await?.is_some() {
                    return Ok(false);
                }
            }
            Ok(true)
        };
        check.await.or_else(|error| if lacks_key(&error) { Ok(false) } else { Err(error) })
    }

    async fn remove_before(&self, removed: &[BaseName], kept: &[BaseName]) -> io::Result<()> {
        let (history, oldest) = (&self.history, kept[0].index);
        // Later files may be those of a base that is being uploaded.
        let files = history.names::<DataName>().await?.into_iter();
        let mut unused: BTreeSet<_> = files.filter(|file| file.index < oldest).collect();
        for name in kept {
            if unused.is_empty() {
                break;
            }
            match history.get_base(*name).await {
                Err(error) if lacks_key(&error) => unused.clear(),
                base => if_intact(base)?
                    .iter()
                    .flat_map(|it| &it.files)
                    .for_each(|file| _ = unused.remove(file)),
            }
        }
        // The bases first, so that an interruption leaves no range that cannot be restored.
        history.remove(removed.iter().copied()).await?;
        history.remove(unused.into_iter()).await?;
        let (segments, gaps) =
            (history.names::<SegmentName>().await?, history.names::<GapName>().await?);
        history.remove(segments.into_iter().filter(|segment| segment.last <= oldest)).await?;
        history.remove(gaps.into_iter().filter(|gap| gap.last <= oldest)).await?;
        info!(oldest_revision = kept[0].revision.0, "removed expired backups");
        history.remove_abandoned_uploads().await
    }
}

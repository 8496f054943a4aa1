//! The first data directories of a restored cluster.
//!
//! Each member gets the same checkpoint, and an empty log after it. The timeline is named by a hash
//! of that checkpoint. So members that were restored from the same data form one cluster without
//! having met, and refuse both the old members and those restored from other data.

use crate::backup::meeting::RestoredData;
use crate::checkpoint::files::CheckpointFiles;
use crate::checkpoint::work::{CheckpointEvent, CheckpointWork, Pace};
use crate::disk::storage::{data_file_bytes, entry_id};
use crate::state::auth::Auth;
use crate::state::cluster::ClusterState;
use crate::state::cluster::ancestry::Ancestry;
use crate::state::cluster::following::Following;
use crate::state::cluster::members::{Member, Members, VERSIONS_SKIPPED};
use crate::state::feature_level::FeatureLevel;
use crate::state::machine::StateMachine;
use crate::state::revisions::{FirstRevision, Raise, first_revision};
use crate::state::schedule::Schedule;
use bytes::Bytes;
use hash64::Hasher;
use prost::Message as _;
use raft::{Incarnation, Index, LogBase, Membership, Position, Term};
use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use store::{Compression, Store};
use wal::{Batch, Disk, HardState, Identity, LockedDisk, Options, Wal};
use wire::checkpoint::KnownStandby;

/// Everything that a restore carries over. Members and alarms belong to the old cluster. So does
/// the map of times, in which the restored state would stand for all times up to the restore.
#[derive(Debug, Default)]
pub struct Dataset {
    /// Keys, history and leases.
    pub store: Store,
    /// Users and roles.
    pub auth: Auth,
    /// See [`ClusterState::revoked`].
    pub revoked: Arc<BTreeSet<Bytes>>,
    /// See [`Following::generation`].
    pub generation: i64,
    /// The timeline of the data. A caller that raises the revision [ends](Ancestry::refound) it first.
    pub ancestry: Ancestry,
    /// A feature level that the source had reached; `None` for a new cluster.
    pub source_level: Option<FeatureLevel>,
    /// Whether the cluster begins with an operator's fence, because another one accepts writes.
    pub is_fenced: bool,
    /// The standbys of the source, so that `status` fails until each follows again or is forgotten.
    pub standbys: Vec<KnownStandby>,
    /// Whether the source is known to have had no archive in clear. It is no part of the state.
    pub needs_backup_key: bool,
    /// Whether the source has turned authentication on since. It is no part of the state.
    pub needs_auth: bool,
    /// See [`ClusterState::is_revision_due`].
    pub is_revision_due: bool,
}

impl Dataset {
    /// Returns the identity of the data, before its revision is raised.
    pub fn identity(&self) -> RestoredData {
        let users = self.auth.encode().unwrap_or_default().encode_to_vec();
        let digest = Hasher::new(self.store.freeze().checkpoint().digest()).bytes(&users).finish();
        RestoredData { revision: self.store.revision().0, digest }
    }

    /// Chooses the revision of one of so many `founders`, in a cluster with `planned` members if that
    /// is known, and marks it as due if an entry will raise it. Returns `None` if only that entry does.
    pub fn plan_revision(
        &mut self,
        (founders, planned): (usize, Option<usize>),
        clock: i64,
        archived: i64,
    ) -> Option<FirstRevision> {
        if founders > 1 || planned > Some(1) {
            // No earlier release has run this data of etcd, so no way back needs a lower level.
            self.source_level = self.source_level.filter(|it| *it != FeatureLevel::FIRST);
        }
        let has_entries = self.source_level.is_none_or(|it| it >= FeatureLevel::CLOCK_REVISIONS);
        // A member that waits for others may begin to serve after a later restore.
        self.is_revision_due = has_entries && (founders > 1 || planned != Some(1));
        let is_paired = !self.standbys.is_empty() || self.generation > 0 || self.is_fenced;
        let kept = self.store.revision().0;
        Some(match (founders > 1, has_entries) {
            (true, true) => return None,
            // The archive grows between their restores, and they must agree.
            (true, false) => first_revision(kept, 0, Raise::ByStep),
            (false, false) if is_paired => first_revision(kept, archived, Raise::ByStep),
            (false, _) => first_revision(kept, archived, Raise::ToClock(clock)),
        })
    }

    /// Lists a standby for each list of `endpoints`, if the data names none, as a snapshot of etcd or
    /// of a standby does. Their ids are placeholders, which their first reports replace.
    pub fn expect_standbys(&mut self, endpoints: &[String]) {
        if self.standbys.is_empty() {
            let urls = endpoints.iter().map(|it| it.split(',').map(str::to_owned).collect());
            let standbys = (1..).zip(urls).map(|(cluster, urls)| KnownStandby { cluster, urls });
            self.standbys = standbys.take(crate::STANDBYS_MAX).collect();
        }
    }
}

/// Writes the checkpoint and the log of one of the `founders` of a cluster that begins with
/// `dataset`, durably, into a directory that has neither. The checkpoint is written
/// through `disk`, a handle of the same directory. Returns the cluster's list of members.
///
/// The member begins in `term_min`. Only its log holds that term, so founders may differ in it.
///
/// # Errors
/// The disk's, or that of `pace`. The directory may then hold files that no member starts from.
pub fn found_cluster<D: Disk>(
    (locked, disk): (&LockedDisk<D>, impl Disk),
    (identity, options): (Identity, Options),
    founders: Vec<Member>,
    mut dataset: Dataset,
    term_min: Term,
    pace: Pace<'_>,
) -> io::Result<Members> {
    let position = Position::new(Term(1), Index(1));
    let membership = Some(Membership::new(founders.iter().map(|member| member.id)));
    // As in a forced new cluster, this version tells the old members that these were not wiped.
    let members = Members { version: VERSIONS_SKIPPED, ..Members::first(founders) };
    if dataset.ancestry.id() != 0 {
        dataset.ancestry.refound(dataset.store.revision().0, false);
    }
    let mut following = Following::restored(dataset.generation, dataset.is_fenced);
    if !dataset.ancestry.is_trial() {
        following.standbys = std::mem::take(&mut dataset.standbys);
        following.standbys.retain(|it| it.cluster != identity.cluster);
    }
    // The source's level stays, so that `--hold-upgrade` keeps the way back to the previous release.
    let level = dataset.source_level.unwrap_or(FeatureLevel::LATEST);
    let cluster = ClusterState {
        feature_level: level.max(FeatureLevel::RESTORED_MIN),
        ancestry: dataset.ancestry,
        revoked: dataset.revoked,
        members: members.clone(),
        auth: Arc::new(dataset.auth.for_new_timeline()),
        following,
        is_revision_due: dataset.is_revision_due,
        ..ClusterState::new(Vec::new())
    };
    let threads = dataset.store.as_view().cache().threads();
    let mut state = StateMachine::restore(position, dataset.store, cluster, Schedule::default());
    state.sweep(i64::MAX, usize::MAX);
    let timeline = state.cluster().digest_with(state.store_digest()).max(1);
    let frozen = state.freeze_at(LogBase { position, timeline, membership, ..LogBase::default() });
    let file_bytes = data_file_bytes(&options);
    let (mut files, ..) =
        CheckpointFiles::open(disk, identity.cluster, file_bytes, &mut |_, _| {})?;
    files.set_compression(Some(Compression { threads, ..Compression::default() }));
    let written = files.carry_out(CheckpointWork::Write(frozen, Vec::new()), pace)?;
    if !matches!(written, Some(CheckpointEvent::Written(..))) {
        return Err(io::Error::other(
            "data was corrupted in memory or on the disk; check both, then retry",
        ));
    }
    let mut wal = Wal::create_after(entry_id(position), locked.clone(), identity, options)
        .map_err(io::Error::other)?;
    let hard_state = Some(HardState { term: position.term.max(term_min).0, vote: 0 });
    wal.append(&Batch { hard_state, ..Batch::default() })?;
    // In a log that has entries and admits nobody, only a log that began empty does not count.
    let Incarnation { start, id } = Incarnation::of_unnamed_log(wal.incarnation().id);
    wal.begin_incarnation(wal::Incarnation { start, id })?;
    Ok(members)
}

//! Recomputes a past state from a checkpoint and the entries after it, without a cluster.

use crate::backup::founding::Dataset;
use crate::backup::source::CheckpointManifest;
use crate::checkpoint::files::compression::value_section;
use crate::checkpoint::files::damaged;
use crate::checkpoint::files::loader::Loader;
use crate::checkpoint::work::RestoredState;
use crate::state::auth::Auth;
use crate::state::cluster::following::Following;
use crate::state::cluster::times::Times;
use crate::state::command::parse;
use crate::state::entry::Header;
use crate::state::feature_level::FeatureLevel;
use crate::state::kind::RequestKind;
use crate::state::machine::StateMachine;
use crate::state::unsupported::Unsupported;
use raft::{Entry, EntryKind, Index, Mark, Membership, decode_membership};
use std::io;
use std::sync::Arc;
use store::{Cache, Revision, Unreadable};
use wire::checkpoint::DataFile;
use wire::log::{AuthChange, FollowChange, TimeRecord};

/// A checkpoint whose data files are being added.
#[derive(Debug)]
pub struct ReplayStart<'a> {
    manifest: &'a CheckpointManifest,
    loader: Loader,
    cache: Arc<Cache>,
}

/// The replicated state after some entry.
#[derive(Debug)]
pub struct Replay {
    state: StateMachine,
    /// The members that consensus counts, unless the checkpoint is too old to name them.
    membership: Option<Membership>,
    mark: Option<Mark>,
    /// The addresses of the values that the checkpoint lacks.
    lost: Vec<u64>,
}

impl ReplayStart<'_> {
    /// Begins to load a checkpoint. Its long values go to the cache's scratch space.
    ///
    /// # Errors
    /// When the manifest is malformed.
    pub fn new<'a>(
        manifest: &'a CheckpointManifest,
        cache: &Arc<Cache>,
    ) -> io::Result<ReplayStart<'a>> {
        let loader = Loader::new(&manifest.decoded, None, cache)?;
        Ok(ReplayStart { manifest, loader, cache: Arc::clone(cache) })
    }

    /// Adds the content of one of the manifest's files.
    ///
    /// # Errors
    /// When it is malformed, or the scratch space fails.
    pub fn add(&mut self, file: &DataFile, content: &[u8]) -> io::Result<()> {
        let parts =
            content.split_at_checked(file.blocks_len as usize).filter(|_| file.blocks_len > 0);
        let Some((blocks, values)) = parts else {
            return self.loader.add(self.loader.decode(file, content, None)?);
        };
        let section = value_section(file, (self.cache.temporary_file(values)?, 0), &self.cache);
        self.loader.add(self.loader.decode(file, blocks, Some(section))?)
    }

    /// Returns the checkpoint's state.
    ///
    /// # Errors
    /// When the files do not add up to the manifest's digest.
    pub fn finish(self) -> io::Result<Replay> {
        let RestoredState { state, base, .. } =
            self.loader.finish(&self.manifest.decoded, &store::run_in_order)?;
        let lost = self.manifest.lost().collect();
        Ok(Replay { state, lost, membership: base.membership, mark: self.manifest.mark() })
    }
}

impl Replay {
    /// Applies the next entry, with the effect that it had in the cluster.
    ///
    /// # Errors
    /// When it is not the next one, only a newer release can apply it, or the scratch space fails.
    pub fn apply(&mut self, entry: &Entry) -> io::Result<()> {
        if entry.at.index != self.index().next() {
            return Err(damaged("the entries are not consecutive"));
        }
        let version = self.state.member_list().version;
        self.state.replay(entry)?;
        self.state.store().as_view().cache().spill()?;
        Unsupported::check_level(self.state.feature_level(), FeatureLevel::LATEST)?;
        match entry.kind {
            EntryKind::Noop => self.mark = Mark::decode(&entry.payload).or(self.mark),
            EntryKind::Membership => self.membership = decode_membership(&entry.payload),
            _ => {}
        }
        // Alarms depend on the members, and the effects of writes depend on alarms.
        if (entry.kind == EntryKind::Membership || self.state.member_list().version != version)
            && let Some(membership) = &self.membership
        {
            self.state.note_counted(membership);
        }
        Ok(())
    }

    /// Returns the index of the last entry that was applied.
    pub fn index(&self) -> Index {
        self.state.applied().index
    }

    /// Returns the mark in force at that entry, if it is known.
    pub fn mark(&self) -> Option<Mark> {
        self.mark
    }

    /// Returns the store's revision.
    pub fn revision(&self) -> Revision {
        self.state.revision()
    }

    /// Returns whether the store and the users equal those of a checkpoint that a member took.
    pub fn equals(&self, checkpoint: &CheckpointManifest) -> bool {
        let digest = checkpoint.decoded.store.as_ref().map(|store| store.digest);
        digest == Some(self.state.store_digest())
            && checkpoint.decoded.auth == self.state.cluster().auth.encode()
    }

    /// Returns the values that the cluster had lost before the checkpoint, and that the state needs.
    pub fn lost_values(&self) -> Vec<Unreadable> {
        let view = self.state.store().as_view();
        view.retry_lost(&[self.lost.clone(), view.cache().inherited()].concat())
    }

    /// Returns the members that have ever started.
    pub fn members(&self) -> Vec<crate::Member> {
        self.state.member_list().all.iter().filter(|it| !it.name.is_empty()).cloned().collect()
    }

    /// Returns the time records up to the last applied entry, including those of expired states.
    pub fn times(&self) -> Times {
        self.state.cluster().times.clone()
    }

    /// Returns the last revision that a standby had whole, if it is in the middle of a copy; 0 for none.
    pub fn whole_revision(&self) -> Option<i64> {
        self.state.cluster().following.partial().map(|partial| partial.whole_revision)
    }

    /// Returns the last revision that a detached copy has from its source; 0 for any other cluster.
    pub fn detached_at(&self) -> i64 {
        self.state.cluster().following.detached_at()
    }

    /// Returns what a restore carries over. It shares the memory of the store.
    pub fn dataset(&self) -> Dataset {
        let auth = Auth::clone(&self.state.cluster().auth);
        let following = &self.state.cluster().following;
        let (store, generation) =
            (following.whole(self.state.copy_store()), following.generation());
        let ancestry = self.state.cluster().ancestry.clone();
        Dataset {
            store,
            auth,
            generation,
            ancestry,
            source_level: Some(self.state.feature_level()),
            revoked: self.state.cluster().revoked.clone(),
            standbys: following.standbys.clone(),
            ..Dataset::default()
        }
    }
}

/// Returns whether an entry may change anything that a restore carries over.
pub fn changes_dataset(entry: &Entry) -> bool {
    let changes = |kind: RequestKind| {
        kind.is_of_primary() || kind.is_of_following() || kind == RequestKind::RaiseRevision
    };
    entry.kind == EntryKind::Command && kind_of(entry).is_none_or(changes)
}

/// Returns the time record in an entry, if it is one.
pub fn time_record(entry: &Entry) -> Option<TimeRecord> {
    request_of(entry, |kind| kind == RequestKind::TimeRecord)
}

/// Returns whether an entry is a step of a promotion without the source.
pub fn is_failover(entry: &Entry) -> bool {
    let step = request_of(entry, RequestKind::is_of_following).and_then(|it: FollowChange| it.step);
    step.is_some_and(|it| Following::is_failover(&it))
}

/// Returns the change of users or roles in an entry, if it is one.
pub fn auth_change(entry: &Entry) -> Option<AuthChange> {
    request_of(entry, |kind| kind == RequestKind::AuthChange)
}

fn kind_of(entry: &Entry) -> Option<RequestKind> {
    RequestKind::of_number(*entry.payload.get(1).filter(|_| entry.kind == EntryKind::Command)?)
}

fn request_of<M: prost::Message + Default>(
    entry: &Entry,
    is_wanted: impl Fn(RequestKind) -> bool,
) -> Option<M> {
    kind_of(entry).filter(|kind| is_wanted(*kind))?;
    parse(Header::decode(&entry.payload).ok()?.1).ok()
}

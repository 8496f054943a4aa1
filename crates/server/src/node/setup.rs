//! The result of a start's first half.

use crate::base::cluster::Cluster;
use crate::base::metrics::Metrics;
use crate::base::urls::Url;
use crate::base::version::Build;
use crate::datadir::exclusion;
use crate::datadir::layout::DataDir;
use crate::datadir::restore_record::RestoreRecord;
use crate::net::addresses::PeerAddresses;
use crate::net::key_material::KeyMaterial;
use crate::node::exit::{Exit, Halt};
use crate::rpc::call::audit::AuditLog;
use crate::settings::Config;
use crate::settings::memory::MemoryBudgets;
use crate::settings::space::Sizes;
use arc_swap::ArcSwap;
use bytes::Bytes;
use replica::{Exclusion, ReadState};
use std::sync::Arc;

/// Everything about a member that is settled before its log is opened.
pub struct Setup {
    pub config: Arc<Config>,
    pub dir: DataDir,
    /// The open directory of the files. Writers take their path from it, because it may be replaced.
    pub disk: wal::FileDisk,
    /// The cluster, as it was known at the start.
    pub cluster: Cluster,
    /// The addresses at which members are reached.
    pub addresses: PeerAddresses,
    pub keys: KeyMaterial,
    /// The members' key, as it was known at the start; empty if it was not.
    pub member_key: Bytes,
    /// The record of the restore with which the cluster began, as it was at the start.
    pub restore: Option<RestoreRecord>,
    pub build: Build,
    pub metrics: Arc<Metrics>,
    pub audit: Option<AuditLog>,
    pub halt: Halt,
    /// The only part that changes later: it follows the limit of a cgroup, and the volume.
    pub sizes: ArcSwap<Sizes>,
}

impl Setup {
    /// Returns the current memory limit and its shares.
    pub fn memory(&self) -> MemoryBudgets {
        self.sizes.load().memory
    }

    /// Returns the size at which this store is full.
    pub fn quota_for(&self, view: &store::View) -> u64 {
        self.sizes.load().quota_for(view)
    }

    /// Halts a member whose log no longer belongs to its cluster. `via` is a member of that cluster.
    pub fn exclude(&self, state: &ReadState, reason: Exclusion, via: Option<Url>) {
        self.halt.report(match self.disk.own_path() {
            Ok(_) => Exit::Excluded(exclusion::record(&self.dir, state, reason, via)),
            Err(error) => Exit::Disk(error),
        });
    }
}

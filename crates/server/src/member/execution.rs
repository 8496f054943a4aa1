//! Carries out the plan of a start, up to the point at which the member knows its cluster.
//!
//! Lookups and probes come before the ports are bound, because a port that is bound but not served
//! delays every probe, and looks like a running member. Changes to the cluster or the disk come
//! after that, so a port in use changes nothing.

use crate::base::cluster::Cluster;
use crate::base::limits::OWN_NAMES_TIMEOUT;
use crate::base::os::open_files::{ConnectionKind, FileBudget};
use crate::base::os::random::random_u64;
use crate::base::urls::Url;
use crate::datadir::etcd_files::EtcdFiles;
use crate::datadir::exclusion;
use crate::datadir::layout::{DataDir, has_log};
use crate::datadir::restore_record::RestoreRecord;
use crate::datadir::text_files::{FORCED, needs_key, set_needs_key, set_unprotected};
use crate::member::cancel::{Cancelled, unless_cancelled};
use crate::member::plan::{Action, Joining};
use crate::member::start_error::StartError;
use crate::member::{
    backup_key, discovery, etcd_import, join, moving, new_cluster, registry, root_password,
};
use crate::net::addresses::PeerAddresses;
use crate::net::connections::accept::LimitedListener;
use crate::net::connections::listeners::{Listeners, Port};
use crate::net::connections::resolver;
use crate::net::key_material::KeyMaterial;
use crate::node::peers::founding;
use crate::settings::{Config, ConfigError, Discovery};
use std::path::Path;
use std::{fs, io};
use wal::{FileDisk, Lockable as _, LockedDisk};

/// The bound ports of a member, and the budget of their connections.
pub(super) struct Sockets {
    pub(super) listeners: Listeners,
    pub(super) files: FileBudget,
}

/// A start in progress.
pub(super) struct Execution<'a> {
    pub(super) config: &'a Config,
    pub(super) dir: &'a DataDir,
    pub(super) keys: &'a KeyMaterial,
    pub(super) addresses: PeerAddresses,
    /// The lock of the directory, once it is held.
    pub(super) locked: Option<LockedDisk<FileDisk>>,
    pub(super) cancelled: Cancelled<'a>,
    /// Whether the member founds its cluster.
    pub(super) founds: bool,
    /// The record of the cluster that the member has joined, if that was restored.
    pub(super) joined_restore: Option<RestoreRecord>,
}

impl Execution<'_> {
    /// Returns the member's cluster, and its ports.
    pub(super) fn run(&mut self, action: Action) -> Result<(Cluster, Sockets), StartError> {
        if self.locked.is_some() && needs_key(&self.dir.files) {
            backup_key::require_choice(self.config)?;
        }
        match action {
            Action::Found(founders) => {
                self.compare_urls(founders.unresolved)?;
                self.found(founders.cluster)
            }
            Action::Discover(dns, joining) => self.discover(&dns, joining),
            Action::Register(registry) => {
                let registered = self.wait(registry::register(&registry, &self.config.name))?;
                self.found(registered.map_err(StartError::Registry)?)
            }
            Action::Join(joining) => self.join(joining),
            Action::TakeOver => self.take_over(),
            Action::Resume(cluster) => self.resume(cluster),
            Action::Force(cluster) => self.force(cluster, None),
            Action::ForceRestored(cluster) => self.force(cluster, Some(&self.dir.files.clone())),
        }
    }

    /// Locks the directory, and brings its marker files up to date for the log that is opened next.
    pub(super) fn prepare_directory(
        &mut self,
        sets_aside: bool,
    ) -> Result<LockedDisk<FileDisk>, StartError> {
        let (locked, at) = (self.lock()?, StartError::at(&self.dir.root));
        if sets_aside {
            exclusion::set_aside(&locked, random_u64()?).map_err(at)?;
        }
        if !has_log(&self.dir.files).map_err(at)? {
            // A standby gets its users from its source.
            let Config { auth, follow, .. } = self.config;
            let protects = self.founds && auth.root_password.is_some() && follow.urls.is_empty();
            set_unprotected(&self.dir.files, protects).map_err(at)?;
            set_needs_key(&self.dir.files, self.founds).map_err(at)?;
            match self.joined_restore {
                Some(record) => record.write(&self.dir.files),
                None => RestoreRecord::remove(&self.dir.files),
            }
            .map_err(at)?;
        }
        backup_key::note_choice(self.config, &self.dir.files);
        if !self.config.bootstrap.forces_new_cluster {
            let _ = fs::remove_file(self.dir.files.join(FORCED));
        }
        match self.dir.guard() {
            Err(error) if !wal::is_full(&error) => Err(at(error)),
            _ => Ok(locked),
        }
    }

    fn take_over(&mut self) -> Result<(Cluster, Sockets), StartError> {
        let failed = |error: io::Error| match error.kind() {
            io::ErrorKind::Interrupted => StartError::Cancelled,
            _ => StartError::Takeover { path: self.dir.root.clone(), error },
        };
        root_password::read(self.config)?;
        backup_key::require_choice(self.config)?;
        let wal_dir = self.config.bootstrap.etcd_wal_dir.as_deref();
        let etcd = EtcdFiles::open(self.dir, wal_dir).map_err(failed)?;
        let sockets = self.bind(&Cluster::default())?;
        let cluster = etcd_import::take_over(etcd, (self.config, self.dir), self.cancelled)
            .map_err(failed)?;
        self.locked = Some(lock(self.dir)?);
        Ok((cluster, sockets))
    }

    fn found(&mut self, cluster: Cluster) -> Result<(Cluster, Sockets), StartError> {
        root_password::read(self.config)?;
        let sockets = self.bind(&cluster)?;
        if self.config.bootstrap.is_advertised || cluster.first.len() != 1 {
            self.check_unknown(&cluster, &sockets)?;
        }
        // Only now, because a wiped member needs other advice.
        backup_key::require_choice(self.config)?;
        self.founds = true;
        Ok((cluster, sockets))
    }

    /// Refuses a founder of whom another member knows an earlier log.
    fn check_unknown(&self, cluster: &Cluster, sockets: &Sockets) -> Result<(), StartError> {
        let search = async {
            let limited = |port: &Port| {
                LimitedListener::new(port.try_clone()?, ConnectionKind::Peers, &sockets.files)
            };
            let peers: Vec<_> =
                sockets.listeners.peers.iter().map(limited).collect::<io::Result<_>>()?;
            io::Result::Ok(founding::find_existing_member(&peers, cluster, &self.addresses).await)
        };
        if let Some(existing) = self.wait(search)?? {
            let why = exclusion::already_bootstrapped(&self.dir.root, existing.url.as_ref());
            return Err(StartError::Excluded(why));
        }
        Ok(())
    }

    fn discover(
        &mut self,
        dns: &Discovery,
        mut joining: Option<Joining>,
    ) -> Result<(Cluster, Sockets), StartError> {
        let found = discovery::discover(dns, joining.as_mut().map(|it| &mut it.join));
        let cluster = self.wait(found)?.map_err(StartError::Discovery)?;
        if dns.trusts_system_cas {
            // A forged record could name any host that has a public certificate.
            self.addresses.dialer.server_name = Some(dns.domain.name().to_owned());
        }
        let path = self.dir.root.clone();
        match joining {
            None => self.found(cluster),
            // The records hold all that a founder has lost.
            Some(it) if it.owner == Some(cluster.identity()) => self.resume(cluster),
            Some(it) if !it.join.urls.is_empty() => self.join(it),
            Some(Joining { owner: Some(_), .. }) => Err(StartError::MembersLost(path)),
            Some(_) => Err(StartError::NothingThere(path)),
        }
    }

    fn resume(&mut self, cluster: Cluster) -> Result<(Cluster, Sockets), StartError> {
        let check =
            moving::check_not_running(self.config, (&cluster, &self.dir.files), &self.addresses);
        self.wait(check)??;
        if let Some(join) = self.meet_neighbours(&cluster)? {
            return self.join(Joining { join, owner: None, unresolved: None });
        }
        self.bind(&cluster).map(|sockets| (cluster, sockets))
    }

    fn join(&mut self, joining: Joining) -> Result<(Cluster, Sockets), StartError> {
        let Joining { mut join, owner, unresolved } = joining;
        self.compare_urls(unresolved)?;
        let sockets = self.bind(self.config.bootstrap.founded().unwrap_or(&Cluster::default()))?;
        // A member must have a place for its data before it is added.
        self.lock()?;
        join.request.member_id = owner.map_or(0, |owner| owner.member);
        let asked = self.wait(join::ask_members(&self.addresses.dialer, &join))?;
        let (cluster, restore) = asked.map_err(StartError::Join)?;
        self.joined_restore = restore;
        if cluster.known.is_gone(cluster.own.into()) {
            return Err(StartError::Removed(self.dir.root.clone()));
        }
        Ok((cluster, sockets))
    }

    fn force(
        &mut self,
        mut cluster: Cluster,
        restored: Option<&Path>,
    ) -> Result<(Cluster, Sockets), StartError> {
        if let Some(why) = new_cluster::check_all_stopped(
            (&cluster, restored),
            &self.addresses,
            &self.config.bootstrap.advertised,
            self.cancelled,
        )? {
            return Err(StartError::MayStillRun(why));
        }
        let sockets = self.bind(&cluster)?;
        let archived = new_cluster::archived_revision(self.config.backup.as_ref(), true);
        let archived = unless_cancelled(archived, self.cancelled)?;
        new_cluster::follow_flag(&self.lock()?, &mut cluster, &self.addresses, archived)?;
        Ok((cluster, sockets))
    }

    /// Checks that this member's URLs in `--initial-cluster` are the advertised ones, and waits
    /// until their names can be resolved.
    fn compare_urls(&self, unresolved: Option<Vec<Url>>) -> Result<(), StartError> {
        let Some(initial) = unresolved else { return Ok(()) };
        let advertised = &self.config.bootstrap.advertised;
        let deadline = tokio::time::Instant::now() + OWN_NAMES_TIMEOUT;
        let is_same = resolver::have_common_addresses(&initial, advertised, deadline);
        Err(StartError::Config(match self.wait(is_same)? {
            Ok(true) => return Ok(()),
            Ok(false) => ConfigError::not_equal(&self.config.name, &initial, advertised),
            Err(why) => ConfigError::Conflict(format!(
                "--initial-cluster and --initial-advertise-peer-urls cannot be compared: {why}"
            )),
        }))
    }

    pub(super) fn bind(&self, cluster: &Cluster) -> Result<Sockets, StartError> {
        let listeners = Listeners::bind(self.config, self.keys).map_err(StartError::Bind)?;
        let files = FileBudget::new(self.config.network_threads, cluster.known.all.len())
            .map_err(StartError::OpenFiles)?;
        if (self.cancelled)() {
            Err(StartError::Cancelled)
        } else {
            Ok(Sockets { listeners, files })
        }
    }

    pub(super) fn lock(&mut self) -> Result<LockedDisk<FileDisk>, StartError> {
        if let Some(locked) = &self.locked {
            return Ok(locked.clone());
        }
        let (locked, at) = (lock(self.dir)?, StartError::at(&self.dir.root));
        // The plan is for a directory without a log, and discovery can take long.
        if has_log(&self.dir.files).map_err(at)? {
            return Err(at(io::Error::other("another process has written to it; start again")));
        }
        Ok(self.locked.insert(locked).clone())
    }

    pub(super) fn wait<T>(&self, work: impl Future<Output = T>) -> Result<T, StartError> {
        unless_cancelled(work, self.cancelled)
    }
}

/// Creates the directory if it is missing, and takes its lock.
pub(super) fn lock(dir: &DataDir) -> Result<LockedDisk<FileDisk>, StartError> {
    let disk = dir.create().map_err(StartError::at(&dir.root))?;
    disk.locked()
        .map_err(|error| StartError::Storage { path: dir.root.clone(), error: error.into() })
}

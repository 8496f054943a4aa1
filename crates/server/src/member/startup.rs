//! The start of a member: it reads its directory, plans, finds its cluster, and opens its data.

use crate::base::metrics::Metrics;
use crate::base::version::Build;
use crate::datadir::facts::DirectoryFacts;
use crate::datadir::layout::{DataDir, has_log};
use crate::datadir::text_files::read_member_key;
use crate::datadir::{etcd_files, foreign_files};
use crate::member::cancel::Cancelled;
use crate::member::execution::{Execution, lock};
use crate::member::open_data::open_data;
use crate::member::plan::{Action, Plan, plan};
use crate::member::running::{Loss, Running};
use crate::member::start_error::StartError;
use crate::member::{backup_key, moving, restoring, root_password, threads};
use crate::net::addresses::PeerAddresses;
use crate::net::key_material::KeyMaterial;
use crate::node::exit::{Exit, Halt};
use crate::node::setup::Setup;
use crate::rpc::call::audit::AuditLog;
use crate::settings::{Config, ConfigError};
use arc_swap::ArcSwap;
use std::sync::Arc;
use wal::{FileDisk, LockedDisk};

/// Starts a member within the caller's process, and returns once it serves clients. If the member
/// later cannot continue, it halts and calls `on_exit`, on any of its threads.
///
/// # Errors
/// The reason why it cannot start. Unless the data directory itself is at fault, nothing was changed.
pub fn start(
    config: Config,
    on_exit: impl Fn(Exit) + Send + Sync + 'static,
) -> Result<Running, StartError> {
    Planned::new(config)?.start(Build::default(), Halt::new(on_exit), &|| false)
}

/// A start that is decided. So far it has only completed an interrupted takeover or restore.
pub(super) struct Planned {
    pub(super) config: Arc<Config>,
    pub(super) keys: KeyMaterial,
    dir: DataDir,
    /// The lock, if the directory has a log.
    locked: Option<LockedDisk<FileDisk>>,
    plan: Plan,
}

impl Planned {
    /// Reads the data directory and the key files, and decides. Logs nothing.
    pub(super) fn new(config: Config) -> Result<Planned, StartError> {
        let at = StartError::at(&config.data_dir);
        etcd_files::settle(&DataDir::new(&config.data_dir)).map_err(at)?;
        // A restore may have crashed after the moment at which its files appeared.
        whole_files::complete(&DataDir::new(&config.data_dir).files).map_err(at)?;
        let dir = DataDir::locate(&config.data_dir).map_err(at)?;
        let is_used = dir.files.is_dir() && has_log(&dir.files).map_err(at)?;
        let locked = is_used.then(|| lock(&dir)).transpose()?;
        let from_flags = config.bootstrap.founded().map_or(&[][..], |cluster| &cluster.first);
        let facts = match &locked {
            Some(locked) => DirectoryFacts::with_log(&dir, locked, from_flags),
            None => DirectoryFacts::without_log(&dir).map_err(at)?,
        };
        let plan = plan(&config, facts);
        if let Err(error @ StartError::Usage(_)) = plan.action {
            return Err(error);
        }
        // Not a usage error: the files may appear later, and a service manager then retries.
        let keys = KeyMaterial::load(&config)
            .map_err(|why| StartError::Config(ConfigError::Conflict(why)))?;
        Ok(Planned { config: Arc::new(config), keys, dir, locked, plan })
    }

    /// Returns the warnings about the flags.
    pub(super) fn warnings(&self) -> impl Iterator<Item = &String> {
        self.plan.warnings.iter().chain(&self.config.warnings)
    }

    /// Carries out the plan, and returns the member once it serves clients.
    pub(super) fn start(
        self,
        build: Build,
        halt: Halt,
        cancelled: Cancelled<'_>,
    ) -> Result<Running, StartError> {
        let Planned { config, keys, dir, locked, plan } = self;
        let action = plan.action?;
        root_password::require_choice(&config, &dir)?;
        if locked.is_none() && !matches!(action, Action::TakeOver) {
            foreign_files::warn_of_others(&config);
        }
        let audit = config.audit.as_ref().map(AuditLog::open).transpose()?;
        let mut addresses = PeerAddresses::default();
        addresses.dialer.tls.clone_from(&keys.peer_tls);
        plan.hints.into_iter().for_each(|(member, url)| addresses.hint(member, [url]));
        let mut execution = Execution {
            config: &config,
            dir: &dir,
            keys: &keys,
            addresses,
            locked,
            cancelled,
            founds: false,
            joined_restore: None,
        };
        let (cluster, sockets) = execution.run(action)?;
        let locked = execution.prepare_directory(plan.sets_aside)?;
        let password = root_password::pending(&config, &dir)?;
        // From here on the log holds the lock, and releases it when the member stops.
        let Execution { addresses, .. } = { execution };
        let (disk, metrics) = (locked.disk().clone(), Arc::new(Metrics::new()));
        let setup = Arc::new(Setup {
            sizes: ArcSwap::from_pointee(
                config.sizes.with(config.sizes.memory, disk.volume_bytes()),
            ),
            member_key: read_member_key(&dir.files),
            restore: restoring::settle_record(&config, &dir)?,
            config,
            dir,
            disk,
            cluster,
            addresses,
            keys,
            build,
            metrics,
            audit,
            halt,
        });
        let (started, loss) = open_data(&setup, locked, &sockets, cancelled)?;
        let new_urls = moving::changed_urls(&setup, started.is_new);
        let running = threads::start(setup, started, sockets)?;
        moving::spawn(&running, new_urls);
        wait_until_ready(running, &loss, password, cancelled)
    }
}

/// Returns the member once it serves clients. Stops it if it is cancelled or removed before.
fn wait_until_ready(
    running: Running,
    loss: &Loss,
    password: Option<String>,
    cancelled: Cancelled<'_>,
) -> Result<Running, StartError> {
    let is_removed = running.service.lifecycle.removed();
    if !tasks::block_on(
        &running.control,
        running.wait_until_caught_up(loss, password, || cancelled() || *is_removed.borrow()),
    ) {
        let removed = StartError::Removed(running.service.config.data_dir.clone());
        running.stop().free_later();
        return Err(if *is_removed.borrow() { removed } else { StartError::Cancelled });
    }
    backup_key::note_no_archive(&running.service);
    running.set_ready();
    Ok(running)
}

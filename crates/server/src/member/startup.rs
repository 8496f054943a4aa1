//! The start of a member: it binds its ports, opens its data, and starts its threads.

use crate::api::http::http1;
use crate::api::{self, dispatch};
use crate::base::identity::Id;
use crate::base::limits::{
    APPEND_BYTES_MAX, CHECKPOINT_BYTES, OWN_NAMES_TIMEOUT, TAIL_BYTES_MAX, TICKS_PER_HEARTBEAT,
};
use crate::base::os::exit::{fatal, start_again};
use crate::base::os::open_files::{ConnectionKind, FileBudget};
use crate::base::os::random::random_u64;
use crate::base::os::service_manager::Watchdog;
use crate::datadir::lock::DataDirLock;
use crate::datadir::text_files::{self, Contents};
use crate::datadir::{exclusion, foreign_files};
use crate::member::open_data::open_data;
use crate::member::running::{Loss, Running};
use crate::member::start_error::StartError;
use crate::member::{discovery, join, members, moving, new_cluster, registry};
use crate::net::connections::accept::LimitedListener;
use crate::net::connections::budget::SharedResources;
use crate::net::connections::listeners::{Listeners, Port};
use crate::net::connections::resolver;
use crate::node::lease_ids::LeaseIds;
use crate::node::peers::{Handshake, Outgoing, Transport, founding};
use crate::node::shared::Shared;
use crate::node::threads::backup::BackupThread;
use crate::node::threads::checkpoints::CheckpointThread;
use crate::node::threads::compaction_hashes::CompactionHashes;
use crate::node::threads::disk::{self, DiskHandle};
use crate::node::threads::inbox::{NodeInbox, NodeMessage};
use crate::node::threads::node::{self, NodePorts};
use crate::node::threads::pending_requests::{self, PendingHandle, ReplyRouter};
use crate::node::threads::scrubbing;
use crate::node::threads::watching::WatchingThreads;
use crate::rpc::auth::{Identifier, Passwords};
use crate::rpc::call;
use crate::settings::{Config, ConfigError};
use arc_swap::ArcSwap;
use replica::{BackupSource, CheckpointWork, FeatureLevel, Replica, Scrubber, Started};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::mpsc::Sender;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::sync::{SetOnce, watch};
use tracing::info;

/// Starts a member. Returns once it serves clients; returns nothing if `cancelled` turns true before.
///
/// # Errors
/// The reason why it cannot start. Unless the data directory itself is at fault, nothing was changed.
pub fn start(config: Config, cancelled: impl Fn() -> bool) -> Result<Option<Running>, StartError> {
    let lock = DataDirLock::new(config.data_dir.clone());
    start_with_lock(config, lock, cancelled)
}

/// Does the same for a caller that may hold the lock of the data directory already.
pub(super) fn start_with_lock(
    mut config: Config,
    mut lock: DataDirLock,
    cancelled: impl Fn() -> bool,
) -> Result<Option<Running>, StartError> {
    let Some((listeners, files)) = prepare(&mut config, &mut lock, &cancelled)? else {
        return Ok(None);
    };
    let opened = open_data(&config, lock, (&listeners, &files), &cancelled)?;
    let Some((started, loss)) = opened else { return Ok(None) };
    let Started { storage, checkpoints, restored, is_new, .. } = started;
    let new_urls = moving::changed_urls(&config, is_new);
    let control = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (stop, stopped) = watch::channel(false);
    let (inbox, messages) = unbounded_channel();
    let (replies, mut handles) = ReplyRouter::new(config.network_threads + 3, &inbox);
    let replica = Replica::new(replica_config(&config)?, restored);
    let service = new_service(Arc::new(config), &replica, stopped.clone())?;
    let outgoing = Arc::new(Outgoing::new(service.config.cluster.own.into()));
    let (scrubber, file_check) = (Scrubber::new(&storage), storage.file_check());
    let [node_handle, control_handle, backup_handle] =
        [(); 3].map(|()| handles.pop().expect("there are three more"));
    let backup = BackupThread::start(&service, BackupSource::new(&storage), &inbox, backup_handle)?;
    let (disk_work, disk) = disk::start(storage, &inbox, disk_failed)?;
    let (checkpoint_work, checkpoints) = CheckpointThread::start(
        checkpoints,
        service.config.memory,
        &inbox,
        Arc::clone(&service.missing_bytes),
    )?;
    let work = (disk_work.clone(), checkpoint_work);
    let ports = node_ports(&service, &outgoing, work, replies);
    scrubbing::start(scrubber, service.config.scrub_interval, inbox.clone())?;
    let peers = (new_transport(&service, &outgoing, &inbox), listeners.peers, &files);
    let node = start_node((replica, tick(&service.config)), (messages, node_handle), ports, peers)?;
    let early = (listeners.early_pages, &files);
    let accept_tasks = serve_early(&control, control_handle, early, &service, &stopped)?;
    #[rustfmt::skip]
    let running =
        Running { service, outgoing, inbox, stop, control, node, disk, disk_work, checkpoints, backup, file_check, networks: Vec::new(), accept_tasks };
    let running = running.serve(listeners.clients, &files, handles, &stopped)?;
    moving::spawn(&running, new_urls);
    wait_until_ready(running, &loss, cancelled)
}

fn node_ports(
    service: &Shared,
    outgoing: &Arc<Outgoing>,
    (disk, checkpoints): (DiskHandle, Sender<CheckpointWork>),
    replies: ReplyRouter,
) -> NodePorts {
    NodePorts {
        config: Arc::clone(&service.config),
        published: Arc::clone(&service.published),
        watching: Arc::clone(&service.watching),
        compaction_hashes: Arc::clone(&service.compaction_hashes),
        is_news: false,
        has_caught_up: false,
        peers: Arc::clone(outgoing),
        disk,
        checkpoints,
        replies,
        started: tokio::time::Instant::now(),
        longest_turn: Arc::clone(&service.longest_turn),
        watchdog: Watchdog::from_environment(),
        members: service.members.clone(),
        memory_changed: Arc::clone(&service.memory_changed),
        leader_contact: service.leader_contact.clone(),
    }
}

/// Returns the member once it serves clients. Stops it if it is cancelled or removed before.
fn wait_until_ready(
    running: Running,
    loss: &Loss,
    cancelled: impl Fn() -> bool,
) -> Result<Option<Running>, StartError> {
    let is_removed = running.service.is_removed.subscribe();
    if !running.control.block_on(running.join(loss, || cancelled() || *is_removed.borrow())) {
        let removed = StartError::Removed(running.service.config.data_dir.clone());
        running.stop();
        return if *is_removed.borrow() { Err(removed) } else { Ok(None) };
    }
    running.announce_ready();
    Ok(Some(running))
}

/// Binds the ports and determines the cluster. Returns `None` if it was cancelled meanwhile.
fn prepare(
    config: &mut Config,
    lock: &mut DataDirLock,
    cancelled: &impl Fn() -> bool,
) -> Result<Option<(Listeners, FileBudget)>, StartError> {
    lock.take_if_used()?;
    check_data_dir(config, cancelled)?;
    // Before the ports are bound, because other founders wait for a port that is not served yet.
    if let Some(pending) = config.discovery.take() {
        match unless_cancelled(discovery::discover(&pending, config), cancelled)? {
            Some(result) => result.map_err(StartError::Discovery)?,
            None => return Ok(None),
        }
    }
    if let Some(pending) = config.registry.take() {
        match unless_cancelled(registry::register(&pending, config), cancelled)? {
            Some(result) => result.map_err(StartError::Registry)?,
            None => return Ok(None),
        }
    }
    let listeners = Listeners::bind(config)?;
    let files = FileBudget::new(config.network_threads, config.cluster.known.all.len())
        .map_err(StartError::OpenFiles)?;
    let is_found = !cancelled()
        && compare_urls(config, cancelled)?
        && find_cluster(config, lock, (&listeners.peers, &files), cancelled)?;
    Ok(is_found.then_some((listeners, files)))
}

/// Refuses a data directory that contradicts the flags or a running member, before any request can
/// change the cluster.
fn check_data_dir(config: &Config, cancelled: &impl Fn() -> bool) -> Result<(), StartError> {
    let at = |error| StartError::DataDir { path: config.data_dir.clone(), error };
    let is_obsolete = config.join.is_some() && exclusion::is_stale(&config.data_dir);
    let found = text_files::inspect(&config.data_dir).map_err(at)?;
    match if is_obsolete { Contents::Nothing } else { found } {
        Contents::Nothing if config.forces_new_cluster => Err(at(io::Error::other(
            "--force-new-cluster needs existing member data, but the directory has none; nothing \
             was changed. Check --data-dir, or remove the flag",
        ))),
        Contents::Nothing => {
            if !is_obsolete {
                foreign_files::warn_of_others(config);
            }
            Ok(())
        }
        Contents::Log => {
            unless_cancelled(moving::check_not_running(config), cancelled)?.unwrap_or(Ok(()))
        }
        found => Err(StartError::NotOurs { path: config.data_dir.clone(), found }),
    }
}

fn new_transport(service: &Arc<Shared>, outgoing: &Arc<Outgoing>, inbox: &NodeInbox) -> Transport {
    let handshake = Handshake {
        config: Arc::clone(&service.config),
        published: Arc::clone(&service.published),
        is_removed: service.is_removed.clone(),
    };
    Transport::new(
        handshake,
        Arc::clone(outgoing),
        inbox.clone(),
        dispatch::peer_port_calls(service),
    )
}

/// Creates the state that the API's methods share.
fn new_service(
    config: Arc<Config>,
    replica: &Replica,
    stopped: watch::Receiver<bool>,
) -> io::Result<Arc<Shared>> {
    call::configure_records(config.monitoring);
    call::register_slow_requests();
    api::register_rpcs();
    let (Id(member), shared) = (config.cluster.own, SharedResources::start(&config.memory)?);
    let published = Arc::new(ArcSwap::from_pointee(replica.read_state()));
    let compaction_hashes = CompactionHashes::start(Arc::clone(&published), config.memory)?;
    Ok(Arc::new(Shared {
        compaction_hashes: Arc::new(compaction_hashes),
        identifier: Identifier::new(config.auth.clone()),
        passwords: Passwords::default(),
        watching: WatchingThreads::new(config.network_threads),
        started: std::time::SystemTime::now(),
        config,
        published,
        longest_turn: Arc::default(),
        members: watch::Sender::new(replica.read_state().known_members),
        is_removed: watch::Sender::new(replica.is_removed()),
        missing_bytes: Arc::default(),
        member_change: tokio::sync::Mutex::default(),
        member_status: tokio::sync::Mutex::default(),
        resources: shared,
        accepting: SetOnce::new(),
        ready: SetOnce::new(),
        stopping: AtomicBool::new(false),
        stopped,
        lease_ids: LeaseIds::new(member),
        memory_changed: Arc::default(),
        upload: watch::Sender::default(),
        base_request: Default::default(),
        leader_contact: watch::Sender::new(replica.read_state().leader_contact),
    }))
}

/// Compares this member's URLs in the two flags that have them, if names must be looked up for that, and
/// waits for these. Returns false if it was cancelled meanwhile.
fn compare_urls(config: &Config, cancelled: &impl Fn() -> bool) -> Result<bool, StartError> {
    let Some((initial, advertised)) = &config.urls_to_compare else { return Ok(true) };
    let deadline = tokio::time::Instant::now() + OWN_NAMES_TIMEOUT;
    let is_same = resolver::have_common_addresses(initial, advertised, deadline);
    match unless_cancelled(is_same, cancelled)? {
        None => Ok(false),
        Some(Ok(true)) => Ok(true),
        Some(Ok(false)) => {
            let error = ConfigError::not_equal(&config.name, initial, advertised);
            Err(StartError::Config(error))
        }
        Some(Err(why)) => Err(StartError::Config(ConfigError::Conflict(format!(
            "--initial-cluster and --initial-advertise-peer-urls cannot be compared: {why}"
        )))),
    }
}

/// Waits for something before the member's threads run; `None` if `cancelled` turns true before.
pub(super) fn unless_cancelled<T>(
    work: impl Future<Output = T>,
    cancelled: &impl Fn() -> bool,
) -> io::Result<Option<T>> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let done = runtime.block_on(async {
        let stopped = async {
            while !cancelled() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            done = work => Some(done),
            () = stopped => None,
        }
    });
    // A look-up may still be under way, and cannot be cancelled.
    runtime.shutdown_background();
    Ok(done)
}

/// Settles in which cluster this member starts, and as which member. Returns false if it was cancelled meanwhile.
fn find_cluster(
    config: &mut Config,
    lock: &mut DataDirLock,
    (listeners, files): (&[Port], &FileBudget),
    cancelled: &impl Fn() -> bool,
) -> Result<bool, StartError> {
    let path = config.data_dir.clone();
    let at = |error| StartError::DataDir { path: path.clone(), error };
    let is_obsolete = config.join.is_some() && exclusion::is_stale(&path);
    let has_log = !is_obsolete && text_files::inspect(&path).map_err(at)? == Contents::Log;
    if let Some(mut join) = config.join.take() {
        let owner = has_log.then(|| text_files::owner(&path)).transpose().map_err(at)?;
        // The flags tell all that one of the first members has lost.
        if owner != Some(config.cluster.identity()) {
            if join.urls.is_empty() {
                let error =
                    if has_log { StartError::MembersLost } else { StartError::NothingThere };
                return Err(error(path));
            }
            // Nobody is added who has no place for its data.
            lock.take()?;
            join.request.member_id = owner.map_or(0, |owner| owner.member);
            let asked = join::ask_members(&config.addresses.dialer, &join);
            let Some(told) = unless_cancelled(asked, cancelled)? else {
                return Ok(false);
            };
            config.cluster = told.map_err(StartError::Join)?;
        }
    } else if !has_log && (config.expects_peers || config.cluster.first.len() > 1) {
        let Some(checked) =
            unless_cancelled(check_not_founded(config, listeners, files), cancelled)?
        else {
            return Ok(false);
        };
        checked?;
    }
    if config.cluster.known.is_gone(config.cluster.own.into()) {
        return Err(StartError::Removed(path));
    }
    if has_log {
        let Config { forces_new_cluster, cluster, addresses, .. } = config;
        new_cluster::follow_flag(*forces_new_cluster, &lock.take()?, cluster, addresses)?;
    }
    if is_obsolete {
        exclusion::set_aside(&lock.take()?, random_u64()?).map_err(at)?;
    }
    exclusion::refusal(&path).map_or(Ok(true), |why| Err(StartError::Excluded(why)))
}

async fn check_not_founded(
    config: &Config,
    listeners: &[Port],
    files: &FileBudget,
) -> Result<(), StartError> {
    let limited =
        |listener: &Port| LimitedListener::new(listener.try_clone()?, ConnectionKind::Peers, files);
    let listeners: Vec<_> = listeners.iter().map(limited).collect::<io::Result<_>>()?;
    let Some(witness) = founding::find_witness(&listeners, config).await else { return Ok(()) };
    let why = exclusion::already_bootstrapped(&config.data_dir, witness.url.as_ref());
    Err(StartError::Excluded(why))
}

/// Prepares the main thread for requests to the node, and serves the pages that do not wait until the member
/// has joined.
fn serve_early(
    control: &Runtime,
    handle: PendingHandle,
    (listeners, files): (Vec<Port>, &FileBudget),
    member: &Arc<Shared>,
    stopped: &watch::Receiver<bool>,
) -> io::Result<Vec<tokio::task::JoinHandle<()>>> {
    control.block_on(async {
        pending_requests::install(handle);
        tokio::spawn(members::follow(Arc::clone(member)));
        let serve = |listener| {
            let listener = LimitedListener::new(listener, ConnectionKind::Pages, files)?;
            Ok(tokio::spawn(http1::serve_port(listener, Arc::clone(member), stopped.clone())))
        };
        listeners.into_iter().map(serve).collect()
    })
}

fn tick(config: &Config) -> Duration {
    config.heartbeat / TICKS_PER_HEARTBEAT
}

fn replica_config(config: &Config) -> Result<replica::Config, StartError> {
    let tick = tick(config);
    let ticks = |time: Duration| (time.as_micros() / tick.as_micros().max(1)) as u32;
    let seed = random_u64()?;
    info!(seed, "seeded Raft's random number generator");
    Ok(replica::Config {
        raft: raft::Config {
            id: config.cluster.own.into(),
            election_ticks: ticks(config.election),
            heartbeat_ticks: TICKS_PER_HEARTBEAT,
            seed,
            pre_vote: config.pre_vote,
            check_quorum: true,
            append_bytes_max: APPEND_BYTES_MAX,
            inflight_bytes_max: config.memory.inflight,
            tail_bytes_max: TAIL_BYTES_MAX,
        },
        boot_id: random_u64()?,
        members: config.cluster.first.clone(),
        known_members: config.cluster.known.clone(),
        tick,
        request_ticks_max: ticks(config.request_timeout()),
        admitted_bytes_max: config.memory.admitted,
        budget: replica::RoundBudget::default(),
        cost_limits: store::CostLimits::default(),
        checkpoint_bytes: CHECKPOINT_BYTES,
        space: config.space,
        feature_level: FeatureLevel::LATEST,
    })
}

fn disk_failed(error: io::Error) {
    if error.get_ref().is_some_and(|cause| cause.is::<replica::Unsupported>()) {
        fatal(&format!("cannot read the log: {error}"));
    }
    if error.kind() == io::ErrorKind::InvalidData {
        start_again(&format!("the log is corrupt: {error}"));
    }
    fatal(&format!(
        "exiting after a disk failure: {error}. Check the disk and its free space, then restart \
         the member"
    ));
}

/// Starts the node's thread, with the replica and the streams to its peers. Clients' calls run on others,
/// and cannot delay heartbeats.
fn start_node(
    (replica, tick): (Replica, Duration),
    (messages, handle): (UnboundedReceiver<NodeMessage>, PendingHandle),
    ports: NodePorts,
    (transport, listeners, files): (Transport, Vec<Port>, &FileBudget),
) -> io::Result<JoinHandle<()>> {
    let files = files.clone();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new().name("node".to_owned()).spawn(move || {
        runtime.block_on(async move {
            // For members that ask on the peer port to join.
            pending_requests::install(handle);
            tokio::spawn(transport.clone().follow(ports.members.subscribe()));
            for listener in listeners {
                match LimitedListener::new(listener, ConnectionKind::Peers, &files) {
                    Ok(listener) => drop(tokio::spawn(transport.clone().accept(listener))),
                    Err(error) => fatal(&format!("cannot listen for peers: {error}")),
                }
            }
            // As a task: to wake what `block_on` itself runs costs a system call, a task costs none.
            let node = tokio::spawn(node::run(replica, tick, messages, ports));
            node.await.expect("a panic ends the process");
        });
        // A name may still be looked up, which cannot be cancelled.
        runtime.shutdown_background();
    })
}

//! The start of a member: it binds its ports, opens its data, and starts its threads.

use crate::api::{ApiService, LeaseIds};
use crate::config::cluster::Cluster;
use crate::config::identity::Id;
use crate::config::urls::Url;
use crate::config::{Config, ConfigError};
use crate::connections::accept::LimitedListener;
use crate::connections::budget::SharedResources;
use crate::connections::clients;
use crate::connections::listeners::Listeners;
use crate::connections::resolver;
use crate::limits::{
    ADMITTED_BYTES_MAX, APPEND_BYTES_MAX, CHECKPOINT_BYTES, INFLIGHT_BYTES_MAX, OWN_NAMES_TIMEOUT,
    TAIL_BYTES_MAX, TICKS_PER_HEARTBEAT,
};
use crate::peers::{Outgoing, Transport};
use crate::process::data_dir::{self, Contents};
use crate::process::exit::{fatal, start_again};
use crate::process::open_files::{ConnectionKind, FileBudget};
use crate::process::running::Running;
use crate::process::service_manager::Watchdog;
use crate::process::start_error::StartError;
use crate::threads::checkpoints::CheckpointThread;
use crate::threads::disk;
use crate::threads::inbox::NodeMessage;
use crate::threads::node::{self, NodePorts};
use crate::threads::pending_requests::{self, PendingHandle, ReplyRouter};
use crate::threads::readers::Readers;
use crate::threads::scrubbing;
use crate::threads::watching::WatchingThreads;
use arc_swap::ArcSwap;
use raft::NodeId;
use replica::{FeatureLevel, Replica, Scrubber, Started, Storage, StorageError};
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::thread::JoinHandle;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::sync::watch;
use tracing::{info, warn};
use wal::{FileDisk, Identity};

/// Starts a member. Returns once it serves clients; returns nothing if `cancelled` turns true before.
///
/// # Errors
/// The reason why it cannot start. Unless the data directory itself is at fault, nothing was changed.
pub fn start(config: Config, cancelled: impl Fn() -> bool) -> Result<Option<Running>, StartError> {
    let config = Arc::new(config);
    let listeners = Listeners::bind(&config)?;
    let files = FileBudget::new(config.network_threads, config.members.len())
        .map_err(StartError::OpenFiles)?;
    if !compare_urls(&config, &cancelled)? {
        return Ok(None);
    }
    let Started { storage, checkpoints, restored, .. } = open_data(&config)?;
    let control = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (stop, stopped) = watch::channel(false);
    let (inbox, messages) = unbounded_channel();
    let (replies, mut handles) = ReplyRouter::new(config.network_threads + 1, &inbox);
    let replica = Replica::new(replica_config(&config)?, restored);
    let service = new_service(config, &replica, stopped.clone())?;
    let watching = WatchingThreads::new(service.config.network_threads);
    let members = Arc::clone(&service.published.load().members);
    let ids = members.iter().map(|member| member.id);
    let outgoing = Arc::new(Outgoing::new(service.config.member_id.into(), ids));
    let scrubber = Scrubber::new(&storage);
    let (disk_work, disk) = disk::start(storage, &inbox, disk_failed)?;
    let (checkpoint_work, checkpoints) = CheckpointThread::start(checkpoints, &inbox)?;
    let ports = NodePorts {
        published: Arc::clone(&service.published),
        watching: Arc::clone(&watching),
        is_news: false,
        peers: Arc::clone(&outgoing),
        disk: disk_work.clone(),
        checkpoints: checkpoint_work,
        replies,
        started: tokio::time::Instant::now(),
        longest_turn: Arc::clone(&service.longest_turn),
        watchdog: Watchdog::from_environment(),
        config: Arc::clone(&service.config),
    };
    scrubbing::start(scrubber, service.config.scrub_interval, inbox.clone())?;
    let (peers, published) = (Arc::clone(&outgoing), Arc::clone(&service.published));
    let transport = Transport::new(&service.config, peers, inbox.clone(), published);
    let node = start_node(replica, messages, ports, transport, (listeners.peers, &files))?;
    let control_handle = handles.pop().expect("one handle more than network threads");
    let early = (listeners.early_pages, &files);
    let accept_tasks = serve_early(&control, control_handle, early, &service, &stopped)?;
    #[rustfmt::skip]
    let running =
        Running { service, outgoing, inbox, stop, control, node, disk, disk_work, checkpoints, networks: Vec::new(), accept_tasks };
    let clients = (listeners.clients, listeners.sockets);
    if !running.control.block_on(running.join(cancelled)) {
        drop((clients, listeners.pages));
        running.stop();
        return Ok(None);
    }
    running.serve(clients, listeners.pages, &files, (handles, &watching), &stopped).map(Some)
}

/// Creates the state that the API's methods share.
fn new_service(
    config: Arc<Config>,
    replica: &Replica,
    stopped: watch::Receiver<bool>,
) -> io::Result<Arc<ApiService>> {
    let Id(member) = config.member_id;
    Ok(Arc::new(ApiService {
        config,
        published: Arc::new(ArcSwap::from_pointee(replica.read_state())),
        longest_turn: Arc::default(),
        shared: SharedResources::new(Readers::start()?),
        stopping: AtomicBool::new(false),
        stopped,
        lease_ids: LeaseIds::new(member),
        leaderless: watch::Sender::new(false),
    }))
}

/// Compares this member's URLs in the two flags that have them, if names must be looked up for that, and
/// waits for these. Returns false if it was cancelled meanwhile.
fn compare_urls(config: &Config, cancelled: &impl Fn() -> bool) -> Result<bool, StartError> {
    let Some((initial, advertised)) = &config.urls_to_compare else { return Ok(true) };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let deadline = tokio::time::Instant::now() + OWN_NAMES_TIMEOUT;
    let is_same = runtime.block_on(async {
        let stopped = async {
            while !cancelled() {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::select! {
            is_same = resolver::have_common_addresses(initial, advertised, deadline) => Some(is_same),
            () = stopped => None,
        }
    });
    // A look-up may still be under way, and cannot be cancelled.
    runtime.shutdown_background();
    match is_same {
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

/// Logs the identity of the member, and the log that it starts with.
fn note_start(config: &Config, restored: &raft::Restored, is_new: bool) {
    info!(
        name = config.name,
        member = %config.member_id,
        cluster = %config.cluster_id,
        members = config.members.len(),
        data = %config.data_dir.display(),
        entries = restored.positions.len(),
        applied = restored.applied.0,
        term = restored.hard_state.term.0,
        incarnation = restored.incarnation.start,
        "{}",
        if is_new { "starts with an empty log" } else { "starts with its log" }
    );
}

/// Prepares the main thread for requests to the node, and serves the pages that do not wait until the member
/// has joined.
fn serve_early(
    control: &Runtime,
    handle: PendingHandle,
    (listeners, files): (Vec<TcpListener>, &FileBudget),
    member: &Arc<ApiService>,
    stopped: &watch::Receiver<bool>,
) -> io::Result<Vec<tokio::task::JoinHandle<()>>> {
    control.block_on(async {
        pending_requests::install(handle);
        let serve = |listener| {
            let listener = LimitedListener::new(listener, ConnectionKind::Pages, files)?;
            Ok(tokio::spawn(clients::serve_pages(listener, Arc::clone(member), stopped.clone())))
        };
        listeners.into_iter().map(serve).collect()
    })
}

fn open_data(config: &Config) -> Result<Started<FileDisk>, StartError> {
    let path = || config.data_dir.clone();
    let at = |error| StartError::DataDir { path: path(), error };
    let storage_error = |error| StartError::Storage { path: path(), error };
    let contents = data_dir::inspect(&config.data_dir).map_err(at)?;
    match contents {
        Contents::Log => {}
        Contents::Nothing if config.existing => return Err(StartError::NothingThere(path())),
        Contents::Nothing => {}
        found => return Err(StartError::NotOurs { path: path(), found }),
    }
    let disk = FileDisk::create(path()).map_err(at)?;
    let identity = Identity { cluster: config.cluster_id.0, member: config.member_id.0 };
    let draw = random_u64()?;
    let options = wal::Options::default();
    let start = || Storage::start(disk.clone(), identity, options.clone(), draw);
    let mut started = start();
    if started.as_ref().is_err_and(StorageError::can_be_repaired) {
        // Perhaps it was only a bad moment.
        started = start();
    }
    if let Err(error) = &started
        && error.can_be_repaired()
    {
        if config.members.len() == 1 {
            return started.map_err(|error| StartError::DamagedAlone { path: path(), error });
        }
        warn!(
            "data directory {}: {error}. What is missing comes from the other members: this one takes no part in \
             elections until it has all of it",
            config.data_dir.display()
        );
        started = Storage::start_over(disk, identity, options, draw);
    }
    let started = started.map_err(storage_error)?;
    // Now the directory is locked, and known to be this member's.
    let cluster =
        Cluster { id: config.cluster_id, own: config.member_id, members: config.members.clone() };
    if !matches!(data_dir::read_members(&config.data_dir), Ok(Some(kept)) if kept == cluster) {
        data_dir::write_members(&config.data_dir, &cluster).map_err(at)?;
    }
    for warning in &started.warnings {
        warn!("{warning}");
    }
    note_start(config, &started.restored.log, started.is_new);
    Ok(started)
}

fn tick(config: &Config) -> Duration {
    config.heartbeat / TICKS_PER_HEARTBEAT
}

fn replica_config(config: &Config) -> Result<replica::Config, StartError> {
    let tick = tick(config);
    let ticks = |time: Duration| (time.as_micros() / tick.as_micros().max(1)) as u32;
    let seed = random_u64()?;
    info!(seed, "rng seed");
    Ok(replica::Config {
        raft: raft::Config {
            id: config.member_id.into(),
            election_ticks: ticks(config.election),
            heartbeat_ticks: TICKS_PER_HEARTBEAT,
            seed,
            pre_vote: config.pre_vote,
            check_quorum: true,
            append_bytes_max: APPEND_BYTES_MAX,
            inflight_bytes_max: INFLIGHT_BYTES_MAX,
            tail_bytes_max: TAIL_BYTES_MAX,
        },
        boot_id: random_u64()?,
        members: replica_members(config),
        tick,
        request_ticks_max: ticks(config.request_timeout()),
        admitted_bytes_max: ADMITTED_BYTES_MAX,
        budget: replica::RoundBudget::default(),
        cost_limits: store::CostLimits::default(),
        checkpoint_bytes: CHECKPOINT_BYTES,
        feature_level: FeatureLevel::LATEST,
    })
}

/// Returns 64 random bits from the system.
fn random_u64() -> io::Result<u64> {
    use std::io::Read as _;
    let mut bytes = [0; 8];
    std::fs::File::open("/dev/urandom")?.read_exact(&mut bytes)?;
    // Mixed with the time, so that a machine without entropy yet does not repeat itself.
    let now = SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |since| since.as_nanos());
    Ok(u64::from_le_bytes(bytes) ^ (now as u64).rotate_left(32))
}

fn replica_members(config: &Config) -> Vec<replica::Member> {
    config
        .members
        .iter()
        .map(|(id, member)| replica::Member {
            id: NodeId::from(*id),
            name: member.name.clone(),
            peer_urls: member.peer_urls.iter().map(Url::to_string).collect(),
            client_urls: Vec::new(),
            is_learner: false,
        })
        .collect()
}

fn disk_failed(error: io::Error) {
    if error.kind() == io::ErrorKind::InvalidData {
        start_again(&format!("the log is damaged: {error}"));
    }
    fatal(&format!("the disk failed, this member ends: {error}"));
}

/// Starts the node's thread, with the replica and the streams to its peers. Clients' calls run on others,
/// and cannot delay heartbeats.
fn start_node(
    replica: Replica,
    messages: UnboundedReceiver<NodeMessage>,
    ports: NodePorts,
    transport: Transport,
    (listeners, files): (Vec<TcpListener>, &FileBudget),
) -> io::Result<JoinHandle<()>> {
    let (files, tick) = (files.clone(), tick(&ports.config));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    std::thread::Builder::new().name("node".to_owned()).spawn(move || {
        runtime.block_on(async move {
            transport.dial();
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

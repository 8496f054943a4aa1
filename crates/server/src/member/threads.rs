//! Starts the threads of a member whose data is open, and connects them.

use crate::api::http::http1;
use crate::api::{self, dispatch};
use crate::base::limits::{
    APPEND_BYTES_MAX, CHECKPOINT_BYTES, EARLY_ELECTION_MAX, SILENCE_MIN, TAIL_BYTES_MAX,
    TICKS_PER_HEARTBEAT, log_bytes_of_test,
};
use crate::base::os::open_files::{ConnectionKind, FileBudget};
use crate::base::os::random::random_u64;
use crate::member::execution::Sockets;
use crate::member::periodic_tasks;
use crate::member::running::Running;
use crate::member::start_error::StartError;
use crate::net::budget::SharedResources;
use crate::net::connections::accept::LimitedListener;
use crate::net::connections::listeners::Port;
use crate::node::access::Access;
use crate::node::client::{self, PendingHandle, ReplyRouter};
use crate::node::handle::MemberHandle;
use crate::node::lease_ids::LeaseIds;
use crate::node::lifecycle::Lifecycle;
use crate::node::membership::Membership;
use crate::node::monitors::declared;
use crate::node::peers::releases::Releases;
use crate::node::peers::{Outgoing, Transport};
use crate::node::setup::Setup;
use crate::node::standby;
use crate::node::threads::backup::BackupThread;
use crate::node::threads::checkpoints::CheckpointThread;
use crate::node::threads::compaction_hashes::CompactionHashes;
use crate::node::threads::inbox::NodeMessage;
use crate::node::threads::node::{self, NodePorts};
use crate::node::threads::watching::WatchingThreads;
use crate::node::threads::{disk, scrubbing, values};
use crate::rpc::auth::Identifier;
use crate::rpc::auth::simple_token::SimpleToken;
use crate::rpc::call::CallRecorder;
use crate::settings::Config;
use arc_swap::ArcSwap;
use replica::{BackupSource, Replica, Scrubber, Started, Support};
use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::sync::watch;
use tracing::info;
use wal::FileDisk;

/// Returns the member, which does not accept clients yet.
pub(super) fn start(
    setup: Arc<Setup>,
    Started { storage, checkpoints, restored, .. }: Started<FileDisk>,
    Sockets { listeners, files }: Sockets,
) -> Result<Running, StartError> {
    let control = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (stop, stopped) = watch::channel(false);
    let (inbox, messages) = unbounded_channel();
    let (replies, mut handles) = ReplyRouter::new(setup.config.network_threads + 4, &inbox);
    let [node_handle, control_handle, backup_handle, follow_handle] =
        [(); 4].map(|()| handles.pop().expect("there are four more"));
    let replica = Replica::new(replica_config(&setup)?, restored);
    let service = new_service(&setup, &replica, stopped)?;
    let outgoing = Arc::new(Outgoing::new(setup.cluster.own.into()));
    let (scrubber, file_check) = (Scrubber::new(&storage), storage.file_check());
    let backup = BackupThread::start(&service, BackupSource::new(&storage), &inbox, backup_handle)?;
    standby::thread::start(&service, follow_handle)?;
    let (disk_work, disk) = disk::start(storage, &inbox, &setup.metrics, &setup.halt)?;
    let (checkpoint_work, checkpoints) = CheckpointThread::start(checkpoints, &service, &inbox)?;
    scrubbing::start(scrubber, Arc::clone(&setup), inbox.clone())?;
    let value_work = values::start(&service, &inbox)?;
    let calls = dispatch::peer_port_calls(&service);
    let node = NodeThread {
        replica,
        messages,
        handle: node_handle,
        ports: NodePorts::new(
            &service,
            &outgoing,
            disk_work.clone(),
            (checkpoint_work, value_work),
            replies,
        ),
        transport: Transport::new(&service, Arc::clone(&outgoing), inbox.clone(), calls),
    };
    declared::send(*service.declared.borrow(), &inbox);
    let node = node.start(listeners.peers, &files)?;
    let accept_tasks =
        serve_early(&control, control_handle, listeners.early_pages, &files, &service)?;
    periodic_tasks::start(control.handle(), &service, &inbox);
    let running = Running {
        service,
        outgoing,
        inbox,
        stop,
        control,
        node,
        disk,
        disk_work,
        checkpoints,
        backup,
        file_check,
        networks: Vec::new(),
        accept_tasks,
    };
    running.serve(listeners.clients, &files, handles)
}

/// Creates the state that the API's methods share.
fn new_service(
    setup: &Arc<Setup>,
    replica: &Replica,
    stopped: watch::Receiver<bool>,
) -> io::Result<Arc<MemberHandle>> {
    let config = Arc::clone(&setup.config);
    let calls = CallRecorder::new(&setup.metrics, config.monitoring, setup.audit.clone());
    let published = Arc::new(ArcSwap::from_pointee(replica.read_state()));
    setup.keys.set_revoked(&published.load().cluster);
    let compaction_hashes = CompactionHashes::start(Arc::clone(&published), Arc::clone(setup))?;
    let service = Arc::new(MemberHandle {
        setup: Arc::clone(setup),
        rpcs: api::recorders(&calls),
        calls,
        releases: Releases::default(),
        resources: SharedResources::start(&config.sizes.memory)?,
        compaction_hashes,
        access: Access::new(Identifier::new(config.auth.clone(), setup.keys.tokens.clone())),
        declared: watch::Sender::new(declared::of_config(&config)),
        contested_at: Default::default(),
        crowding: Default::default(),
        connections: Default::default(),
        lease_uses: Default::default(),
        watching: WatchingThreads::new(config.network_threads),
        started: std::time::SystemTime::now(),
        config,
        published,
        longest_turn: Default::default(),
        membership: Membership::new(replica.read_state().known_members),
        missing_bytes: Default::default(),
        lifecycle: Lifecycle::new(stopped, replica.is_removed()),
        lease_ids: LeaseIds::new(setup.cluster.own.0),
        memory_changed: Default::default(),
        backup: Default::default(),
        standby: Default::default(),
        leader_contact: watch::Sender::new(replica.read_state().leader_contact),
    });
    standby::note_first_state(&service);
    Ok(service)
}

/// Prepares the main thread for requests to the node, and serves the pages that do not wait until the member
/// has joined.
fn serve_early(
    control: &Runtime,
    handle: PendingHandle,
    listeners: Vec<Port>,
    files: &FileBudget,
    member: &Arc<MemberHandle>,
) -> io::Result<Vec<tokio::task::JoinHandle<()>>> {
    tasks::block_on(control, async {
        client::install(handle);
        let serve = |listener| {
            let listener = LimitedListener::new(listener, ConnectionKind::Pages, files)?;
            Ok(tasks::spawn(http1::serve_port(
                listener,
                Arc::clone(member),
                member.lifecycle.stopped(),
            )))
        };
        listeners.into_iter().map(serve).collect()
    })
}

fn tick(config: &Config) -> Duration {
    config.heartbeat / TICKS_PER_HEARTBEAT
}

/// Returns the silence after which a leader is suspected. A raised election timeout has none.
fn silence_min(election: Duration, heartbeat: Duration) -> Option<Duration> {
    (election <= EARLY_ELECTION_MAX).then(|| SILENCE_MIN.max(heartbeat * 5 / 2))
}

fn replica_config(
    Setup { config, cluster, sizes, restore, .. }: &Setup,
) -> Result<replica::Config, StartError> {
    let tick = tick(config);
    let ticks = |time: Duration| (time.as_micros() / tick.as_micros().max(1)) as u32;
    let seed = random_u64()?;
    info!(seed, "seeded Raft's random number generator");
    Ok(replica::Config {
        raft: raft::Config {
            id: cluster.own.into(),
            election_ticks: ticks(config.election),
            heartbeat_ticks: TICKS_PER_HEARTBEAT,
            silence_ticks_min: silence_min(config.election, config.heartbeat).map(ticks),
            seed,
            pre_vote: config.pre_vote,
            check_quorum: true,
            append_bytes_max: APPEND_BYTES_MAX,
            inflight_bytes_max: config.sizes.memory.inflight,
            tail_bytes_max: TAIL_BYTES_MAX,
        },
        boot_id: random_u64()?,
        spare_key: SimpleToken::new_key().ok_or_else(|| io::Error::other("no random numbers"))?,
        members: cluster.first.clone(),
        known_members: cluster.known.clone(),
        planned_members: restore.and_then(|it| it.planned).unwrap_or(0),
        tick,
        request_ticks_max: ticks(config.request_timeout()),
        admitted_bytes_max: config.sizes.memory.admitted,
        leader_priority: config.leader_priority,
        budget: replica::RoundBudget::default(),
        cost_limits: store::CostLimits::default(),
        checkpoint_bytes: log_bytes_of_test().unwrap_or(CHECKPOINT_BYTES),
        space: sizes.load().space,
        support: Support { holds: config.holds_upgrade, ..Support::LATEST },
    })
}

/// The parts that run on the node's thread: the replica, and the streams to its peers. Clients'
/// calls run on other threads, and cannot delay heartbeats.
struct NodeThread {
    replica: Replica,
    messages: UnboundedReceiver<NodeMessage>,
    handle: PendingHandle,
    ports: NodePorts,
    transport: Transport,
}

impl NodeThread {
    fn start(self, listeners: Vec<Port>, files: &FileBudget) -> io::Result<JoinHandle<()>> {
        let NodeThread { replica, messages, handle, ports, transport } = self;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        tasks::spawn_on(
            runtime.handle(),
            transport.clone().follow(ports.service.membership.subscribe()),
        );
        for listener in listeners {
            let _context = runtime.enter();
            let listener = LimitedListener::new(listener, ConnectionKind::Peers, files)?;
            tasks::spawn_on(runtime.handle(), transport.clone().accept(listener));
        }
        let tick = tick(&ports.service.config);
        tasks::spawn_thread("node", move || {
            tasks::block_on(&runtime, async move {
                // For members that ask on the peer port to join.
                client::install(handle);
                // As a task, because waking what `block_on` itself runs costs a system call.
                let node = tokio::spawn(node::run(replica, tick, messages, ports));
                node.await.expect("a panic ends the process");
            });
            // A name may still be looked up, which cannot be cancelled.
            runtime.shutdown_background();
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn election_timeout_above_the_default_is_waited_out() {
        let millis = Duration::from_millis;
        assert_eq!(silence_min(millis(1000), millis(100)), Some(millis(250)));
        assert_eq!(silence_min(millis(1001), millis(100)), None);
    }
}

//! The life of a running member: it joins, serves, transfers leadership and stops.

use crate::api::dispatch;
use crate::base::cluster::label;
use crate::base::identity::Id;
use crate::base::limits::{DRAIN_TIMEOUT, JOIN_WARNING_INTERVAL};
use crate::base::os::open_files::{ConnectionKind, FileBudget};
use crate::base::os::service_manager;
use crate::base::urls::Url;
use crate::base::version::{API_VERSION, VERSION};
use crate::member::last_check::check_and_repair;
use crate::member::periodic_tasks::{self, never_joined};
use crate::member::restoring;
use crate::member::root_password;
use crate::member::server_name::ServerName;
use crate::member::start_error::StartError;
use crate::net::connections::accept::LimitedListener;
use crate::net::connections::listeners::Port;
use crate::node::client::{self, PendingHandle};
use crate::node::exit::Exit;
use crate::node::handle::MemberHandle;
use crate::node::monitors::health;
use crate::node::peers::Outgoing;
use crate::node::threads::backup::BackupThread;
use crate::node::threads::checkpoints::CheckpointThread;
use crate::node::threads::disk::{DiskHandle, Work};
use crate::node::threads::inbox::{NodeInbox, NodeMessage};
use crate::node::threads::watching;
use crate::rpc::auth::simple_token::SimpleToken;
use replica::{Ailment, FileCheck, Input, LostEntries, NodeEvent, Proposal, Reply, RequestKind};
use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tracing::{info, warn};
use wal::FileDisk;
use wire::log::AuthChange;
use wire::log::auth_change::Action;

/// A running member, until [`Running::stop`].
pub struct Running {
    pub(crate) service: Arc<MemberHandle>,
    pub(super) outgoing: Arc<Outgoing>,
    pub(super) inbox: NodeInbox,
    /// Tells the network threads to end, once their calls are done.
    pub(super) stop: watch::Sender<bool>,
    pub(super) control: Runtime,
    pub(super) node: JoinHandle<()>,
    pub(super) disk: JoinHandle<()>,
    pub(super) disk_work: DiskHandle,
    pub(super) checkpoints: CheckpointThread,
    pub(super) backup: Option<BackupThread>,
    pub(super) file_check: FileCheck<FileDisk>,
    pub(super) networks: Vec<JoinHandle<()>>,
    /// Tasks that accept connections of clients.
    pub(super) accept_tasks: Vec<tokio::task::JoinHandle<()>>,
}

/// The memory of a member that has stopped. Dropping it takes seconds per gigabyte of the store.
pub struct Stopped(Arc<MemberHandle>);

impl Stopped {
    /// Frees the memory on a thread of its own, so that an exit does not wait for that.
    pub(super) fn free_later(self) {
        let _ = tasks::spawn_thread("free", || drop(self.0));
    }
}

/// The damage that a member starts with.
pub(super) struct Loss {
    /// The last entry that the damaged log may have held; 0 if it lacks nothing.
    pub(super) held: raft::Index,
    /// The damage and its file, in one line, unless an earlier start has found it.
    pub(super) damage: Option<String>,
}

impl Running {
    /// Publishes this member's name and addresses through the log, and waits until it has caught up
    /// with a leader, and a pending root password applies. Returns false if it was cancelled before.
    pub(super) async fn wait_until_caught_up(
        &self,
        loss: &Loss,
        password: Option<String>,
        cancelled: impl Fn() -> bool,
    ) -> bool {
        let mut joining = std::pin::pin!(async {
            self.publish_and_catch_up().await;
            root_password::apply(&self.service, password).await;
            restoring::until_ready(&self.service).await;
        });
        let progress = || {
            let missing_bytes = self.service.missing_bytes.load(Ordering::Relaxed);
            (self.service.published.load().status.applied, missing_bytes)
        };
        let (mut complained, mut reached) = (Instant::now(), progress());
        while !cancelled() {
            if complained.elapsed() >= JOIN_WARNING_INTERVAL {
                complained = Instant::now();
                self.on_slow_join(loss);
                if std::mem::replace(&mut reached, progress()) != reached {
                    service_manager::extend_start();
                }
            }
            if tokio::time::timeout(Duration::from_millis(100), joining.as_mut()).await.is_ok() {
                return true;
            }
        }
        false
    }

    async fn publish_and_catch_up(&self) {
        let service = &self.service;
        // A member that the others know by name must have something on its disk: with an empty disk it is
        // refused from then on.
        while service.published.load().status.durable == raft::Index(0) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
        service.standby.link().client_urls.note_given_up(service).await;
        let mut is_published = false;
        loop {
            let proposal = match self.missing_token_key() {
                _ if !is_published => service.own_attributes(),
                Some(token_key) => token_key,
                None => break,
            };
            if client::propose(proposal).await == Reply::Recorded {
                is_published = true;
            } else {
                tokio::time::sleep(Duration::from_millis(50)).await;
            }
        }
        let state = service.published.load_full();
        let is_own = state.cluster.following.source == 0 && !state.cluster.following.was_fenced;
        if !service.config.follow.urls.is_empty() && is_own && !service.mode(&state).needs_source()
        {
            service.setup.halt.report(Exit::CannotFollow);
            return std::future::pending().await;
        }
        drop(state);
        // Under load, the entry may have been seconds old when it was applied here.
        while matches!(service.ailment(), Some(Ailment::Behind | Ailment::NoLeader)) {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    }

    /// Returns the proposal of a key for simple tokens, if a restore has left none.
    fn missing_token_key(&self) -> Option<Proposal> {
        let cluster = &self.service.published.load().cluster;
        let secret = cluster.auth.lacks_token_key().then(SimpleToken::new_key)?;
        let Some(secret) = secret else {
            self.service.setup.halt.report(Exit::NoTokenKey);
            return None;
        };
        let change =
            AuthChange { action: Action::SetTokenKey.into(), secret, ..AuthChange::default() };
        Some(Proposal::of_member(cluster.feature_level, RequestKind::AuthChange, &change))
    }

    /// Says why the member is not ready yet: in the log, and to clients if it is catching up.
    fn on_slow_join(&self, loss: &Loss) {
        let status = self.service.published.load().status;
        if status.leader.is_some() {
            self.service.lifecycle.set_accepting();
            match self.service.missing_bytes.load(Ordering::Relaxed) {
                0 => info!(
                    applied = status.applied.0,
                    ailment = self.service.ailment().map(|it| health::describe(it).name),
                    "catching up with the leader's log; clients are not served yet"
                ),
                missing_bytes => {
                    info!(
                        missing_bytes,
                        "catching up from a checkpoint; clients are not served yet"
                    )
                }
            }
            return;
        }
        if let Some(lost) = LostEntries::between(status.last.index, loss.held) {
            let damage = loss.damage.as_deref().unwrap_or("see the log of an earlier start");
            warn!(
                "{lost} were lost to corruption and may have been acknowledged ({damage}); \
                 waiting for a quorum that has them. Start the other members; if they are \
                 permanently lost, run `raft-kv recover`"
            );
        }
        let members = &self.service.published.load().known_members;
        let missing: Vec<String> =
            self.outgoing.unconnected().iter().map(|id| label(members, *id)).collect();
        let connected = self.outgoing.connected();
        let peers = connected + missing.len();
        warn!(
            connected,
            peers,
            missing = missing.join(", "),
            never_joined = never_joined(&self.service).join(", "),
            "waiting for a leader; clients are not served yet. Start a majority of the members, or \
             all founders of a new cluster. See the earlier lines for peers that are unreachable or refuse this member"
        );
    }

    /// Starts the threads that serve clients. They get connections once the member is accepting.
    pub(super) fn serve(
        mut self,
        clients: Vec<Port>,
        files: &FileBudget,
        handles: Vec<PendingHandle>,
    ) -> Result<Running, StartError> {
        let mut senders = Vec::new();
        for (number, handle) in handles.into_iter().enumerate() {
            let (sender, accepted) = tokio::sync::mpsc::unbounded_channel();
            senders.push(sender);
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let (member, stopped) = (Arc::clone(&self.service), self.service.lifecycle.stopped());
            let (watching, published) =
                (Arc::clone(&member.watching), Arc::clone(&member.published));
            let thread = std::thread::Builder::new().name(format!("net-{number}"));
            self.networks.push(thread.spawn(move || {
                tasks::block_on(&runtime, async move {
                    client::install(handle);
                    watching::install(number, watching, published, &member.setup);
                    let runtime = tokio::runtime::Handle::current();
                    let own_tasks = runtime.metrics().num_alive_tasks();
                    dispatch::serve(Arc::clone(&member), accepted, stopped).await;
                    drain(&member, &runtime, own_tasks).await;
                });
                // A call logs when it is dropped, which panics in a thread-local's destructor.
                drop(runtime);
                client::uninstall();
                watching::uninstall();
            })?);
        }
        let (service, tasks) = (&self.service, &mut self.accept_tasks);
        tasks::block_on(&self.control, async {
            for listener in clients {
                let listener = LimitedListener::new(listener, ConnectionKind::Clients, files)?;
                tasks.push(accept_later(
                    service,
                    dispatch::accept(listener, Arc::clone(service), senders.clone()),
                ));
            }
            Ok::<_, io::Error>(())
        })?;
        Ok(self)
    }

    /// Has clients served from now on.
    pub(super) fn set_ready(&self) {
        self.service.lifecycle.set_ready();
        periodic_tasks::start_when_ready(self.control.handle(), &self.service);
    }

    /// Announces readiness in the log and to the service manager, once the member is protected. A
    /// rolling restart that waits for either therefore stops at the first unprotected member.
    pub(super) fn announce_ready(&self, name: ServerName) {
        let service = Arc::clone(&self.service);
        tasks::spawn_on(self.control.handle(), async move {
            root_password::wait_for_remedy(&service).await;
            let config = &service.config;
            let urls: Vec<String> = config.listen_client_urls.iter().map(Url::to_string).collect();
            let console =
                config.advertise_client_urls.iter().find(|url| url.socket_path().is_none());
            let console =
                console.filter(|_| config.http.has_console).map(|url| format!("{url}/ui/"));
            info!(
                name = config.name,
                urls = urls.join(","),
                console = console.as_deref(),
                version = VERSION,
                commit = service.setup.build.commit(),
                api = API_VERSION,
                "ready to serve client requests"
            );
            name.announce(config);
            service_manager::notify("READY=1");
        });
    }

    /// Returns this member's id.
    pub fn member_id(&self) -> Id {
        self.service.setup.cluster.own
    }

    /// Serves until `end` is ready or this member was removed from its cluster, then stops.
    pub fn run_until(mut self, end: impl Future<Output = ()>) -> Stopped {
        let own = self.member_id().into();
        let (mut members, mut is_gone) =
            (self.service.membership.subscribe(), self.service.lifecycle.removed());
        let mut end = std::pin::pin!(async {
            tokio::select! {
                () = end => {}
                _ = is_gone.wait_for(|is_gone| *is_gone) => {
                    info!("this member was removed from its cluster; shutting down. Its data \
                         directory can be deleted");
                }
            }
        });
        let is_leaving = tasks::block_on(&self.control, async {
            tokio::select! {
                () = &mut end => false,
                _ = members.wait_for(|members| members.removed.contains(&own)) => true,
            }
        });
        if is_leaving {
            // The leader completes the removal once the writes in flight have responses.
            info!("this member is being removed; sending its clients to the other members");
            self.close_client_ports();
            self.drain_clients();
            tasks::block_on(&self.control, end);
        }
        self.stop()
    }

    /// Stops in good order: transfers leadership, finishes calls in flight, rewrites missing files,
    /// and closes the log. Reports an [`Exit`] if the files cannot be rewritten.
    pub fn stop(mut self) -> Stopped {
        // First of all: a new client is better served by another member, and is told so.
        self.close_client_ports();
        tasks::block_on(&self.control, self.transfer_leadership());
        // Calls in flight still need the node: it ends last.
        self.drain_clients();
        self.backup.take().into_iter().for_each(BackupThread::stop);
        // A removed member needs no files, and one that has applied nothing cannot rewrite any.
        let has_state = self.service.published.load().status.applied > raft::Index(0);
        let is_checked = has_state && !*self.service.lifecycle.removed().borrow();
        let checked =
            if is_checked { check_and_repair(self.file_check, &self.inbox) } else { Ok(()) };
        let _ = self.inbox.send(NodeMessage::Stop);
        let _ = self.node.join();
        self.checkpoints.stop();
        // These threads may hang in the disk, and nobody waits for them any more.
        let deadline = Instant::now() + DRAIN_TIMEOUT;
        let wait_for = |is_finished: &dyn Fn() -> bool| {
            while !is_finished() && Instant::now() < deadline {
                std::thread::sleep(Duration::from_millis(1));
            }
        };
        wait_for(&|| self.checkpoints.is_finished());
        self.control.shutdown_timeout(deadline.saturating_duration_since(Instant::now()));
        // This one gives the directory free for another process.
        self.disk_work.send(Work::Stop);
        wait_for(&|| self.disk.is_finished());
        match checked {
            Ok(()) => info!("member stopped"),
            Err(damage) => self.service.setup.halt.report(Exit::Unrepaired(damage)),
        }
        Stopped(self.service)
    }

    /// Refuses new clients, and tells the peers not to count on this member.
    fn close_client_ports(&mut self) {
        let _ = self.inbox.send(NodeEvent::Inputs(vec![Input::Stopping]).into());
        for task in std::mem::take(&mut self.accept_tasks) {
            task.abort();
            let _ = tasks::block_on(&self.control, task);
        }
    }

    /// Tells clients to make no more calls, and serves those that they have made until then.
    fn drain_clients(&mut self) {
        self.service.lifecycle.set_stopping();
        let _ = self.stop.send(true);
        for thread in self.networks.drain(..) {
            let _ = thread.join();
        }
        self.service.lifecycle.set_drained();
    }

    /// Hands leadership over, if this member leads and another can take it.
    async fn transfer_leadership(&self) {
        let status = self.service.published.load().status;
        if status.leader != Some(status.id)
            || self.service.published.load().membership.voters().eq([status.id])
        {
            return;
        }
        let deadline = Instant::now() + 2 * self.service.config.election;
        let asked = client::transfer_leadership(None);
        let mut asked = std::pin::pin!(asked);
        // When the whole cluster stops there is soon nobody left to wait for.
        while Instant::now() < deadline && self.outgoing.connected() > 0 {
            match tokio::time::timeout(Duration::from_millis(20), asked.as_mut()).await {
                Ok(Reply::Transferred(to)) => {
                    info!(to = format_args!("{:x}", to.0), "transferred leadership");
                    return;
                }
                Ok(_) => break,
                Err(_) => {}
            }
        }
        warn!("leadership transfer failed; the remaining members must elect a leader");
    }
}

/// Spawns a task that accepts connections, once the member is accepting.
fn accept_later(
    service: &Arc<MemberHandle>,
    accept: impl Future<Output = ()> + Send + 'static,
) -> tokio::task::JoinHandle<()> {
    let service = Arc::clone(service);
    tasks::spawn(async move {
        service.lifecycle.until_accepting().await;
        accept.await;
    })
}

/// Waits until the calls on this thread are done. Waits no longer than [`DRAIN_TIMEOUT`] for clients,
/// and no longer than a request may take for a cluster that has a leader.
async fn drain(member: &MemberHandle, runtime: &tokio::runtime::Handle, own_tasks: usize) {
    let (began, mut worked_at) = (Instant::now(), Instant::now());
    while runtime.metrics().num_alive_tasks() > own_tasks && worked_at.elapsed() < DRAIN_TIMEOUT {
        let has_time = began.elapsed() < member.config.request_timeout();
        if has_time && client::is_waiting() && member.published.load().has_quorum {
            worked_at = Instant::now();
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
}

//! The member's loop: which events a turn takes, in which order its effects are delivered, how long it
//! may go on, and when the next one is due.
//!
//! A driver (the server's node thread, the simulator) waits for events or for
//! [`EventLoop::wake_at`], then runs a turn. Everything that the loop decides is decided here, with
//! time as a parameter, so that both run the same code.
//!
//! # A turn
//!
//! Promises of finished writes leave first: what they claim is true now. Then the replica handles all
//! events as one batch, and what follows from them is delivered. As long as the replica has more to
//! apply or to sweep it goes on, but no longer than [`TURN_MAX`]: no work of any size keeps a member
//! from its peers, its ticks and its clients. The driver lets them run between two turns
//! ([`EventLoop::wants_to_yield`]).
//!
//! To sweep is in no hurry, and all members sweep at the same time: where they share processors, sweeps
//! that never pause make each step of a write's way wait for them. So a turn sweeps no longer than
//! [`SWEEP_TURN_MAX`], and then nothing is swept for some time ([`SWEEP_REST`]). A sweep
//! also waits for the changes that watchers have yet to read ([`Watched`]). It does not rest while
//! a put waits for it, because compacted history fills the store.
//!
//! Leases that expire together get a share of the time, too ([`EXPIRY_SHARE`]), however many that are on this machine.

use crate::checkpoint::chunk::ChunkId;
use crate::checkpoint::work::CheckpointWork;
use crate::disk::log_write::Persisted;
use crate::disk::release::Release;
use crate::input::Input;
use crate::outbox::Outbox;
use crate::peer::message::PeerMessage;
use crate::read_state::ReadState;
use crate::replica::Replica;
use crate::reply::{Reply, RequestId};
use crate::requests::write_batching::{Proposes, WriteBatching};
use crate::state::kv_hash::Compaction;
use raft::{Fetch, Index, NodeId, Notice, Persist, RoleName};
use std::time::Duration;
use store::ValueRequest;

/// Events that a driver takes for one turn at most; more wait for the next, so that a flood delays
/// neither heartbeats nor answers.
pub const TURN_EVENTS_MAX: usize = 256;

/// A turn that has lasted so long begins no further slice of work. A slice takes a fraction of a
/// millisecond, or as long as one command may take; a tick is 25 ms by default.
pub const TURN_MAX: Duration = Duration::from_millis(5);

/// The same of sweeping within a turn.
pub const SWEEP_TURN_MAX: Duration = Duration::from_millis(1);

/// After a turn that swept nothing is swept for this many times as long. A sweep is then still several
/// times as fast as clients write.
const SWEEP_REST: u32 = 3;

/// The time after which a sweep that waits for watchers checks them again.
const SWEEP_RETRY: Duration = Duration::from_millis(1);

/// The time after a compaction for which its sweep waits for watchers that are behind.
const SWEEP_GRACE: Duration = Duration::from_millis(500);

/// Once turns in which expired leases went have taken this part of a tick, the others wait for the next tick.
const EXPIRY_SHARE: u32 = 10;

/// A turn of so many inputs is one of many.
const BUSY_INPUTS: usize = 8;

/// The longest turn is told of a span of this length, and the one before.
const LONGEST_TURN_SPAN: Duration = Duration::from_secs(60);

/// An event from another thread of the member.
#[derive(Debug)]
pub enum NodeEvent {
    /// Requests, or anything else that is an input.
    Inputs(Vec<Input>),
    /// Messages from one peer.
    Peer(NodeId, Vec<PeerMessage>),
    /// Writes that are on disk now.
    Persisted(Persisted),
}

/// How far a member's watchers have come in the published history, in revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Watched {
    /// The changes up to here were matched with all watchers. No sweep goes beyond it, because that
    /// would cancel watchers that have missed nothing.
    pub seen: i64,
    /// All watchers have read their changes up to here. A sweep goes beyond it after a while, because
    /// a stalled client must not keep memory from being freed.
    pub caught_up: i64,
}

impl Watched {
    /// The value for a member without watchers.
    pub const UNWATCHED: Watched = Watched { seen: i64::MAX, caught_up: i64::MAX };
}

/// The world around the loop: takes the effects of a turn, in the order of the calls.
pub trait Ports {
    /// Returns the time since some moment. Never goes back.
    fn now(&mut self) -> Duration;
    /// Returns the Unix time. Without one, this member records no times.
    fn unix_time(&mut self) -> Option<Duration> {
        None
    }
    /// Queues a message for a peer. If it is certain that it will not be sent, returns what the peer
    /// would answer to a forward that it did not get.
    fn send(&mut self, to: NodeId, message: PeerMessage) -> Option<PeerMessage>;
    /// Says that the member has heard of one more new stream to a peer ([`Input::Connected`]): what is
    /// sent from now on may leave on it.
    fn connected(&mut self, peer: NodeId);
    /// Lets what is queued for peers leave.
    fn flush(&mut self);
    /// Hands a write to the disk.
    fn persist(&mut self, persist: Persist);
    /// Asks for entries from the log on disk.
    fn fetch(&mut self, fetch: Fetch);
    /// Hands work to the thread that owns the checkpoints.
    fn checkpoint(&mut self, work: CheckpointWork);
    /// Asks for a chunk of a checkpoint, for a peer.
    fn read_chunk(&mut self, peer: NodeId, chunk: ChunkId);
    /// Has values read for the entry with this index. [`Input::ValuesRead`] must follow.
    fn read_values(&mut self, entry: Index, request: ValueRequest);
    /// Lets the log on disk give up entries, after the writes that were handed to it before.
    fn release(&mut self, release: Release);
    /// Has the disk complete a write that changes no data. [`Input::DiskProbed`] follows.
    fn probe_disk(&mut self) {}
    /// Reports a compaction that a client requested, before the state after it is published.
    fn compacted(&mut self, _: Compaction) {}
    /// Makes this the state that readers see.
    fn publish(&mut self, published: ReadState);
    /// Returns how far watchers have come in the published state. A driver without watchers keeps this.
    fn watched(&mut self) -> Watched {
        Watched::UNWATCHED
    }
    /// Responds to requests, and leaves the list empty. What they were promised is published.
    fn reply(&mut self, replies: &mut Vec<(RequestId, Reply)>);
    /// Tells an operator something.
    fn notice(&mut self, notice: Notice);
}

/// One member's loop. See the module's documentation.
#[derive(Debug)]
pub struct EventLoop {
    replica: Replica,
    outbox: Outbox,
    /// For the next turn.
    inputs: Vec<Input>,
    batching: WriteBatching,
    tick: Duration,
    next_tick: Duration,
    /// The moment at which the next second of Unix time begins, and that second.
    next_second: Option<(Duration, u64)>,
    /// Nothing is swept before.
    sweep_at: Duration,
    /// A compacted revision, and the end of its [`SWEEP_GRACE`].
    grace: Option<(i64, Duration)>,
    /// The latest compacted revision whose grace has ended.
    overdue: i64,
    /// The time of the turns since the last tick in which expired leases went.
    expiry_time: Duration,
    /// The last turn had many inputs, so the next one may have more if it waits. With few, that would
    /// cost a look at all sockets for nothing.
    is_busy: bool,
    longest: LongestTurn,
}

/// The longest turn of the current span of time and of the one before.
#[derive(Debug, Default)]
struct LongestTurn {
    until: Duration,
    current: Duration,
    before: Duration,
}

impl EventLoop {
    /// The loop of a member that starts, with ticks of this length.
    pub fn new(replica: Replica, tick: Duration, now: Duration) -> EventLoop {
        EventLoop {
            replica,
            outbox: Outbox::default(),
            inputs: Vec::new(),
            batching: WriteBatching::default(),
            tick,
            next_tick: now + tick,
            next_second: None,
            sweep_at: now,
            grace: None,
            overdue: -1,
            expiry_time: Duration::ZERO,
            is_busy: false,
            longest: LongestTurn::default(),
        }
    }

    /// The member.
    pub fn replica(&self) -> &Replica {
        &self.replica
    }

    /// Whether there is something to do without any event.
    pub fn has_work(&self) -> bool {
        !self.inputs.is_empty() || self.outbox.more
    }

    /// When the next turn is due if nothing happens before.
    pub fn wake_at(&self) -> Duration {
        let until = self.batching.until();
        let sweep_at = self.replica.is_sweeping().then_some(self.sweep_at);
        [until, sweep_at, self.replica.reads_due_at()]
            .into_iter()
            .flatten()
            .fold(self.next_tick, Duration::min)
    }

    /// Whether the member's other tasks should run before the next turn: because they may add to it, or
    /// because it goes on with long work.
    pub fn wants_to_yield(&self) -> bool {
        self.is_busy || self.outbox.more
    }

    /// The longest turn of the last minute or two.
    pub fn longest_turn(&self) -> Duration {
        self.longest.current.max(self.longest.before)
    }

    /// Runs one turn with these events.
    pub fn turn(&mut self, events: impl IntoIterator<Item = NodeEvent>, ports: &mut impl Ports) {
        for event in events {
            self.take(event, ports);
        }
        let began = ports.now();
        self.replica.set_time(began);
        self.is_busy = self.inputs.len() >= BUSY_INPUTS;
        if let Some((_, second)) = self.next_second.take_if(|(at, _)| *at <= began) {
            self.inputs.push(Input::Second(second));
            self.replica.set_next_second(second + 1);
        }
        if began >= self.next_tick {
            self.inputs.push(Input::Tick);
            let left = |unix: Duration| Duration::from_secs(unix.as_secs() + 1) - unix;
            let next = ports.unix_time().map(|unix| (began + left(unix), unix.as_secs() + 1));
            let pending = std::mem::replace(&mut self.next_second, next).map(|(_, second)| second);
            // The clock has stepped, as after a suspend. The earlier writes keep the earlier time.
            self.inputs.extend(
                pending.filter(|it| next.is_some_and(|next| next.1 != *it)).map(Input::Second),
            );
            self.replica.set_next_second(self.next_second.map_or(0, |(_, second)| second));
            self.expiry_time = Duration::ZERO;
            // After a pause time goes on from now: a burst of ticks would only start elections.
            let is_late = began > self.next_tick + self.tick;
            self.inputs.extend(is_late.then_some(Input::Resumed));
            self.next_tick = if is_late { began } else { self.next_tick } + self.tick;
        }
        self.batching.gather(&mut self.inputs, proposes(&self.replica), began);
        for input in &self.inputs {
            if let Input::Connected(peer) = input {
                ports.connected(*peer);
            }
        }
        self.replica.pause_expiry(self.expiry_time >= self.tick / EXPIRY_SHARE);
        let expired = self.replica.expired_leases();
        self.replica.allow_sweep(None);
        self.replica.handle(self.inputs.drain(..), &mut self.outbox);
        self.deliver(ports);
        let mut now = self.go_on(ports, began + TURN_MAX);
        if self.replica.expired_leases() > expired {
            self.expiry_time += now - began;
        }
        if let Some((revision, _)) = self.grace.take_if(|(_, end)| *end <= now) {
            self.overdue = revision;
        }
        if self.grace.is_none() && self.replica.compacted() > self.overdue {
            self.grace = Some((self.replica.compacted(), now + SWEEP_GRACE));
        }
        if self.replica.is_sweeping() && now >= self.sweep_at {
            now = self.sweep(ports, now, now.min(began + TURN_MAX) + SWEEP_TURN_MAX);
        }
        self.longest.note(now, now - began);
    }

    /// Runs further slices of work until none is left, or this moment; says what time it is.
    fn go_on(&mut self, ports: &mut impl Ports, until: Duration) -> Duration {
        let mut now = ports.now();
        while self.outbox.more && now < until {
            self.replica.handle([], &mut self.outbox);
            self.deliver(ports);
            now = ports.now();
        }
        now
    }

    /// Sweeps for a moment, then rests from it; says what time it is.
    fn sweep(&mut self, ports: &mut impl Ports, began: Duration, until: Duration) -> Duration {
        let Watched { seen, caught_up } = ports.watched();
        self.replica.allow_sweep(Some(seen.min(caught_up.max(self.overdue))));
        // However late the clock says it is: else a member that gets little time never ends a sweep.
        self.replica.handle([], &mut self.outbox);
        self.deliver(ports);
        let now = self.go_on(ports, until);
        let is_waiting = self.replica.is_sweeping() && !self.replica.wants_to_sweep();
        self.replica.allow_sweep(None);
        self.outbox.more = self.replica.can_apply();
        let retry = if is_waiting { SWEEP_RETRY } else { Duration::ZERO };
        let rest = if self.replica.waits_for_sweep() { 0 } else { SWEEP_REST };
        self.sweep_at = now + retry.max(rest * (now - began));
        now
    }

    fn take(&mut self, event: NodeEvent, ports: &mut impl Ports) {
        match event {
            NodeEvent::Inputs(inputs) => self.inputs.extend(inputs),
            NodeEvent::Peer(from, messages) => {
                let inputs = messages.into_iter().map(|message| Input::Peer(from, message));
                self.inputs.extend(inputs);
            }
            NodeEvent::Persisted(Persisted { ticket, then_send }) => {
                self.inputs.push(Input::Persisted(ticket));
                for message in then_send {
                    // Promises are not forwards: nobody waits for a refusal.
                    let _ = ports.send(message.to, PeerMessage::Raft(message));
                }
            }
        }
    }

    /// Empties the outbox. First the state, then the responses: a client that gets a response reads
    /// what it was promised.
    fn deliver(&mut self, ports: &mut impl Ports) {
        let Outbox {
            peers,
            persists,
            fetches,
            checkpoints,
            chunks,
            values,
            release,
            replies,
            published,
            compactions,
            notices,
            probes_disk,
            more: _,
        } = &mut self.outbox;
        for (to, message) in peers.drain(..) {
            if let Some(refused) = ports.send(to, message) {
                self.inputs.push(Input::NotSent(to, refused));
            }
        }
        ports.flush();
        persists.drain(..).for_each(|persist| ports.persist(persist));
        fetches.drain(..).for_each(|fetch| ports.fetch(fetch));
        chunks.drain(..).for_each(|(peer, chunk)| ports.read_chunk(peer, chunk));
        values.take().into_iter().for_each(|(entry, request)| ports.read_values(entry, request));
        compactions.drain(..).for_each(|compaction| ports.compacted(compaction));
        if let Some(release) = release.take() {
            ports.release(release);
        }
        if std::mem::take(probes_disk) {
            ports.probe_disk();
        }
        if let Some(published) = published.take() {
            ports.publish(published);
        }
        // Behind what is published: a state that was replaced is freed by the thread that gets it here.
        checkpoints.drain(..).for_each(|work| ports.checkpoint(work));
        if !replies.is_empty() {
            ports.reply(replies);
        }
        notices.drain(..).for_each(|notice| ports.notice(notice));
    }
}

impl LongestTurn {
    fn note(&mut self, now: Duration, turn: Duration) {
        if now >= self.until {
            self.before = if now < self.until + LONGEST_TURN_SPAN { self.current } else { turn };
            self.until = now + LONGEST_TURN_SPAN;
            self.current = Duration::ZERO;
        }
        self.current = self.current.max(turn);
    }
}

fn proposes(replica: &Replica) -> Proposes {
    let status = replica.status();
    match status.role {
        RoleName::Leader if status.durable == status.last.index => Proposes::ToAnIdleDisk,
        RoleName::Leader => Proposes::ToABusyDisk,
        _ => Proposes::Nothing,
    }
}

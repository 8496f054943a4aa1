//! A member as the search sees it: a node, its disk, and the writes between the two. Defines its
//! inputs and their outcomes, and checks the rules that a member can break by itself.

use super::bounds::{Bounds, ids};
use crate::cluster::{DiskImage, named_members};
use bytes::Bytes;
use raft::*;
use std::collections::VecDeque;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};

/// Election timeout. Every input uses up the ticks that it takes, so time stands still between two
/// of them: a campaign takes the rest of the election timeout, a heartbeat the time between two
/// checks for a quorum.
const ELECTION_TICKS: u32 = 2;

#[derive(Clone)]
pub struct Member {
    id: NodeId,
    node: Node,
    disk: DiskImage,
    /// The entries that the checkpoint on the disk holds, from the first one on.
    checkpoint: Vec<Entry>,
    /// Writes that were handed out and are not on disk yet, oldest first.
    writing: VecDeque<Persist>,
    applied: Index,
    /// Inputs that changed something since the effects were carried out.
    inputs: usize,
}

/// An input to a member. `M` is a message, or names one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Input<M> {
    /// A message arrives, for the first time or again.
    Deliver(M),
    /// The oldest write gets on disk.
    Sync,
    /// The election timeout ends.
    Campaign,
    /// A client proposes a command to a leader.
    Propose,
    /// A client asks a leader for other members, the n-th time of all.
    Change(usize),
    /// A client asks for a read, the n-th of all.
    Read(usize),
    /// A leader sends heartbeats, and checks whether it hears a quorum.
    Heartbeat,
    /// A leader hears that the connection to a peer broke.
    Disconnect(NodeId),
    /// A checkpoint takes the place of all entries that are applied and on disk.
    Purge,
    /// The member goes on from a checkpoint of another, which is told as an append of all entries
    /// that it holds.
    Install(M),
    /// The driver carries out all effects.
    Settle,
    /// The process dies, and starts again from its disk. Being dead for longer is the same as
    /// messages that take longer. A write that reached the disk without being confirmed is the same
    /// as one whose promises were lost.
    Crash {
        /// Whether the disk holds the latest commit index, which is luck.
        hint: bool,
    },
}

/// The outcome of an input.
pub struct Outcome {
    pub member: Member,
    pub synced: Vec<Persist>,
    pub sent: Vec<Message>,
    pub applied: Vec<Entry>,
    pub reads: Vec<ReadReady>,
}

impl Member {
    /// Creates a member that starts for the first time.
    pub fn new(id: NodeId, bounds: &Bounds) -> Member {
        Member::start(id, DiskImage::default(), Vec::new(), bounds)
    }

    fn start(id: NodeId, disk: DiskImage, checkpoint: Vec<Entry>, bounds: &Bounds) -> Member {
        let config = Config {
            id,
            election_ticks: ELECTION_TICKS,
            heartbeat_ticks: 1,
            silence_ticks_min: None,
            seed: 1,
            pre_vote: bounds.pre_vote,
            check_quorum: bounds.pre_vote,
            append_bytes_max: if bounds.single_entries { 1 } else { 1 << 20 },
            inflight_bytes_max: 1 << 20,
            tail_bytes_max: 1 << 20,
        };
        let mut node = Node::new(config, bounds.first(), disk.restored());
        if bounds.fast_paths {
            node.use_fast_paths();
        }
        let applied = disk.checkpoint.position.index;
        Member { id, node, disk, checkpoint, writing: VecDeque::new(), applied, inputs: 0 }
    }

    pub fn status(&self) -> Status {
        self.node.status()
    }

    pub fn disk(&self) -> &DiskImage {
        &self.disk
    }

    /// Returns the number of writes under way.
    pub fn writes(&self) -> usize {
        self.writing.len()
    }

    /// Returns the log as far as it was handed out: on disk, or on its way there.
    pub fn log(&self) -> Vec<Entry> {
        let mut disk = self.disk.clone();
        self.writing.iter().for_each(|persist| disk.write(persist));
        self.whole_log(disk)
    }

    /// Returns the log as far as it is on disk.
    pub fn log_on_disk(&self) -> Vec<Entry> {
        self.whole_log(self.disk.clone())
    }

    /// Returns the log that a member would find on this disk, with the entries before its base.
    fn whole_log(&self, mut disk: DiskImage) -> Vec<Entry> {
        disk.join_checkpoint();
        let purged = &self.checkpoint[..disk.base.position.index.0 as usize];
        [purged, &disk.entries].concat()
    }

    /// Returns a hash of the state. Members with the same one are in the same state.
    pub fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        self.hash(&mut hasher);
        hasher.finish()
    }

    /// Returns the possible inputs besides messages.
    pub fn inputs<M>(&self, bounds: &Bounds) -> Vec<Input<M>> {
        let Status { role, term, .. } = self.status();
        let mut inputs = vec![Input::Crash { hint: true }];
        if self.disk.commit > Index(0) {
            inputs.push(Input::Crash { hint: false });
        }
        if self.inputs > 0 {
            inputs.push(Input::Settle);
        }
        if !self.writing.is_empty() {
            inputs.push(Input::Sync);
        }
        inputs.extend(bounds.purges.then_some(Input::Purge));
        if role == RoleName::Leader || bounds.fast_paths {
            inputs.extend((0..bounds.reads).map(Input::Read));
        }
        match role {
            RoleName::Leader => {
                inputs.push(Input::Propose);
                inputs.extend((0..bounds.changes.len()).map(Input::Change));
                inputs.extend(bounds.heartbeats.then_some(Input::Heartbeat));
                let peers = bounds.ids().into_iter().filter(|peer| *peer != self.id);
                inputs.extend(peers.map(Input::Disconnect));
            }
            // A pre-candidate that asks again forgets its answers. They might as well be lost.
            RoleName::PreCandidate => {}
            RoleName::Follower | RoleName::Candidate => {
                let allowed = bounds.may_campaign(self.id, term.next());
                inputs.extend(allowed.then_some(Input::Campaign));
            }
        }
        inputs
    }

    /// Returns the outcome of an input; `None` if it cannot happen now.
    ///
    /// # Panics
    /// If a rule is broken that a member can break by itself, or one that the core checks.
    pub fn take(&self, input: &Input<&Message>, bounds: &Bounds) -> Option<Outcome> {
        let mut outcome = Outcome::new(self.clone());
        if !outcome.give(input, bounds) {
            return None;
        }
        if outcome.member.fingerprint() != self.fingerprint() {
            outcome.member.inputs += 1;
        }
        let at_once = matches!(input, Input::Settle | Input::Crash { .. });
        if at_once || outcome.member.inputs >= bounds.inputs_max {
            outcome.settle(bounds);
        }
        // Each copy of a follower's request may begin another round.
        if outcome.member.node.read_round().is_some_and(|round| round > bounds.reads as u64) {
            return None;
        }
        outcome.member.check();
        Some(outcome)
    }

    /// Lets the election timeout end. Returns false if the member does not campaign, because it
    /// waits for its disk.
    fn campaign(&mut self) -> bool {
        let before = self.status();
        // Voters that are being replaced wait two more, and each term may have doubled the timeout.
        (0..(4 * ELECTION_TICKS) << before.term.0).any(|_| {
            self.node.tick();
            let now = self.status();
            now.term > before.term || now.role != before.role
        })
    }

    /// Goes on from a checkpoint. Returns false if that leads no further.
    fn install(&mut self, checkpoint: &Message) -> bool {
        let Body::Append { entries, .. } = &checkpoint.body else { return false };
        let membership = named_members(entries);
        let base = LogBase { position: last(entries), membership, ..LogBase::default() };
        let is_installed = self.node.install(base.clone());
        if is_installed {
            self.applied = base.position.index;
            self.disk.checkpoint = base;
            self.checkpoint.clone_from(entries);
        }
        is_installed
    }

    /// Queues a write. One that holds only promises is joined to the one before it, as a driver may
    /// do.
    fn write(&mut self, persist: Persist) {
        match self.writing.back_mut() {
            Some(last) if holds_nothing(&persist) => {
                last.ticket = persist.ticket;
                for promise in persist.then_send {
                    if !last.then_send.contains(&promise) {
                        last.then_send.push(promise);
                    }
                }
            }
            _ => self.writing.push_back(persist),
        }
    }

    fn check(&self) {
        let (log, status) = (self.log(), self.status());
        let durable = log.get(..status.durable.0 as usize);
        let on_disk = durable.is_some_and(|log| self.log_on_disk().starts_with(log));
        assert!(on_disk, "what counts as durable is on disk");
        if self.inputs == 0 {
            assert_eq!(last(&log), status.last, "the log is on disk or on its way there");
        }
    }
}

impl Outcome {
    fn new(member: Member) -> Outcome {
        let (synced, sent) = (Vec::new(), Vec::new());
        Outcome { member, synced, sent, applied: Vec::new(), reads: Vec::new() }
    }

    /// Gives the member an input. Returns false if it cannot happen now.
    fn give(&mut self, input: &Input<&Message>, bounds: &Bounds) -> bool {
        let Member { id, node, disk, checkpoint, .. } = &mut self.member;
        match *input {
            Input::Deliver(message) => node.step(message.clone()),
            Input::Sync => self.sync(),
            Input::Campaign => return self.member.campaign(),
            Input::Propose => {
                let payload = Bytes::from(format!("n{id}"));
                return node.propose(vec![payload]).is_ok();
            }
            Input::Change(n) => {
                let (voters, learners) = bounds.changes[n];
                return node.change_members(ids(voters), ids(learners)).is_ok();
            }
            Input::Read(n) => return node.read(ReadId(n as u64)).is_ok(),
            Input::Heartbeat => (0..ELECTION_TICKS).for_each(|_| node.tick()),
            Input::Disconnect(peer) => node.disconnected(peer),
            Input::Purge => {
                let before = disk.base.position.index;
                let base = node.purge(Index(u64::MAX));
                let held = disk.checkpoint.position.index;
                let is_new =
                    |entry: &&Entry| held < entry.at.index && entry.at.index <= base.position.index;
                checkpoint.extend(disk.entries.iter().filter(is_new).cloned());
                disk.purge(base);
                return disk.base.position.index > before;
            }
            Input::Install(message) => return self.member.install(message),
            Input::Settle => {}
            Input::Crash { hint } => {
                let commit = if hint { disk.commit } else { Index(0) };
                let mut disk = DiskImage { commit, ..disk.clone() };
                disk.join_checkpoint();
                let checkpoint = std::mem::take(checkpoint);
                self.member = Member::start(*id, disk, checkpoint, bounds);
            }
        }
        true
    }

    /// Carries out effects until there are none.
    fn settle(&mut self, bounds: &Bounds) {
        self.member.inputs = 0;
        loop {
            let ready = self.member.node.ready();
            let oldest = self.member.writing.front();
            if !ready.is_empty() {
                self.carry_out(ready);
            } else if oldest.is_some_and(|oldest| bounds.prompt_disks() || holds_nothing(oldest)) {
                self.sync();
            } else {
                return;
            }
        }
    }

    fn carry_out(&mut self, ready: Ready) {
        let member = &mut self.member;
        for message in ready.messages {
            check_claim(&message, &member.disk);
            self.sent.push(message);
        }
        if let Some(persist) = ready.persist {
            member.write(persist);
        }
        for fetch in ready.fetches {
            let wanted = fetch.from.prev().0 as usize..fetch.to.0 as usize;
            let entries = member
                .log_on_disk()
                .get(wanted)
                .map(<[_]>::to_vec)
                .expect("what is fetched is on disk");
            member.node.fetched(fetch, entries);
        }
        for entry in ready.committed {
            assert_eq!(entry.at.index, member.applied.next(), "applied in order, each index once");
            member.applied = entry.at.index;
            self.applied.push(entry);
        }
        self.reads.extend(ready.reads);
    }

    fn sync(&mut self) {
        let member = &mut self.member;
        let persist = member.writing.pop_front().expect("a write is under way");
        member.disk.write(&persist);
        member.node.persisted(persist.ticket);
        for message in &persist.then_send {
            check_claim(message, &member.disk);
            self.sent.push(message.clone());
        }
        self.synced.push(persist);
    }
}

impl Hash for Member {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Member { id, node, disk, checkpoint, writing, applied, inputs } = self;
        (id, node, disk, checkpoint, applied, inputs).hash(state);
        // The numbers of writes ascend by one: their order says everything.
        for persist in writing {
            let Persist { ticket: _, hard_state, restart_after, entries, .. } = persist;
            (hard_state, restart_after, entries).hash(state);
            (persist.completes_log, persist.commit, &persist.then_send).hash(state);
        }
    }
}

impl<M: fmt::Display> fmt::Display for Input<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Input::Deliver(message) => write!(f, "deliver {message}"),
            Input::Sync => write!(f, "sync"),
            Input::Campaign => write!(f, "campaign"),
            Input::Propose => write!(f, "propose"),
            Input::Change(n) => write!(f, "change {n}"),
            Input::Read(n) => write!(f, "read {n}"),
            Input::Heartbeat => write!(f, "heartbeat"),
            Input::Disconnect(peer) => write!(f, "disconnect {peer}"),
            Input::Purge => write!(f, "purge"),
            Input::Install(checkpoint) => write!(f, "install {checkpoint}"),
            Input::Settle => write!(f, "settle"),
            Input::Crash { hint: true } => write!(f, "crash, restart"),
            Input::Crash { hint: false } => write!(f, "crash, restart without a commit index"),
        }
    }
}

/// Returns whether a write carries only promises.
pub fn holds_nothing(persist: &Persist) -> bool {
    let is_restart = persist.restart_after.is_some();
    persist.hard_state.is_none() && persist.entries.is_empty() && !is_restart
}

fn last(log: &[Entry]) -> Position {
    log.last().map_or(Position::ORIGIN, |entry| entry.at)
}

/// Checks that the disk holds what a message claims when it leaves.
fn check_claim(message: &Message, disk: &DiskImage) {
    let HardState { term, vote } = disk.hard_state;
    let voted = |id| term > message.term || (term, vote) == (message.term, Some(id));
    let holds = match message.body {
        Body::VoteReply { granted: true, .. } => voted(message.to),
        Body::Vote { last: claimed, .. } => voted(message.from) && claimed <= disk.last_position(),
        Body::Appended { matched } => term >= message.term && matched <= disk.last(),
        _ => true,
    };
    assert!(holds, "what a message claims is on disk when it leaves: {message}");
}

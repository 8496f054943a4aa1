//! A member whose disk work completes at once, under random writes, and its archive.

use crate::bucket::Bucket;
use archive::{
    Archive, Catalog, Health, History, Keys, Loaded, Member as _, Point, Query, Schedule,
    UploadStatus,
};
use futures_util::future::LocalBoxFuture;
use proto::etcdserverpb as pb;
use raft::{Index, NodeId, Term};
use replica::*;
use splitmix64::{SplitMix64, test_seed};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use store::{Revision, View};
use tokio::time::{Instant, sleep};
use wal::{Identity, Lockable, MemoryDisk};
use wire::log::{AuthChange, auth_change::Action};

pub const TICK: Duration = MemoryMember::TICK;
pub const SCHEDULE: Schedule = Schedule {
    interval: Duration::from_secs(1),
    retention: None,
    bases_min: 1,
    verify_interval: Duration::from_secs(3600),
    reread_interval: Duration::from_secs(3600),
    merged_seconds: 300,
    finish_timeout: Duration::from_secs(2),
    base_bytes_min: 100_000,
    segment_bytes_max: 20_000,
};
const IDENTITY: Identity = Identity { cluster: 0xc1, member: 1 };
const EPOCH: Duration = Duration::from_secs(1_700_000_000);

thread_local! {
    static CHECKPOINT_BYTES: Cell<usize> = const { Cell::new(30_000) };
    static BEGAN: Cell<Instant> = Cell::new(Instant::now());
    static RANDOM: RefCell<SplitMix64> = RefCell::new(SplitMix64::new(test_seed()));
}

/// Restarts the random numbers and the clock.
pub fn begin_run(seed: u64) {
    RANDOM.set(SplitMix64::new(seed));
    BEGAN.set(Instant::now());
}

/// Returns the Unix time by a right clock.
pub fn true_time() -> Duration {
    EPOCH + BEGAN.get().elapsed()
}

pub fn below(bound: u64) -> u64 {
    RANDOM.with_borrow_mut(|random| random.below(bound))
}

/// The hash of the keys and their history, the leases, and the revision of users and roles.
pub type Fingerprint = (u32, Vec<i64>, u64);

pub struct Node {
    pub bucket: Arc<Bucket>,
    pub disk: MemoryDisk,
    files: BackupSource<MemoryDisk>,
    process: RefCell<MemoryMember>,
    pub status: RefCell<UploadStatus>,
    /// The states with each revision, which differ in compactions and leases, and the revision at each second.
    pub states: RefCell<BTreeMap<Revision, Vec<Fingerprint>>>,
    pub seconds: RefCell<BTreeMap<u64, Revision>>,
    /// The seconds by which its clock is ahead.
    pub skew: Cell<i64>,
    pub sent: RefCell<Vec<(NodeId, PeerMessage)>>,
    pub keys: RefCell<Keys>,
    pub base_request: Cell<Option<Index>>,
    requests: Cell<u64>,
    /// The last read that a quorum has confirmed.
    confirmed: Cell<u64>,
}

impl Node {
    pub async fn new() -> Node {
        Node::start(MemoryDisk::default(), Arc::default()).await
    }

    pub async fn restored(dataset: Dataset, bucket: &Arc<Bucket>) -> Node {
        let disk = MemoryDisk::default();
        let (locked, log) = (disk.clone().locked().unwrap(), (IDENTITY, options()));
        found_cluster((&locked, disk.clone()), log, members(1), dataset, Term(1), &mut |_| {
            Ok(true)
        })
        .unwrap();
        drop(locked);
        Node::start(disk, Arc::clone(bucket)).await
    }

    /// Kills the member, and starts it again in a new term.
    pub async fn restart(self) -> Node {
        let Node { bucket, disk, states, seconds, files, process, .. } = self;
        drop((files, process));
        disk.process_died();
        Node { states, seconds, ..Node::start(disk, bucket).await }
    }

    /// Restarts as a member whose log never grows enough for a checkpoint.
    pub async fn restart_without_checkpoints(self) -> Node {
        let usual = CHECKPOINT_BYTES.replace(1 << 30);
        let node = self.restart().await;
        CHECKPOINT_BYTES.set(usual);
        node
    }

    /// Starts a member of a cluster of this size.
    pub fn of_cluster(id: u64, size: u64, disk: MemoryDisk, bucket: Arc<Bucket>) -> Node {
        let (draw, identity) = (1 + below(u64::MAX - 1), Identity { member: id, ..IDENTITY });
        let started = Storage::start(disk.clone(), identity, options(), draw).unwrap();
        let files = BackupSource::new(&started.storage);
        let process = RefCell::new(MemoryMember::new(config(id, size, draw), started));
        let (status, states, seconds, skew, sent, keys, base_request, requests, confirmed) =
            Default::default();
        Node {
            bucket,
            disk,
            files,
            process,
            status,
            states,
            seconds,
            skew,
            sent,
            keys,
            base_request,
            requests,
            confirmed,
        }
    }

    /// Starts a sole member.
    pub async fn start(disk: MemoryDisk, bucket: Arc<Bucket>) -> Node {
        let node = Node::of_cluster(IDENTITY.member, 1, disk, bucket);
        while !node.state().has_quorum || node.state().cluster.feature_level < FeatureLevel::TIMES {
            node.handle(Input::Tick);
        }
        node.note_state();
        node
    }

    pub fn state(&self) -> ReadState {
        self.process.borrow().replica.read_state()
    }

    pub fn revision(&self) -> Revision {
        self.state().view.revision()
    }

    /// Runs the member and its uploader until `scenario` ends, which kills the uploader.
    pub async fn upload<T>(&self, schedule: Schedule, scenario: impl Future<Output = T>) -> T {
        tokio::select! {
            biased;
            () = archive::run_backup(self, schedule, Box::pin(std::future::pending())) => unreachable!(),
            result = scenario => result,
        }
    }

    /// Lets ticks pass, each with this many random writes.
    pub async fn run(&self, ticks: u64, writes: u64) {
        for _ in 0..ticks {
            let second = self.unix_time().as_secs();
            sleep(TICK).await;
            self.read_clock();
            if self.unix_time().as_secs() > second {
                self.seconds.borrow_mut().insert(second + 1, self.revision());
                self.handle(Input::Second(second + 1));
            }
            self.handle(Input::Tick);
            (0..writes).for_each(|_| self.write());
        }
    }

    /// Waits without writes until the member's state can be restored.
    pub async fn drain(&self) {
        for _ in 0..3000 {
            self.run(1, 0).await;
            let status = self.status.borrow();
            if status.health(SCHEDULE.interval) == Health::Running
                && status.index == self.state().status.applied
            {
                return;
            }
        }
        panic!("the uploader does not catch up: {:?}", self.status.borrow());
    }

    pub fn history(&self) -> History {
        Archive::in_store(self.bucket.clone())
            .with_keys(self.keys.borrow().clone())
            .history(&self.status.borrow().history)
    }

    /// Restores a point, and checks that it is the state that the member had at its revision.
    pub async fn restore(&self, point: Point) -> io::Result<Revision> {
        let Dataset { store, auth, .. } = load(&self.history(), point).await?.dataset;
        let found = fingerprint(&store.view(), &auth);
        assert!(self.states.borrow()[&store.revision()].contains(&found), "{point:?}");
        Ok(store.revision())
    }

    pub async fn verify(&self) -> io::Result<Vec<String>> {
        self.history().verify_newest(&mut |_, _, _| {}).await?;
        let found = self.history().verify(&mut |_, _, _| {}).await?;
        if found.faults.is_empty() {
            Ok(found.warnings)
        } else {
            Err(io::Error::other(found.faults.join("; ")))
        }
    }

    pub async fn catalog(&self) -> Catalog {
        self.history().catalog(&mut |_, _, _| {}).await.unwrap()
    }

    /// Returns the cause of a failing backup.
    #[track_caller]
    pub fn failure(&self) -> String {
        match self.status.borrow().health(SCHEDULE.interval) {
            Health::Failing(cause) => cause,
            health => panic!("{health:?}"),
        }
    }

    pub fn read_clock(&self) {
        self.process.borrow_mut().replica.set_next_second(self.unix_time().as_secs() + 1);
    }

    pub fn write(&self) {
        let (key, id) = (format!("key {}", below(300)).into(), 1 + below(3) as i64);
        let proposal = match below(40) {
            0 => {
                let revision = self.revision().0 - below(50) as i64;
                Proposal::new(
                    RequestKind::Compact,
                    &pb::CompactionRequest { revision, physical: false },
                )
            }
            1 => Proposal::new(RequestKind::LeaseRevoke, &pb::LeaseRevokeRequest { id }),
            2..4 => {
                Proposal::new(RequestKind::LeaseGrant, &pb::LeaseGrantRequest { id, ttl: 99_999 })
            }
            4 => {
                let (action, role) = (Action::AddRole.into(), below(1 << 30).to_string());
                Proposal::new(
                    RequestKind::AuthChange,
                    &AuthChange { action, role, ..Default::default() },
                )
            }
            5..8 => {
                let delete = pb::DeleteRangeRequest { key, ..Default::default() };
                Proposal::new(RequestKind::DeleteRange, &delete)
            }
            kind => {
                let (value, lease) =
                    (vec![kind as u8; below(1500) as usize].into(), id * i64::from(kind < 12));
                Proposal::new(
                    RequestKind::Put,
                    &pb::PutRequest { key, value, lease, ..Default::default() },
                )
            }
        };
        self.propose(proposal);
    }

    pub fn propose(&self, proposal: Proposal) {
        self.handle(Input::Propose { request: self.next_request(), proposal });
        self.note_state();
    }

    pub fn next_request(&self) -> RequestId {
        self.requests.update(|last| last + 1);
        RequestId(self.requests.get())
    }

    pub fn raft(&self) -> raft::Status {
        self.process.borrow().replica.status()
    }

    pub fn leads(&self) -> bool {
        self.raft().leader == Some(self.raft().id)
            && self.state().cluster.feature_level >= FeatureLevel::TIMES
    }

    fn note_state(&self) {
        let ReadState { view, cluster, .. } = self.state();
        let state = fingerprint(&view, &cluster.auth);
        self.states.borrow_mut().entry(view.revision()).or_default().push(state);
    }

    pub fn handle(&self, input: Input) {
        let mut process = self.process.borrow_mut();
        let (mut inputs, mut outbox) = (vec![input], Outbox::default());
        while !inputs.is_empty() || outbox.more {
            process.round(inputs, &mut outbox);
            inputs = process.do_disk_work(&mut outbox).unwrap();
        }
        self.sent.borrow_mut().extend(outbox.peers);
        for (request, _) in outbox.replies.iter().filter(|(_, reply)| *reply == Reply::Readable) {
            self.confirmed.update(|last| last.max(request.0));
        }
    }
}

pub async fn load(history: &History, point: Point) -> io::Result<Loaded> {
    history
        .load(Query { point, now: true_time().as_secs(), is_after_fork: false }, &mut |_, _, _| {})
        .await
}

impl archive::Member for Node {
    fn files(&self) -> &dyn replica::BackupFiles {
        &self.files
    }

    fn archive(&self) -> LocalBoxFuture<'_, io::Result<Archive>> {
        Box::pin(async {
            Ok(Archive::in_store(self.bucket.clone()).with_keys(self.keys.borrow().clone()))
        })
    }

    fn cluster(&self) -> u64 {
        IDENTITY.cluster
    }

    fn state(&self) -> Arc<ReadState> {
        Arc::new(Node::state(self))
    }

    fn catch_up(&self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async {
            let before = self.requests.get();
            loop {
                self.handle(Input::Read { request: self.next_request() });
                if self.confirmed.get() > before {
                    return;
                }
                sleep(TICK).await;
            }
        })
    }

    fn send(&self, input: Input) {
        self.handle(input);
    }

    fn take_base_request(&self) -> Option<Index> {
        self.base_request.take()
    }

    fn unix_time(&self) -> Duration {
        let time = true_time();
        Duration::new(time.as_secs().saturating_add_signed(self.skew.get()), time.subsec_nanos())
    }

    fn report(&self, status: &UploadStatus) {
        self.status.replace(status.clone());
    }
}

/// Hashes lengths instead of values, which consist of one repeated byte.
pub fn fingerprint(view: &View, auth: &Auth) -> Fingerprint {
    let mut hash = KvHash::default();
    for (sub_revision, mut change) in view.versions(0).unwrap() {
        if let store::Change::Put(kv) = &mut change {
            kv.version += (kv.value.len() as i64) << 32;
            let value = std::mem::take(&mut kv.value).read(store::Purpose::Scan).unwrap();
            kv.value = value.slice(..value.len().min(1)).into();
        }
        hash.add(sub_revision, &change);
    }
    (hash.value(), view.leases().map(|lease| lease.id.0).collect(), auth.revision())
}

fn options() -> wal::Options {
    wal::Options { segment_bytes: 128 << 10, ..wal::Options::default() }
}

fn members(size: u64) -> Vec<Member> {
    let member = |id| {
        let (name, peer_urls, client_urls) = Default::default();
        Member { id: NodeId(id), name, peer_urls, client_urls, is_learner: false }
    };
    (1..=size).map(member).collect()
}

fn config(id: u64, size: u64, draw: u64) -> Config {
    let base = MemoryMember::config(NodeId(id), members(size), draw);
    Config {
        raft: raft::Config { append_bytes_max: 1 << 16, tail_bytes_max: 1 << 16, ..base.raft },
        known_members: Members::first(members(size)),
        admitted_bytes_max: 1 << 20,
        checkpoint_bytes: CHECKPOINT_BYTES.get(),
        space: SpaceLimits { is_archived: true, ..SpaceLimits::default() },
        ..base
    }
}

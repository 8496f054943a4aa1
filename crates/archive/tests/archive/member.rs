//! A sole member whose disk work completes at once, under random writes, and its archive.

use crate::bucket::Bucket;
use archive::{Archive, Head, History, Leader, Point, Schedule, UploadStatus, Uploader};
use proto::etcdserverpb as pb;
use raft::{NodeId, Term};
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

pub const TICK: Duration = Duration::from_millis(100);
pub const SCHEDULE: Schedule = Schedule {
    interval: Duration::from_secs(1),
    retention: None,
    base_bytes_min: 100_000,
    segment_bytes_max: 20_000,
};
const IDENTITY: Identity = Identity { cluster: 0xc1, member: 1 };
const EPOCH: Duration = Duration::from_secs(1_700_000_000);

thread_local! {
    static BEGAN: Instant = Instant::now();
    static RANDOM: RefCell<SplitMix64> = RefCell::new(SplitMix64::new(test_seed()));
}

pub fn below(bound: u64) -> u64 {
    RANDOM.with_borrow_mut(|random| random.below(bound))
}

/// The hash of the keys and their history, and the leases.
type Fingerprint = (u32, Vec<i64>);

pub struct Node {
    pub bucket: Arc<Bucket>,
    pub disk: MemoryDisk,
    files: BackupSource<MemoryDisk>,
    process: RefCell<Process>,
    pub status: RefCell<UploadStatus>,
    /// The states with each revision, which differ in compactions and leases, and the revision at each second.
    pub states: RefCell<BTreeMap<Revision, Vec<Fingerprint>>>,
    pub seconds: RefCell<BTreeMap<u64, Revision>>,
    requests: Cell<u64>,
}

struct Process {
    replica: Replica,
    writer: DiskWriter<MemoryDisk>,
    reader: DiskReader<MemoryDisk>,
    checkpoints: CheckpointFiles<MemoryDisk>,
}

impl Node {
    pub async fn new() -> Node {
        Node::start(MemoryDisk::default(), Arc::default()).await
    }

    pub async fn restored(dataset: Dataset, bucket: &Arc<Bucket>) -> Node {
        let disk = MemoryDisk::default();
        let (locked, log) = (disk.clone().locked().unwrap(), (IDENTITY, options()));
        found_cluster((&locked, disk.clone()), log, members(), dataset, Term(1), &mut |_| Ok(true))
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

    pub async fn start(disk: MemoryDisk, bucket: Arc<Bucket>) -> Node {
        let draw = 1 + below(u64::MAX - 1);
        let Started { storage, checkpoints, restored, .. } =
            Storage::start(disk.clone(), IDENTITY, options(), draw).unwrap();
        let (files, reader) = (BackupSource::new(&storage), DiskReader::new(&storage));
        let (replica, writer) = (Replica::new(config(draw), restored), DiskWriter::new(storage));
        let process = RefCell::new(Process { replica, writer, reader, checkpoints });
        let (status, states, seconds, requests) = Default::default();
        let node = Node { bucket, disk, files, process, status, states, seconds, requests };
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
        let uploader = Uploader::new(self, schedule);
        tokio::select! {
            biased;
            never = uploader.run() => match never {},
            result = scenario => result,
        }
    }

    /// Lets ticks pass, each with this many random writes.
    pub async fn run(&self, ticks: u64, writes: u64) {
        for _ in 0..ticks {
            let second = self.unix_time().as_secs();
            sleep(TICK).await;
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
            if status.has_base
                && status.error.is_none()
                && status.index == self.state().status.applied
            {
                return;
            }
        }
        panic!("the uploader does not catch up: {:?}", self.status.borrow());
    }

    pub fn history(&self) -> History {
        Archive::in_store(self.bucket.clone()).history(&self.status.borrow().history)
    }

    /// Restores a point, and checks that it is the state that the member had at its revision.
    pub async fn restore(&self, point: Point) -> io::Result<Revision> {
        let store = self.history().load(point, &mut |_, _, _| {}).await?.dataset.store;
        let found = fingerprint(&store.view());
        assert!(self.states.borrow()[&store.revision()].contains(&found), "{point:?}");
        Ok(store.revision())
    }

    pub async fn verify(&self) -> io::Result<Vec<String>> {
        Ok(self.history().verify(&mut |_, _, _| {}).await?.warnings)
    }

    fn write(&self) {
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
            4..8 => {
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
        let request = RequestId(self.requests.replace(self.requests.get() + 1));
        self.handle(Input::Propose { request, proposal });
        self.note_state();
    }

    fn note_state(&self) {
        let view = self.state().view;
        self.states.borrow_mut().entry(view.revision()).or_default().push(fingerprint(&view));
    }

    fn handle(&self, input: Input) {
        let Process { replica, writer, reader, checkpoints } = &mut *self.process.borrow_mut();
        let (mut inputs, mut outbox) = (vec![input], Outbox::default());
        while !inputs.is_empty() || outbox.more {
            replica.handle(inputs.drain(..), &mut outbox);
            outbox.persists.drain(..).for_each(|persist| writer.push(persist));
            outbox.release.take().into_iter().for_each(|release| writer.release(release));
            while writer.begin() {
                inputs.extend(writer.finish().unwrap().map(|done| Input::Persisted(done.ticket)));
            }
            for work in outbox.checkpoints.drain(..) {
                let event = checkpoints.carry_out(work, &mut |_| Ok(false)).unwrap();
                inputs.extend(event.map(Input::Checkpoints));
            }
            inputs.extend(outbox.fetches.drain(..).flat_map(|fetch| reader.fetch(fetch).unwrap()));
        }
    }
}

impl Leader for Node {
    type Disk = MemoryDisk;

    fn files(&self) -> &BackupSource<MemoryDisk> {
        &self.files
    }

    async fn archive(&self) -> io::Result<Archive> {
        Ok(Archive::in_store(self.bucket.clone()))
    }

    async fn head(&self) -> Head {
        let ReadState { status, view, logs, cluster, .. } = self.state();
        let (lineage, was_archived) = (logs.lineage.clone(), cluster.archived.0 > 0);
        Head {
            cluster: IDENTITY.cluster,
            index: status.applied,
            revision: view.revision(),
            lineage,
            was_archived,
        }
    }

    async fn catch_up(&self) {}

    fn request_checkpoint(&self) {
        self.handle(Input::CheckpointWanted);
    }

    fn unix_time(&self) -> Duration {
        EPOCH + BEGAN.with(Instant::elapsed)
    }

    fn report(&self, status: &UploadStatus) {
        self.handle(Input::Archived(status.index));
        self.status.replace(status.clone());
    }
}

/// Hashes lengths instead of values, which consist of one repeated byte.
fn fingerprint(view: &View) -> Fingerprint {
    let mut hash = KvHash::default();
    for (sub_revision, mut change) in view.versions(0).unwrap() {
        if let store::Change::Put(kv) = &mut change {
            kv.version += (kv.value.len() as i64) << 32;
            kv.value.truncate(1);
        }
        hash.add(sub_revision, &change);
    }
    (hash.value(), view.leases().map(|lease| lease.id.0).collect())
}

fn options() -> wal::Options {
    wal::Options { segment_bytes: 128 << 10, ..wal::Options::default() }
}

fn members() -> Vec<Member> {
    let (name, peer_urls, client_urls) = Default::default();
    vec![Member { id: NodeId(IDENTITY.member), name, peer_urls, client_urls, is_learner: false }]
}

fn config(draw: u64) -> Config {
    let raft = raft::Config {
        id: NodeId(IDENTITY.member),
        election_ticks: 6,
        heartbeat_ticks: 2,
        seed: draw,
        pre_vote: true,
        check_quorum: true,
        append_bytes_max: 1 << 16,
        inflight_bytes_max: 1 << 20,
        tail_bytes_max: 1 << 16,
    };
    Config {
        raft,
        boot_id: draw,
        members: members(),
        known_members: Members::first(members()),
        tick: TICK,
        request_ticks_max: 20,
        admitted_bytes_max: 1 << 20,
        budget: RoundBudget::default(),
        cost_limits: store::CostLimits::default(),
        checkpoint_bytes: 30_000,
        space: SpaceLimits { is_archived: true, ..SpaceLimits::default() },
        feature_level: FeatureLevel::LATEST,
    }
}

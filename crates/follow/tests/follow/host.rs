//! The traits of the crate `follow`, implemented on the simulated world.

use crate::cluster::{self, Cluster, Entry, Side};
use crate::connection::SimConnection;
use crate::world::{World, ms};
use bytes::Bytes;
use follow::{Absent, Contact, Error, Host, Member, Scratch, Settings, State};
use prost::Message as _;
use replica::{Following, RequestKind};
use std::io;
use std::rc::Rc;
use std::sync::Mutex;
use tokio::time::timeout;
use tonic::{Code, Status};
use wire::checkpoint::RequestSizes;
use wire::log::FollowChange;

/// A member of either cluster.
#[derive(Clone)]
pub struct SimHost {
    pub world: Rc<World>,
    pub side: Side,
    pub member: usize,
    /// Whether it runs an operator's request, whose interactions a trap counts.
    pub is_operator: bool,
}

/// A file in memory. It has a lock only because `snapshot::Source` must be `Sync`.
#[derive(Default)]
pub struct MemoryFile(Mutex<Vec<u8>>);

impl SimHost {
    pub fn at(world: &Rc<World>, side: Side, member: usize) -> SimHost {
        SimHost { world: Rc::clone(world), side, member, is_operator: false }
    }

    pub fn cluster(&self) -> &Cluster {
        self.world.cluster(self.side)
    }

    pub fn own(&self) -> &cluster::Member {
        &self.cluster().members[self.member]
    }

    /// Returns a member of the other cluster.
    pub fn opposite(&self, member: usize) -> SimHost {
        SimHost::at(&self.world, self.side.other(), member)
    }

    /// Returns whether the cluster follows another, or is about to because of this member's flag.
    pub fn needs_source(&self) -> bool {
        let state = self.own().published.borrow();
        let is_unused = || state.is_unused();
        state.following().follows() || !self.urls().is_empty() && is_unused()
    }

    /// Commits an entry, and waits until this member has applied it. Returns the revision after
    /// it, or the reason why it changed nothing.
    pub async fn commit(&self, entry: Entry) -> Result<Result<i64, Status>, Status> {
        let append = |host: &SimHost| (host.world.commit(host.side, entry), host.cluster().len());
        let (outcome, len) = self.at_quorum(append).await?;
        self.reach(len).await.map(|()| outcome)
    }

    /// Waits until this member has applied so many entries.
    async fn reach(&self, len: usize) -> Result<(), Status> {
        let member = self.own();
        let applied = timeout(ms(7000), member.until(|| member.applied.get() >= len));
        applied.await.map_err(|_| Status::unavailable("the member is behind"))
    }
}

impl Member for SimHost {
    fn state(&self) -> State {
        self.own().published.borrow().clone()
    }

    fn clock_revision(&self) -> i64 {
        self.world.clock_revision()
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) -> State {
        let member = self.own();
        member.until(|| holds(&member.published.borrow())).await;
        self.state()
    }

    async fn catch_up(&self) -> Result<(), Status> {
        self.reach(self.at_quorum(|host| host.cluster().len()).await?).await
    }

    async fn propose(&self, kind: RequestKind, request: Bytes) -> Result<bool, Status> {
        let step = FollowChange::decode(request).unwrap().step.unwrap();
        assert_eq!(kind, Following::kind_of(&step), "the source has no quotas or rates");
        match self.commit(Entry::Follow(step)).await? {
            Err(status) if status.code() != Code::Aborted => Err(status),
            outcome => Ok(outcome.is_ok()),
        }
    }
}

impl Host for SimHost {
    type Connection = SimConnection;
    type Scratch = MemoryFile;

    fn cluster_id(&self) -> u64 {
        self.cluster().id.get()
    }

    fn urls(&self) -> &[String] {
        self.own().flag.get()
    }

    fn settings(&self) -> Settings {
        let limits = RequestSizes { bytes: u64::MAX, txn_ops: u64::MAX };
        Settings { can_relay: true, may_log_in_anywhere: true, limits, ..Settings::default() }
    }

    fn contact(&self) -> Contact {
        if self.world.has_pair() { self.probed_contact() } else { Contact::default() }
    }

    fn note_rival(&self, number: usize, obstacle: Option<String>) {
        self.own().of_rivals.borrow_mut().insert(number, obstacle);
    }

    fn has_relayed(&self, _: u64) -> bool {
        false
    }

    async fn connect(&self, url: &str) -> Result<SimConnection, Status> {
        // A restored cluster watches its predecessor, whose addresses it may have taken. It gives up
        // on itself as on a silent server.
        if self.world.has_pair() && self.side.urls().iter().any(|own| own == url) {
            return Err(Status::unavailable("this is the member's own cluster"));
        }
        Ok(SimConnection::new(self, url))
    }

    fn scratch(&self, bytes: u64) -> io::Result<MemoryFile> {
        if self.cluster().full_disk.is_running() {
            self.world.reach("no space for a temporary file");
            return Err(io::ErrorKind::StorageFull.into());
        }
        // Only the spool does not know the length of its file.
        if bytes == 0 {
            self.world.reach("events are spooled to a file");
        }
        Ok(MemoryFile::default())
    }

    async fn save_keys(&self, name: &str, mut keys: Absent<'_>) -> Result<(), Error> {
        if self.cluster().full_disk.is_running() {
            return Err(io::Error::from(io::ErrorKind::StorageFull).into());
        }
        let mut file = Vec::new();
        while let Some(kv) = keys.next().await {
            file.push(kv.key);
        }
        self.cluster().saved.borrow_mut().insert((self.member, name.to_owned()), file);
        Ok(())
    }

    fn secret(&self) -> io::Result<Bytes> {
        Ok(self.world.below(u64::MAX).to_le_bytes().repeat(4).into())
    }
}

impl snapshot::Source for MemoryFile {
    fn bytes(&self) -> io::Result<u64> {
        Ok(self.0.lock().unwrap().len() as u64)
    }

    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
        let file = self.0.lock().unwrap();
        io::Read::read_exact(&mut file.get(offset as usize..).unwrap_or_default(), buffer)
    }
}

impl Scratch for MemoryFile {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut file = self.0.lock().unwrap();
        assert_eq!(offset, file.len() as u64, "temporary files are written in order");
        file.extend_from_slice(bytes);
        Ok(())
    }
}

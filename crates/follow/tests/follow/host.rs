//! The traits of the crate `follow`, implemented on the simulated world.

use crate::cluster::Entry;
use crate::connection::SimConnection;
use crate::world::{World, ms};
use bytes::Bytes;
use follow::{Host, Member, Scratch, State};
use prost::Message as _;
use replica::RequestKind;
use std::io;
use std::rc::Rc;
use std::sync::{LazyLock, Mutex};
use tokio::time::timeout;
use tonic::Status;
use wire::log::FollowChange;

static URLS: LazyLock<[String; 2]> = LazyLock::new(|| ["first", "second"].map(String::from));

/// A member of the follower.
#[derive(Clone)]
pub struct SimHost {
    pub world: Rc<World>,
    pub member: usize,
    /// Whether it runs an operator's request, whose interactions a trap counts.
    pub is_operator: bool,
}

/// A file in memory. It has a lock only because `snapshot::Source` must be `Sync`.
#[derive(Default)]
pub struct MemoryFile(Mutex<Vec<u8>>);

impl SimHost {
    pub fn new(world: &Rc<World>, member: usize) -> SimHost {
        SimHost { world: Rc::clone(world), member, is_operator: false }
    }

    /// Commits an entry, and waits until this member has applied it. Returns the revision after
    /// it, or the reason why it changed nothing.
    pub async fn commit(&self, entry: Entry) -> Result<Result<i64, Status>, Status> {
        let append = |world: &World| (world.commit(entry), world.cluster.len());
        let (outcome, len) = self.at_quorum(append).await?;
        self.reach(len).await.map(|()| outcome)
    }

    /// Waits until this member has applied so many entries.
    async fn reach(&self, len: usize) -> Result<(), Status> {
        let member = &self.world.cluster.members[self.member];
        let applied = timeout(ms(7000), member.until(|| member.applied.get() >= len));
        applied.await.map_err(|_| Status::unavailable("the member is behind"))
    }
}

impl Member for SimHost {
    fn state(&self) -> State {
        self.world.cluster.members[self.member].published.borrow().clone()
    }

    async fn until(&self, holds: impl Fn(&State) -> bool) -> State {
        let member = &self.world.cluster.members[self.member];
        member.until(|| holds(&member.published.borrow())).await;
        self.state()
    }

    async fn catch_up(&self) -> Result<(), Status> {
        self.reach(self.at_quorum(|world| world.cluster.len()).await?).await
    }

    async fn propose(&self, kind: RequestKind, request: Bytes) -> Result<bool, Status> {
        assert_eq!(kind, RequestKind::Follow, "the source has no quotas or rates");
        let step = FollowChange::decode(request).unwrap().step.unwrap();
        Ok(self.commit(Entry::Follow(step)).await?.is_ok())
    }
}

impl Host for SimHost {
    type Connection = SimConnection;
    type Scratch = MemoryFile;

    fn cluster_id(&self) -> u64 {
        0xf0
    }

    fn urls(&self) -> &[String] {
        &*URLS
    }

    fn settings(&self) -> follow::Settings {
        let limits = wire::checkpoint::RequestSizes { bytes: u64::MAX, txn_ops: u64::MAX };
        follow::Settings { limits, ..Default::default() }
    }

    fn contact(&self) -> follow::Contact {
        follow::Contact::default()
    }

    fn has_relayed(&self, _: u64) -> bool {
        false
    }

    async fn connect(&self, url: &str) -> Result<SimConnection, Status> {
        let member = URLS.iter().position(|it| it == url).unwrap();
        Ok(SimConnection { host: self.clone(), member })
    }

    fn scratch(&self, bytes: u64) -> io::Result<MemoryFile> {
        // Only the spool does not know the length of its file.
        if bytes == 0 {
            self.world.reach("events are spooled to a file");
        }
        Ok(MemoryFile::default())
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

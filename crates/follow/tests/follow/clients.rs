//! Clients of a follower's relay, clients that have stayed at the source, and clients of a pair.

use crate::cluster::{Entry, SIDES, Side};
use crate::host::SimHost;
use crate::machine::{Operation, Request};
use crate::world::{World, ms};
use bytes::Bytes;
use follow::Member as _;
use std::cell::Cell;
use std::rc::Rc;
use store::{Command, Compact, DeleteRange, LeaseGrant, LeaseId, LeaseRevoke, Op, Put, Txn};
use tokio::task::JoinHandle;
use tokio::time::sleep;
use tonic::Status;

const KEYS: u64 = 8;
const LEASES: u64 = 3;
const LONG_VALUE_BYTES: usize = 180 << 10;

impl World {
    /// Starts a client that pauses for less than so long between requests, and hardly at all during
    /// a cutover. A quarter of its requests go directly to the source.
    pub fn start_client(self: &Rc<World>, pause_ms_max: u64, adds_users: bool) -> JoinHandle<()> {
        let world = Rc::clone(self);
        self.spawn(async move {
            loop {
                let request = world.any_request(adds_users);
                if world.one_in(4) {
                    let _ = world.execute_at_source(&request);
                } else {
                    let _ = world.send(world.any_member(), request).await;
                }
                let is_hurried = world.trap.borrow().is_cutting_over && !world.one_in(10);
                sleep(ms(1 + world.below(if is_hurried { 8 } else { pause_ms_max }))).await;
            }
        })
    }

    /// Starts a client that sends each request to any member of either cluster, and does not wait.
    pub fn start_client_of_pair(self: &Rc<World>, pause_ms_max: u64) -> JoinHandle<()> {
        let world = Rc::clone(self);
        self.spawn(async move {
            loop {
                let host = SimHost::at(&world, world.pick(&SIDES), world.any_member());
                let request = world.any_request(true);
                if !host.own().down.is_running() {
                    host.spawn(async move |host| serve_in_pair(&host, request).await);
                }
                let is_hurried = world.trap.borrow().is_cutting_over && !world.one_in(10);
                sleep(ms(1 + world.below(if is_hurried { 8 } else { pause_ms_max }))).await;
            }
        })
    }

    /// Sends a request to a member, and checks its acknowledgement.
    pub fn send(
        self: &Rc<World>,
        member: usize,
        request: Request,
    ) -> JoinHandle<Result<(), Status>> {
        SimHost::at(self, Side::B, member).spawn(async move |host| {
            let before = host.world.rules.borrow().acknowledged;
            let revision = serve(&host, &request).await?;
            host.world.check_acknowledgement(&request, revision, before);
            Ok(())
        })
    }

    /// Makes so many random requests directly at the source.
    pub fn write_at_source(&self, count: u64) {
        (0..count).for_each(|_| _ = self.execute_at_source(&self.any_request(true)));
    }

    /// Compacts the source, up to so many revisions before its current one.
    pub fn compact_source(&self, kept_revisions: u64) {
        let revision = self.source.borrow().machine.revision() - kept_revisions as i64;
        let compact = Command::Compact(Compact { revision: revision.max(1) });
        self.trace(format_args!("{compact:?}"));
        let _ = self.execute_at_source(&self.request(Operation::Write(compact)));
    }

    /// Executes a command directly at the source, which must accept it.
    pub fn command_source(&self, command: Command) {
        self.execute_at_source(&self.request(Operation::Write(command))).unwrap();
    }

    pub fn request(&self, operation: Operation) -> Request {
        Request { id: self.rules.borrow_mut().next_id(), operation }
    }

    /// Returns a put of a value that is unique in the run.
    pub fn put(&self, key: Bytes) -> Put {
        let id = self.rules.borrow_mut().next_id();
        let is_long = self.long_values.get() > 0 && self.one_in(2);
        self.long_values.set(self.long_values.get() - u64::from(is_long));
        let padding = vec![0; if is_long { LONG_VALUE_BYTES } else { 0 }];
        Put { key, value: [id.to_string().as_bytes(), &padding].concat().into(), ..Put::default() }
    }

    pub fn any_request(&self, adds_users: bool) -> Request {
        let key = |n: u64| Bytes::from(format!("k{}", n % KEYS));
        let (n, id) = (self.below(KEYS), LeaseId(1 + self.below(LEASES) as i64));
        let delete = |key, range_end| DeleteRange { key, range_end, prev_kv: false };
        let command = match self.below(20) {
            0 if adds_users => return self.request(Operation::AddUser),
            0..3 => return self.request(Operation::Read),
            3..5 => Command::LeaseGrant(LeaseGrant { id, ttl: 2 + self.below(100) as i64 }),
            5 => Command::LeaseRevoke(LeaseRevoke { id }),
            6..8 => Command::DeleteRange(delete(key(n), key(n + 3))),
            8..12 => {
                let (first, second) = (self.put(key(n)), self.put(key(n + 2)));
                let deletion = Op::DeleteRange(delete(key(n + 1), Bytes::new()));
                let success = vec![Op::Put(first), deletion, Op::Put(second)];
                Command::Txn(Txn { success, ..Txn::default() })
            }
            12..16 => Command::Put(Put { lease: id, ..self.put(key(n)) }),
            _ => Command::Put(self.put(key(n))),
        };
        self.request(Operation::Write(command))
    }
}

/// Serves a request as a member with `--follow-relay` does. Returns the revision of the response.
async fn serve(host: &SimHost, request: &Request) -> Result<i64, Status> {
    let sends = Cell::new(0);
    let send = || {
        sends.set(sends.get() + 1);
        let request = request.clone();
        host.at_source(move |world| world.execute_at_source(&request))
    };
    let changes_users = matches!(request.operation, Operation::AddUser);
    if let Some(revision) = follow::relay(host, changes_users, send).await? {
        if sends.get() > 1 {
            host.world.reach("refused write succeeds at the source");
        }
        return Ok(revision);
    }
    let state = host.state();
    if matches!(request.operation, Operation::Read) && state.following().is_primary() {
        return Ok(state.store.revision().0);
    }
    let revision = host.commit(Entry::Client(request.clone())).await??;
    if sends.get() > 0 {
        host.world.reach("refused write succeeds locally");
    }
    Ok(revision)
}

/// Serves a request at a member of a pair, which relays it if its cluster has turned that on.
async fn serve_in_pair(host: &SimHost, request: Request) -> Result<i64, Status> {
    let commit = async |host: SimHost, request| host.commit(Entry::Client(request)).await?;
    let send = || {
        let request = request.clone();
        host.at_opposite(host.world.any_member(), async move |it| commit(it, request).await)
    };
    let changes_users = matches!(request.operation, Operation::AddUser);
    if follow::status(host).is_relaying
        && let Some(revision) = follow::relay(host, changes_users, send).await?
    {
        host.world.reach("request is relayed to the successor");
        return Ok(revision);
    }
    commit(host.clone(), request).await
}

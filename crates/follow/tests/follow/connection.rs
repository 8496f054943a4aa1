//! A member's connection to its source, and the balancer that it may pass.

use crate::cluster::MEMBERS;
use crate::host::SimHost;
use crate::streams::SimStream;
use crate::world::World;
use bytes::Bytes;
use follow::Connection;
use tonic::Status;

pub struct SimConnection {
    pub host: SimHost,
    /// The member of the source that its URL names.
    pub member: usize,
}

/// The choice of the source's member that serves a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// The member that the URL names.
    Direct,
    /// Each member in turn. The number counts the calls.
    RoundRobin(usize),
    Random,
    /// The last member serves the calls of this method, and the first member all others.
    Pinned(&'static str),
}

impl World {
    fn route(&self, named: usize, path: &str) -> usize {
        match self.route.get() {
            Route::Direct => named,
            Route::RoundRobin(calls) => {
                self.route.set(Route::RoundRobin(calls + 1));
                calls % MEMBERS
            }
            Route::Random => self.any_member(),
            Route::Pinned(method) if path.ends_with(method) => MEMBERS - 1,
            Route::Pinned(_) => 0,
        }
    }
}

impl Connection for SimConnection {
    type Stream = SimStream;

    async fn call(&self, path: &'static str, request: Bytes) -> Result<Bytes, Status> {
        let (member, is_operator) =
            (self.host.world.route(self.member, path), self.host.is_operator);
        self.host.at_source(move |world| world.serve(member, path, request, is_operator)).await
    }

    async fn open(&self, path: &'static str, request: Bytes, _: bool) -> Result<SimStream, Status> {
        let (member, host) = (self.host.world.route(self.member, path), self.host.clone());
        self.host.at_source(move |_| Ok(SimStream::open(host, member, path, request))).await
    }
}

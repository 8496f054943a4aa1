//! A member's connection to its source, its login, and the balancer that it may pass.

use crate::cluster::{MEMBERS, SIDES, Side};
use crate::host::SimHost;
use crate::network::stopped;
use crate::streams::SimStream;
use crate::world::ms;
use bytes::Bytes;
use follow::Connection;
use std::cell::Cell;
use std::sync::LazyLock;
use tokio::time::Instant;
use tonic::{Code, Status};

/// The URLs of the modelled source, of which the follower knows two.
pub static SOURCE_URLS: LazyLock<[String; 2]> = LazyLock::new(|| ["s0", "s1"].map(String::from));
static CLIENT_URLS: LazyLock<[[String; MEMBERS]; 2]> =
    LazyLock::new(|| SIDES.map(|side| std::array::from_fn(|member| format!("{side:?}{member}"))));

pub struct SimConnection {
    host: SimHost,
    /// The member of the source that its URL names.
    member: usize,
    /// That member's starts, and its cluster's restorations, when the connection began.
    starts: u64,
    restorations: u64,
    token: Cell<Option<Token>>,
}

/// The result of a login at the other cluster.
#[derive(Clone, Copy)]
struct Token {
    epoch: u64,
    expires_at: Instant,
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

impl Side {
    /// Returns the client URLs of this cluster's members.
    pub fn urls(self) -> &'static [String] {
        &CLIENT_URLS[self as usize]
    }
}

impl SimConnection {
    pub fn new(host: &SimHost, url: &str) -> SimConnection {
        let urls = if host.world.has_pair() { host.side.other().urls() } else { &*SOURCE_URLS };
        let member = urls.iter().position(|it| it == url).expect("a member dials only its source");
        let server = host.opposite(member);
        let (starts, restorations) =
            (server.own().starts.get(), server.cluster().restorations.get());
        SimConnection { host: host.clone(), member, starts, restorations, token: Cell::new(None) }
    }

    /// Returns the member that serves the next call. A balancer skips the members that are down.
    fn route(&self, path: &str) -> usize {
        let world = &self.host.world;
        let chosen = match world.route.get() {
            Route::Direct => return self.member,
            Route::RoundRobin(calls) => {
                world.route.set(Route::RoundRobin(calls + 1));
                calls % MEMBERS
            }
            Route::Random => world.any_member(),
            Route::Pinned(method) if path.ends_with(method) => MEMBERS - 1,
            Route::Pinned(_) => 0,
        };
        let members = &world.cluster(self.host.side.other()).members;
        let mut rest = (chosen..chosen + MEMBERS).map(|it| it % MEMBERS);
        rest.find(|it| !members[*it].down.is_running()).unwrap_or(chosen)
    }

    /// Makes a call at the other cluster. If the token has ended, it logs in and repeats the call
    /// once, as the server's connection does.
    async fn call_as_root<T: 'static>(
        &self,
        path: &str,
        serve: impl AsyncFnOnce(SimHost) -> Result<T, Status> + Clone + 'static,
    ) -> Result<T, Status> {
        match self.call_once(path, serve.clone()).await {
            Err(status) if status.code() == Code::Unauthenticated => {
                let token = self.host.at_opposite(self.route("Authenticate"), log_in).await?;
                if self.token.replace(Some(token)).is_some() {
                    self.host.world.reach("token has ended");
                }
                self.call_once(path, serve).await
            }
            result => result,
        }
    }

    async fn call_once<T: 'static>(
        &self,
        path: &str,
        serve: impl AsyncFnOnce(SimHost) -> Result<T, Status> + 'static,
    ) -> Result<T, Status> {
        let (named, token) = (self.host.opposite(self.member), self.token.get());
        let is_direct = self.host.world.route.get() == Route::Direct;
        if is_direct && named.own().starts.get() != self.starts
            || named.cluster().restorations.get() != self.restorations
        {
            return Err(stopped());
        }
        let checked = async move |server: SimHost| {
            let epoch = server.cluster().token_epoch.get();
            if token.is_none_or(|it| it.epoch != epoch || it.expires_at <= Instant::now()) {
                return Err(invalid_token());
            }
            serve(server).await
        };
        self.host.at_opposite(self.route(path), checked).await
    }
}

impl Connection for SimConnection {
    type Stream = SimStream;

    async fn call(&self, path: &'static str, request: Bytes) -> Result<Bytes, Status> {
        if self.host.world.has_pair() {
            return self.call_as_root(path, async move |it| it.serve(path, request).await).await;
        }
        let (member, is_operator) = (self.route(path), self.host.is_operator);
        self.host.at_source(move |world| world.serve(member, path, request, is_operator)).await
    }

    async fn open(&self, path: &'static str, request: Bytes, _: bool) -> Result<SimStream, Status> {
        let host = self.host.clone();
        if host.world.has_pair() {
            let open = async move |it: SimHost| SimStream::open(host, it.member, path, request);
            return self.call_as_root(path, open).await;
        }
        let member = self.route(path);
        self.host.at_source(move |_| SimStream::open(host, member, path, request)).await
    }
}

async fn log_in(server: SimHost) -> Result<Token, Status> {
    let (world, cluster) = (&server.world, server.cluster());
    if cluster.denial.is_running() {
        world.reach("login is denied");
        return Err(Status::invalid_argument(
            "etcdserver: authentication failed, invalid user ID or password",
        ));
    }
    let expires_at = Instant::now() + ms(world.pick(&[12_000, 300_000]));
    Ok(Token { epoch: cluster.token_epoch.get(), expires_at })
}

pub fn invalid_token() -> Status {
    Status::unauthenticated("etcdserver: invalid auth token")
}

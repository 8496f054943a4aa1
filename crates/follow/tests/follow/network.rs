//! Requests to either cluster, which may be delayed or lost in each direction.

use crate::host::SimHost;
use crate::world::{World, ms};
use std::rc::Rc;
use tokio::sync::oneshot;
use tokio::time::{sleep, sleep_until, timeout};
use tonic::Status;

/// The time after which a caller without its own timeout gets an error.
const REQUEST_TIMEOUT_MS: u64 = 7000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    Prompt,
    Slow,
    /// The request takes effect long after its caller has given up.
    Late,
    RequestLost,
    ResponseLost,
}

impl SimHost {
    /// Has the modelled source execute a request, unless it is restored first.
    pub async fn at_source<T: 'static>(
        &self,
        effect: impl FnOnce(&World) -> Result<T, Status> + 'static,
    ) -> Result<T, Status> {
        let restorations = self.world.source.borrow().restorations;
        let effect = async move |host: &SimHost| {
            let is_same = host.world.source.borrow().restorations == restorations;
            if is_same { effect(&host.world) } else { Err(stopped()) }
        };
        self.exchange(|host| !host.own().partition.is_running(), effect).await?
    }

    /// Has a member of the other cluster execute a request, unless it restarts first.
    pub async fn at_opposite<T: 'static>(
        &self,
        member: usize,
        effect: impl AsyncFnOnce(SimHost) -> Result<T, Status> + 'static,
    ) -> Result<T, Status> {
        let server = self.opposite(member);
        let starts = server.own().starts.get();
        let effect = async move |_: &SimHost| {
            if server.own().starts.get() != starts {
                return Err(stopped());
            }
            server.spawn(effect).await.unwrap_or_else(|_| Err(stopped()))
        };
        self.exchange(move |host| host.reaches(member), effect).await?
    }

    /// Returns whether this member's calls arrive at a member of the other cluster.
    pub fn reaches(&self, member: usize) -> bool {
        let server = &self.world.cluster(self.side.other()).members[member];
        ![&self.own().partition, &server.hiding, &server.down].iter().any(|it| it.is_running())
    }

    /// Has this cluster's quorum execute a request, unless the cluster is restored first.
    pub async fn at_quorum<T: 'static>(
        &self,
        effect: impl FnOnce(&SimHost) -> T + 'static,
    ) -> Result<T, Status> {
        let restorations = self.cluster().restorations.get();
        let effect = async move |host: &SimHost| {
            let is_same = host.cluster().restorations.get() == restorations;
            if is_same { Ok(effect(host)) } else { Err(stopped()) }
        };
        self.exchange(|host| host.cluster().has_quorum_with(host.member), effect).await?
    }

    /// Sends a request. It travels in a task of its own, so it outlives a caller that is dropped.
    async fn exchange<T: 'static>(
        &self,
        is_reachable: impl Fn(&SimHost) -> bool + Copy + 'static,
        effect: impl AsyncFnOnce(&SimHost) -> T + 'static,
    ) -> Result<T, Status> {
        let (world, (sender, receiver)) = (&self.world, oneshot::channel());
        world.interact(self.is_operator);
        let fate = self.fate();
        if is_reachable(self) && fate != Fate::RequestLost {
            let arrival = world.disturb(ms(match fate {
                Fate::Slow => world.below(2000),
                Fate::Late => 2500 + world.below(8000),
                _ => 1 + world.below(2),
            }));
            let (host, world) = (self.clone(), Rc::clone(world));
            self.world.spawn(async move {
                sleep_until(arrival).await;
                // A request may have passed a link just before that broke.
                if is_reachable(&host) || world.one_in(2) {
                    let _ = sender.send(effect(&host).await);
                    world.interact_after_effect(host.is_operator);
                }
            });
            let timeout_after = if fate == Fate::Late { 100 } else { REQUEST_TIMEOUT_MS };
            let response = timeout(ms(timeout_after), receiver).await;
            if let Ok(Ok(response)) = response
                && fate != Fate::ResponseLost
            {
                sleep(ms(1)).await;
                if is_reachable(self) {
                    return Ok(response);
                }
            }
        }
        sleep(ms(world.pick(&[5, 5, 300, REQUEST_TIMEOUT_MS]))).await;
        Err(Status::unavailable("no response"))
    }

    fn fate(&self) -> Fate {
        let world = &self.world;
        if self.is_operator && std::mem::take(&mut world.trap.borrow_mut().delays_request) {
            Fate::Late
        } else if world.below(100) < world.mishap_percent.get() {
            world.pick(&[Fate::Slow, Fate::Late, Fate::RequestLost, Fate::ResponseLost])
        } else {
            Fate::Prompt
        }
    }
}

pub fn stopped() -> Status {
    Status::unavailable("the server has stopped")
}

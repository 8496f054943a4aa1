//! The operators' commands, and the procedures that consist of them.

use crate::cluster::Entry;
use crate::host::SimHost;
use crate::machine::Operation;
use crate::world::{World, ms};
use follow::Error;
use proto::follow::RunRequest;
use std::rc::Rc;
use std::time::Duration;
use store::Command;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use wire::checkpoint::following::Phase;
use wire::log::follow_change::Step;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Verify,
    Promote,
    DryRun,
    TakeOver,
    Resume,
}

impl World {
    /// Runs a command at a member, and checks its result. A crash of that member cancels it.
    pub fn order(
        self: &Rc<World>,
        member: usize,
        order: Order,
    ) -> JoinHandle<Result<String, Error>> {
        let host = SimHost { is_operator: true, ..SimHost::new(self, member) };
        let running = Rc::clone(&self.orders);
        self.spawn_at(member, async move {
            let (world, _running) = (&*host.world, running);
            world.trace(format_args!("{order:?} at member {member}"));
            let before = world.before_order();
            let progress = |step, _, _| {
                world.trap.borrow_mut().is_cutting_over |= step == follow::CUTTING_OVER;
            };
            let mut request = RunRequest::default();
            request.is_dry_run = order == Order::DryRun;
            request.set_operation(match order {
                Order::Verify => proto::follow::Operation::Verify,
                Order::Promote | Order::DryRun => proto::follow::Operation::Promote,
                Order::TakeOver => proto::follow::Operation::PromoteWithoutSource,
                Order::Resume => proto::follow::Operation::Resume,
            });
            let result = follow::operate(&host, &request, &progress).await;
            world.trace(format_args!("{order:?} at member {member}: {result:?}"));
            world.trap.borrow_mut().is_cutting_over &= order != Order::Promote;
            world.check_result(order, &result, before);
            result
        })
    }

    /// Takes the way back: fences the promoted cluster, and restores the source from its data.
    pub fn go_back(&self) {
        self.commit(Entry::Follow(Step::Fence(0))).unwrap();
        let (own, mut source) = (self.cluster.committed.borrow(), self.source.borrow_mut());
        source.restore(own.store.copy(), own.auth.clone());
        source.cluster_id += self.below(2);
        self.rules.borrow_mut().begin_era(&own);
        self.source_changed.notify_waiters();
    }

    /// Waits until the follower has the source's revision, and reports no obstacle.
    pub async fn until_current(&self) {
        self.eventually("the follower is current", || self.is_current()).await;
    }

    /// Waits until an entry leaves the follower with a partial copy. Returns false after the limit.
    pub async fn until_partial(&self, limit: Duration) -> bool {
        let partial = self.cluster.until(|following| following.is_copying());
        timeout(limit, partial).await.is_ok()
    }

    /// Ends all mishaps, and waits for the commands that are still running.
    async fn finish_orders(&self) {
        self.mishap_percent.set(0);
        self.trap.take();
        self.eventually("all commands have ended", || Rc::strong_count(&self.orders) == 1).await;
    }

    /// Ends all faults, and waits until no promotion is open, and the fences match its outcome.
    pub async fn settle(&self) {
        self.finish_orders().await;
        sleep_until(self.quiet_at.get() + ms(5)).await;
        self.eventually("a promotion is completed and fenced, or undone and not fenced", || {
            let (following, fences) = (self.cluster.following(), self.source.borrow().fences());
            self.cluster.leader().is_some()
                && match following.phase() {
                    Phase::Primary if following.was_source_lost => true,
                    Phase::Primary => following.source != 0 && !fences.is_empty(),
                    Phase::Following => fences.is_empty() && self.is_current(),
                    Phase::Fenced => true,
                    Phase::Promoting | Phase::TakingOver => false,
                }
        })
        .await;
    }

    /// Promotes a settled follower unless it is primary, and checks that it accepts a write.
    pub async fn complete(self: &Rc<World>) {
        if self.cluster.following().follows() {
            // The leader may take up to 7 s to notice a lost request or a broken watch.
            let deadline = Instant::now() + ms(10_000);
            while let Err(error) = self.order(self.any_member(), Order::Promote).await.unwrap() {
                assert!(Instant::now() < deadline, "a promotion fails without faults: {error}");
                self.reach("promotion without faults is retried");
                sleep(ms(1000)).await;
            }
        }
        if self.cluster.following().is_primary() {
            let put = self.request(Operation::Write(Command::Put(self.put("last".into()))));
            self.send(self.any_member(), put).await.unwrap().unwrap();
        }
    }

    fn is_current(&self) -> bool {
        let (own, source) = (self.cluster.committed.borrow(), self.source.borrow());
        own.following.source != 0
            && own.following.partial.is_none()
            && own.following.obstacle.is_empty()
            && own.revision() == source.machine.revision()
    }
}

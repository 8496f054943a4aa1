//! Shares the time of a network thread among users.
//!
//! The runtime runs each ready task once before it runs any again. So every step of a small user
//! would wait for thousands of tasks of a large one. Here a user's tasks run for about
//! [`USER_SLICE`], and the rest wait for a later *round*, in the order in which they became ready.

use crate::base::limits::{USER_SLICE, USER_SLICE_TASKS};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The number of the user for whom a task runs; `None` while the member has seen no user.
#[derive(Clone, Copy, Debug)]
pub struct TimeShare(pub Option<u64>);

impl TimeShare {
    /// Starts a task that runs within this share.
    pub fn spawn(self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_erased(Box::pin(task));
    }

    /// Has no type parameters, so that it is compiled once.
    fn spawn_erased(self, task: Task) {
        tokio::spawn(within(move || self, task));
    }
}

/// Runs a task within the share that it has at each step, because a login changes that.
pub fn within(share: impl Fn() -> TimeShare, mut task: Task) -> impl Future<Output = ()> {
    let mut ticket = None;
    std::future::poll_fn(move |context| poll_within(share(), &mut ticket, &mut task, context))
}

fn poll_within(
    TimeShare(user): TimeShare,
    ticket: &mut Option<u64>,
    task: &mut Task,
    context: &mut Context<'_>,
) -> Poll<()> {
    let Some(user) = user else { return task.as_mut().poll(context) };
    *ticket = ROUND.with_borrow_mut(|round| round.defer(user, *ticket, context.waker()));
    if ticket.is_some() {
        return Poll::Pending;
    }
    let start = Instant::now();
    let polled = task.as_mut().poll(context);
    ROUND.with_borrow_mut(|round| round.users.entry(user).or_default().spent += start.elapsed());
    polled
}

thread_local! {
    static ROUND: RefCell<Round> = RefCell::default();
}

#[derive(Default)]
struct Round {
    users: BTreeMap<u64, Slice>,
    last_ticket: u64,
    /// The task that begins further rounds. It exists only while others wait.
    driver: Option<JoinHandle<()>>,
}

#[derive(Default)]
struct Slice {
    spent: Duration,
    /// The tasks that wait, by ticket.
    waiting: BTreeMap<u64, Waker>,
}

impl Round {
    /// Queues a task and returns its ticket, unless it may run now. A task that was woken in vain
    /// keeps its ticket, and thereby its place.
    fn defer(&mut self, user: u64, ticket: Option<u64>, waker: &Waker) -> Option<u64> {
        let slice = self.users.entry(user).or_default();
        let ticket = ticket.unwrap_or(self.last_ticket + 1);
        let is_next = slice.waiting.first_key_value().is_none_or(|(first, _)| ticket < *first);
        if is_next && slice.spent < USER_SLICE {
            return None;
        }
        slice.waiting.insert(ticket, waker.clone());
        self.last_ticket = self.last_ticket.max(ticket);
        if self.driver.as_ref().is_none_or(JoinHandle::is_finished) {
            self.driver = Some(tasks::spawn(drive()));
        }
        Some(ticket)
    }

    /// Begins the next round, and returns the tasks that it may have time for.
    fn restart(&mut self) -> Vec<Waker> {
        self.users.retain(|_, slice| !slice.waiting.is_empty());
        let mut woken = Vec::new();
        for slice in self.users.values_mut() {
            slice.spent = Duration::ZERO;
            let first = std::iter::from_fn(|| slice.waiting.pop_first()).take(USER_SLICE_TASKS);
            woken.extend(first.map(|(_, waker)| waker));
        }
        woken
    }
}

async fn drive() {
    loop {
        // The runtime polls its sockets meanwhile.
        tokio::task::yield_now().await;
        let woken = ROUND.with_borrow_mut(Round::restart);
        if woken.is_empty() {
            return;
        }
        woken.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn steps_of_a_small_user_pass_the_tasks_of_a_large_one_which_keep_their_order() {
        const TASKS: usize = USER_SLICE_TASKS + 10;
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let mut order = Vec::new();
        tasks::block_on(&runtime, async {
            let (done, mut finished) = tokio::sync::mpsc::unbounded_channel();
            for number in 0..TASKS {
                let done = done.clone();
                TimeShare(Some(1)).spawn(async move {
                    std::thread::sleep(USER_SLICE);
                    done.send(Some(number)).unwrap();
                });
            }
            TimeShare(Some(2)).spawn(async move {
                for _ in 0..5 {
                    tokio::task::yield_now().await;
                }
                done.send(None).unwrap();
            });
            while finished.recv_many(&mut order, TASKS).await > 0 {}
        });
        assert!(order[..20].contains(&None), "{order:?}");
        assert!(order.into_iter().flatten().eq(0..TASKS));
    }
}

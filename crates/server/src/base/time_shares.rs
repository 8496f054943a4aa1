//! Shares the time of a network thread among users.
//!
//! The runtime runs each ready task once before it runs any again. So every step of a small user
//! would wait for thousands of tasks of a large one. Here a user's tasks run for about
//! [`USER_SLICE`], and the rest wait for a later *round*, in the order in which they became ready.

use crate::base::limits::{USER_DEBT_MAX, USER_SLICE, USER_SLICE_TASKS};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::Pin;
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// A future without its type.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// The number of the user for whom a task runs; `None` while the member has seen no user.
#[derive(Clone, Copy, Debug)]
pub struct TimeShare(pub Option<u64>);

impl TimeShare {
    /// Starts a task that runs within this share.
    pub fn spawn(self, task: impl Future<Output = ()> + Send + 'static) {
        self.spawn_erased(Box::pin(task));
    }

    /// Does some work at once if the user has time left, and otherwise in a task.
    pub fn run(self, work: impl FnOnce() + Send + 'static) {
        let Some(user) = self.0 else { return work() };
        if !ROUND.with_borrow(|round| round.users.get(&user).is_none_or(Slice::is_open)) {
            return self.spawn(async { work() });
        }
        let start = Instant::now();
        work();
        charge(user, start);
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
    charge(user, start);
    polled
}

fn charge(user: u64, since: Instant) {
    ROUND.with_borrow_mut(|round| round.users.entry(user).or_default().spent += since.elapsed());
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
    /// The ticket of the last task that this round has woken, until that task runs.
    last_woken: Option<u64>,
}

impl Slice {
    /// Returns whether there is time for new work, and it would pass no task.
    fn is_open(&self) -> bool {
        self.spent < USER_SLICE && self.waiting.is_empty() && self.last_woken.is_none()
    }
}

impl Round {
    /// Queues a task and returns its ticket, unless it may run now. A task that was woken in vain
    /// keeps its ticket, and thereby its place.
    fn defer(&mut self, user: u64, ticket: Option<u64>, waker: &Waker) -> Option<u64> {
        let slice = self.users.entry(user).or_default();
        slice.last_woken.take_if(|last| Some(*last) == ticket);
        let is_next = |own| slice.waiting.first_key_value().is_none_or(|(first, _)| own < *first);
        if ticket.map_or(slice.is_open(), |own| is_next(own) && slice.spent < USER_SLICE) {
            return None;
        }
        let ticket = ticket.unwrap_or(self.last_ticket + 1);
        slice.waiting.insert(ticket, waker.clone());
        self.last_ticket = self.last_ticket.max(ticket);
        if self.driver.as_ref().is_none_or(JoinHandle::is_finished) {
            self.driver = Some(tasks::spawn(drive()));
        }
        Some(ticket)
    }

    /// Begins the next round, and returns the tasks that it may have time for; `None` if none waits.
    fn restart(&mut self) -> Option<Vec<Waker>> {
        self.users.retain(|_, slice| !slice.waiting.is_empty());
        let mut woken = Vec::new();
        for slice in self.users.values_mut() {
            slice.spent = slice.spent.saturating_sub(USER_SLICE).min(USER_DEBT_MAX);
            slice.last_woken = None;
            let count = if slice.spent < USER_SLICE { USER_SLICE_TASKS } else { 0 };
            for (ticket, waker) in std::iter::from_fn(|| slice.waiting.pop_first()).take(count) {
                slice.last_woken = Some(ticket);
                woken.push(waker);
            }
        }
        (!self.users.is_empty()).then_some(woken)
    }
}

async fn drive() {
    loop {
        // The runtime polls its sockets meanwhile.
        tokio::task::yield_now().await;
        let Some(woken) = ROUND.with_borrow_mut(Round::restart) else { return };
        woken.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_step_costs_later_slices_and_new_work_passes_no_woken_task() {
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        let (_entered, mut round) = (runtime.enter(), Round::default());
        round.users.entry(1).or_default().spent = 3 * USER_SLICE;
        let ticket = round.defer(1, None, Waker::noop());
        assert_eq!([(); 3].map(|()| round.restart().unwrap().len()), [0, 0, 1]);
        assert!(round.defer(1, None, Waker::noop()) > ticket);
        assert_eq!(round.defer(1, ticket, Waker::noop()), None);
    }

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
        assert!(order[..TASKS / 2].contains(&None), "{order:?}");
        assert!(order.into_iter().flatten().eq(0..TASKS));
    }
}

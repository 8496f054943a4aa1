//! Passes the state of the backup to the member, and retries and logs the tasks that fail.

use super::member::Member;
use super::status::{Task, UploadStatus};
use crate::requests::pause_after;
use replica::Input;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// The time between two warnings while a task fails.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The status of a member in one role.
pub(super) struct Reporter<'a> {
    pub(super) member: &'a dyn Member,
    status: RefCell<UploadStatus>,
    warned_at: RefCell<BTreeMap<Task, Instant>>,
}

impl<'a> Reporter<'a> {
    pub(super) fn new(member: &'a dyn Member, is_leader: bool) -> Reporter<'a> {
        let status = UploadStatus {
            is_leader,
            complete_at: is_leader.then(Instant::now),
            ..UploadStatus::default()
        };
        member.report(&status);
        Reporter { member, status: RefCell::new(status), warned_at: RefCell::default() }
    }

    pub(super) fn status(&self) -> UploadStatus {
        self.status.borrow().clone()
    }

    pub(super) fn update(&self, change: impl FnOnce(&mut UploadStatus)) {
        let mut status = self.status.borrow_mut();
        let before = status.index;
        change(&mut status);
        if status.index != before {
            self.member.send(Input::Archived(status.index));
        }
        self.member.report(&status);
    }

    /// Repeats an attempt until it succeeds. The status has its error meanwhile.
    pub(super) async fn retry<T>(
        &self,
        task: Task,
        mut attempt: impl AsyncFnMut() -> io::Result<T>,
    ) -> T {
        let mut retries = 0;
        loop {
            if let Some(result) = self.note(task, attempt().await) {
                return result;
            }
            sleep(pause_after(retries)).await;
            retries += 1;
        }
    }

    /// Reports the result of an attempt.
    pub(super) fn note<T>(&self, task: Task, result: io::Result<T>) -> Option<T> {
        if let Err(error) = &result {
            self.update(|status| _ = status.errors.insert(task, error.to_string()));
            let mut warned_at = self.warned_at.borrow_mut();
            if warned_at.get(&task).is_none_or(|at| at.elapsed() >= WARNING_INTERVAL) {
                warned_at.insert(task, Instant::now());
                warn!(%error, "{}", warning(task));
            }
        } else if self.status.borrow().errors.contains_key(&task) {
            self.update(|status| _ = status.errors.remove(&task));
            info!(?task, "backup resumed");
        }
        result.ok()
    }
}

fn warning(task: Task) -> &'static str {
    match task {
        Task::Entries => "backup failed, so new writes are not archived; retrying",
        Task::Bases => "cannot upload a base to the backup; retrying",
        Task::Survey | Task::Scrub => "cannot verify the backup; retrying",
        Task::Standby => "this member could not continue the backup as the leader",
        Task::Cleanup => {
            "cannot remove expired backups or merge segments, so the archive grows; allow deletes"
        }
    }
}

//! The state that a leader's tasks share while they work on one history.

use super::member::{
    Member, Schedule, confirm_leadership, discarded_at, until_restorable, usable_checkpoint,
};
use super::reporter::Reporter;
use super::status::{Task, UploadStatus};
use super::tail::{self, Listed, Tail};
use crate::history::{Archive, History};
use crate::keys::lacks_key;
use crate::names::{BaseName, DataName, GapName, Name, SegmentName};
use crate::objects::if_intact;
use bytes::Bytes;
use raft::Index;
use replica::FeatureLevel;
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::io;
use store::Revision;
use tokio::sync::Notify;
use tracing::{info, warn};

/// A leader's work on one history. Other tasks change the cells at each wait.
pub(super) struct Uploader<'a> {
    pub(super) member: &'a dyn Member,
    pub(super) reporter: &'a Reporter<'a>,
    pub(super) schedule: Schedule,
    pub(super) history: History,
    tail: Cell<Tail>,
    /// See [`discarded_at`]: its value from before the history was chosen.
    discarded_at: Index,
    /// The length of the newest base's data files, once it was checked or uploaded.
    pub(super) base_bytes: Cell<Option<u64>>,
    /// The length of the entries that this leader has uploaded since.
    pub(super) entry_bytes: Cell<u64>,
    /// Whether the newest base has another key than new objects, or lacks values.
    pub(super) is_base_outdated: Cell<bool>,
    /// The data files that are corrupt, and that the member no longer has.
    pub(super) corrupt: RefCell<BTreeSet<DataName>>,
    /// The data files that the scrub has read since it last began to read all of them.
    pub(super) verified: RefCell<BTreeSet<DataName>>,
    /// Starts a survey early, because the ranges have changed.
    pub(super) survey_due: Notify,
    /// Starts an upload of entries early, because a base waits for it.
    pub(super) upload_due: Notify,
}

impl<'a> Uploader<'a> {
    /// Finds the history that the member's log continues, or begins one.
    pub(super) async fn open(reporter: &'a Reporter<'a>, schedule: Schedule) -> Uploader<'a> {
        let (member, before) = (reporter.member, reporter.status());
        let (complete_at, began) = (before.complete_at, member.unix_time().as_secs());
        let is_broken = before.index > Index(0);
        reporter.update(|status| {
            *status =
                UploadStatus { is_leader: true, is_broken, complete_at, ..UploadStatus::default() }
        });
        let attempt = async || {
            let (discarded, archive) = (discarded_at(member), member.archive().await?);
            let Some((history, tail)) = tail::find(member, &archive).await? else {
                // A standby may begin its copy again meanwhile.
                until_restorable(member).await;
                let discarded = discarded_at(member);
                return Ok((discarded, begin_history(member, &archive, began, is_broken).await?));
            };
            check_key(&history, tail.base, tail.segment).await?;
            Ok((discarded, (history, tail)))
        };
        let (discarded_at, (history, tail)) = reporter.retry(Task::Entries, attempt).await;
        info!(history = history.name(), "this member uploads the backup");
        reporter.update(|status| history.name().clone_into(&mut status.history));
        let uploader = Uploader {
            member,
            reporter,
            schedule,
            history,
            tail: Cell::new(tail),
            discarded_at,
            base_bytes: Cell::default(),
            entry_bytes: Cell::default(),
            is_base_outdated: Cell::default(),
            corrupt: RefCell::default(),
            verified: RefCell::default(),
            survey_due: Notify::new(),
            upload_due: Notify::new(),
        };
        uploader.change_tail(|_| {});
        uploader
    }

    pub(super) fn tail(&self) -> Tail {
        self.tail.get()
    }

    /// Changes the tail, and reports the result.
    pub(super) fn change_tail(&self, change: impl FnOnce(&mut Tail)) {
        let is_whole = |tail: Tail| tail.usable_base().is_some() && tail.index >= tail.end();
        let mut tail = self.tail();
        change(&mut tail);
        if is_whole(self.tail.replace(tail)) != is_whole(tail) {
            self.survey_due.notify_one();
        }
        self.reporter.update(|status| {
            (status.index, status.revision) =
                (tail.index.min(tail.end()), tail.restorable_revision());
            status.is_broken = !is_whole(tail)
                && (status.is_broken || status.is_restorable || tail.base.is_some());
            status.is_restorable = is_whole(tail) && self.base_bytes.get().is_some();
        });
    }

    /// Calls for a base at or after `index`, because an object before it cannot be uploaded again.
    pub(super) fn note_loss(&self, index: Index, fault: &io::Error) {
        warn!(%fault, "the backup archive has lost data; starting a new base. Check the archive");
        self.change_tail(|tail| {
            tail.break_at(index);
            tail.revision_before_gap = Revision(0);
        });
    }

    /// Returns whether no member can return to a release that reads only plain objects.
    pub(super) fn may_compact(&self) -> bool {
        self.member.state().cluster.feature_level >= FeatureLevel::COMPACT_ARCHIVES
    }

    /// Returns whether the member's store was emptied, so that this history takes no more objects.
    pub(super) fn has_ended(&self) -> bool {
        discarded_at(self.member) != self.discarded_at
    }

    pub(super) async fn put(&self, name: impl Name, content: Bytes) -> io::Result<()> {
        if self.has_ended() {
            return Err(io::Error::other(
                "the standby copies its source again; starting a new history",
            ));
        }
        self.history.put(name, content, self.may_compact()).await
    }
}

/// Reads the newest objects, because a member that lacks their key must not continue in clear, or
/// with another key. One that the store cannot deliver is no obstacle if it delivers the other.
async fn check_key(
    history: &History,
    base: Option<BaseName>,
    segment: Option<SegmentName>,
) -> io::Result<()> {
    let mut results = Vec::new();
    if let Some(base) = base {
        results.push(if_intact(history.get(base).await).map(drop));
    }
    if let Some(segment) = segment {
        results.push(if_intact(history.get(segment).await).map(drop));
    }
    if results.iter().any(Result::is_ok) {
        results.retain(|result| result.as_ref().is_err_and(lacks_key));
    }
    results.into_iter().collect()
}

async fn begin_history(
    member: &dyn Member,
    archive: &Archive,
    mut second: u64,
    has_uploaded: bool,
) -> io::Result<(History, Tail)> {
    confirm_leadership(member).await;
    member.check_new_history(!archive.has_base().await?)?;
    let (mark, archived) = {
        let state = member.state();
        (state.logs.lineage.at(state.status.applied), state.cluster.archived)
    };
    // The leader's own mark, so that each of its attempts chooses the same name.
    let mark = mark.ok_or_else(|| io::Error::other("the log has no mark yet"))?;
    let history = loop {
        let history = archive.new_history(second, member.cluster(), mark);
        if matches!(tail::list(member, &history).await?, Listed::Empty) {
            break history;
        }
        second += 1;
    };
    // The key of a restored cluster is easily forgotten, and at new addresses it has another id.
    let earlier = archive.histories().await?.into_iter();
    for other in earlier.filter(|_| history.key().is_none()).map(|name| archive.history(&name)) {
        check_key(&other, other.names().await?.pop(), None).await?;
    }
    let (index, revision, _) = usable_checkpoint(member, discarded_at(member)).await?;
    history.create_directory().await?;
    if archived > Index(0) || has_uploaded {
        history
            .put(
                GapName { first: GapName::IN_OTHER_HISTORY, last: index, revision: Revision(0) },
                Bytes::new(),
                false,
            )
            .await?;
        if archived < discarded_at(member) {
            info!(history = history.name(), "the standby copies again; starting a new history");
        } else {
            warn!(
                history = history.name(),
                "the archive lacks this cluster's earlier backup, or a copy of the cluster has continued \
                 it; starting a new history. Check that all members have the same --backup-url, and that \
                 it is mounted"
            );
        }
    }
    Ok((history, Tail::after(index, revision)))
}

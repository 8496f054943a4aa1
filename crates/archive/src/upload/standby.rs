//! The check of a member that does not lead: it sees the leader's archive, has its key, and may
//! write to it.

use super::member::{Member, Schedule};
use super::reporter::Reporter;
use super::status::Task;
use super::tail::{self, Listed};
use crate::history::History;
use crate::names::{BaseName, ProbeName};
use crate::objects::if_intact;
use bytes::Bytes;
use raft::Index;
use std::convert::Infallible;
use std::io;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// The time until the next look for the first base. It doubles with each look.
const FIRST_UPLOAD_POLL: Duration = Duration::from_secs(1);

/// The history that was last found, and its base that could be read.
type Known = Option<(History, Option<BaseName>)>;

pub(super) async fn run(member: &dyn Member, schedule: Schedule) -> Infallible {
    let (reporter, mut known) = (Reporter::new(member, false), None);
    let mut pause = FIRST_UPLOAD_POLL;
    loop {
        reporter.retry(Task::Standby, async || check(member, &mut known).await).await;
        let due = Instant::now() + 2 * schedule.check_interval();
        sleep(pause).await;
        pause = (2 * pause).min(schedule.check_interval()).max(FIRST_UPLOAD_POLL);
        while Instant::now() < due
            && (matches!(known, Some((_, Some(_)))) || member.state().cluster.archived == Index(0))
        {
            sleep(FIRST_UPLOAD_POLL).await;
        }
    }
}

async fn check(member: &dyn Member, known: &mut Known) -> io::Result<()> {
    let archived = member.state().cluster.archived;
    let (mut found, mut readable) = (None, None);
    if let Some((history, base)) = known.take()
        && let Listed::Own(tail) = tail::list(member, &history).await?
        && tail.end() >= archived
    {
        (found, readable) = (Some((history, tail)), base);
    }
    if found.is_none() {
        found = tail::find(member, &member.archive().await?).await?;
    }
    if found.as_ref().map_or(Index(0), |(_, tail)| tail.end()) < archived {
        return Err(io::Error::other(
            "this member's archive lacks the leader's uploads; check that all members have the same \
             --backup-url, and that it is mounted",
        ));
    }
    if let Some((history, tail)) = found {
        if let Some(base) = tail.base.filter(|_| tail.base != readable) {
            if_intact(history.get_base(base).await)?;
            let probe = ProbeName(member.state().status.id, member.unix_time().as_millis() as u64);
            history.put(probe, Bytes::new(), false).await?;
            let all = history.names::<ProbeName>().await?.into_iter();
            // An operator may have forbidden removals, which the leader reports.
            let _ = history.remove(all.filter(|it| it.0 == probe.0 && *it != probe)).await;
        }
        *known = Some((history, tail.base));
    }
    Ok(())
}

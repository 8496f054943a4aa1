//! Recognizes a restore of the source by its Raft term and index, and by its auth revision.
//!
//! Once a restored source has compacted the revisions that it has reused, its keys no longer show the
//! restore. Its log does:
//!
//! - Raft-KV continues at a term that is the Unix time in milliseconds, so the term jumps.
//! - etcd begins a new log, so its term falls, or it has too few entries for its revisions.

use crate::error::Error;
use crate::host::{Connection, Member, State, commit};
use crate::source::{Kind, Source, implemented};
use proto::etcdserverpb::StatusResponse;
use replica::Auth;
use std::convert::Infallible;
use std::time::Duration;
use tokio::time::sleep;
use wire::checkpoint::SourcePosition;
use wire::log::NotePosition;
use wire::log::follow_change::Step;

/// The rise of a Raft-KV's term that elections may explain. Each second between two restores adds
/// as many terms.
const ELECTED_TERMS_MAX: u64 = 1000;
const READING_PAUSE: Duration = Duration::from_secs(1);

/// The position of the source at one time.
#[derive(Clone, Copy)]
pub(crate) struct Reading {
    kind: Kind,
    position: SourcePosition,
    /// A revision that is not above the one at the position's index; 0 without an index.
    revision_min: i64,
}

impl Reading {
    pub(crate) async fn take(source: &Source<impl Connection>) -> Result<Reading, Error> {
        // The index of a Raft-KV proves nothing, because a standby copies many revisions in one entry.
        let status = match source.kind {
            Kind::RaftKv => None,
            Kind::Etcd | Kind::OldRaftKv => {
                let status = source.call("/etcdserverpb.Maintenance/Status", ()).await;
                implemented(status).map_err(Error::of_source)?
            }
        };
        let StatusResponse { header, raft_index: index, .. } = status.unwrap_or_default();
        // After the index, so that the revision includes all entries up to it.
        let current = source.header().await?;
        Ok(Reading {
            kind: source.kind,
            position: SourcePosition { term: current.raft_term, index, revision: current.revision },
            revision_min: header.unwrap_or_default().revision,
        })
    }

    /// Returns whether the source was restored after the position in a state from before the reading.
    pub(crate) fn shows_restore(&self, state: &State) -> bool {
        // Without a recorded position, the log must still have an entry for each later revision.
        let (term, revision) = (self.position.term, state.store.revision().0);
        let unknown = SourcePosition { term, index: 0, revision };
        !self.continues(state.following().source_position.unwrap_or(unknown))
    }

    /// Records the position, unless only the index has changed, as it does at each poll of etcd.
    pub(crate) async fn record(&self, member: &impl Member, session: u64) -> Result<(), Error> {
        let (state, position) = (member.state(), Some(self.position));
        let brief = |it: SourcePosition| (it.term, it.revision);
        let is_due = state.can_switch_over()
            && state.following().source_position.map(brief) != position.map(brief);
        drop(state);
        if is_due {
            commit(member, Step::NotePosition(NotePosition { session, position })).await?;
        }
        Ok(())
    }

    /// Records this position and later ones, each once the store has reached it.
    pub(crate) async fn track(
        mut self,
        member: &impl Member,
        source: &Source<impl Connection>,
        session: u64,
    ) -> Result<Infallible, Error> {
        loop {
            member.until(|state| state.has_reached(self.position.revision)).await;
            self.record(member, session).await?;
            sleep(READING_PAUSE).await;
            let next = Reading::take(source).await?;
            // Behind a proxy, a session may outlast a restore. The next session must still find it.
            if !next.continues(self.position) {
                return Err(Error::Superseded);
            }
            self = next;
        }
    }

    fn continues(&self, earlier: SourcePosition) -> bool {
        let SourcePosition { term, index, revision } = self.position;
        let terms_max = if self.kind == Kind::Etcd { u64::MAX } else { ELECTED_TERMS_MAX };
        // Each revision needs an entry. A member that lags has no new revisions.
        let revisions = self.revision_min.saturating_sub(earlier.revision).max(0).unsigned_abs();
        term.checked_sub(earlier.term).is_some_and(|terms| terms <= terms_max)
            && revision >= earlier.revision
            && revisions <= index.saturating_sub(earlier.index)
    }
}

/// Returns whether the source's current users cannot have followed from those in `state`.
pub(crate) fn users_show_restore(users: &Auth, state: &State) -> bool {
    let own = &state.cluster.auth;
    // Without a position, this cluster's users may be from another source. A recovery of this
    // cluster raises their revision too.
    let are_copied =
        state.following().source_position.is_some() && !own.has_new_history_since(users);
    users.has_new_history_since(own) || are_copied && users.revision() < own.revision()
}

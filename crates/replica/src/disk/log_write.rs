//! The requests of consensus that become one write of the log.

use raft::{Entry, HardState, Message, Persist, Position, Ticket};
use wal::{Batch, EntryId};

/// Writes that are done.
#[derive(Debug)]
pub struct Persisted {
    /// This one, and all before it.
    pub ticket: Ticket,
    /// Promises that are true now.
    pub then_send: Vec<Message>,
}

/// Any number of [`Persist`]s, merged.
pub(crate) struct LogWrite {
    pub(super) restart_after: Option<EntryId>,
    pub(super) batch: Batch,
    pub(super) completes_log: bool,
    /// The result, once the write is durable.
    pub(super) persisted: Persisted,
}

impl LogWrite {
    /// Merges requests, in order.
    ///
    /// # Panics
    /// If there is none.
    pub(super) fn new(queued: impl IntoIterator<Item = Persist>) -> LogWrite {
        let mut ticket = None;
        let mut then_send = Vec::new();
        let mut batch = Batch::default();
        let (mut restart_after, mut completes_log) = (None, false);
        for persist in queued {
            ticket = Some(persist.ticket);
            if let Some(HardState { term, vote }) = persist.hard_state {
                let vote = vote.map_or(0, |id| id.0);
                batch.hard_state = Some(wal::HardState { term: term.0, vote });
            }
            if let Some(base) = persist.restart_after {
                // The entries of earlier requests are discarded.
                batch.entries.clear();
                restart_after = Some(entry_id(base));
            }
            if let Some(first) = persist.entries.first() {
                // A later request replaces the entries of earlier ones from its first index on.
                let kept = batch.entries.partition_point(|old| old.id.index < first.at.index.0);
                batch.entries.truncate(kept);
            }
            batch.entries.extend(persist.entries.into_iter().map(to_wal));
            batch.commit = batch.commit.max(persist.commit.0);
            completes_log |= persist.completes_log;
            then_send.extend(persist.then_send);
        }
        let persisted = Persisted { ticket: ticket.expect("something is queued"), then_send };
        LogWrite { restart_after, batch, completes_log, persisted }
    }
}

pub(crate) fn entry_id(at: Position) -> EntryId {
    EntryId { term: at.term.0, index: at.index.0 }
}

fn to_wal(entry: Entry) -> wal::Entry {
    let kind = entry.kind.number();
    wal::Entry { id: entry_id(entry.at), kind, payload: entry.payload }
}

//! The expected contents of a member's log, as the simulator knows it from what the member asked of its disk.
//!
//! The member reads its own log back after a crash, and must find the expected one.

use crate::digest::Digest;
use raft::{
    Entry, EntryKind, HardState, Incarnation, Index, NodeId, Persist, Position, Restored, Term,
    decode_admission,
};

/// An entry, and a number that stands for it and all before it.
#[derive(Clone, Debug)]
pub struct Logged {
    /// The entry.
    pub entry: Entry,
    /// Equal in two logs if these are equal up to here.
    pub prefix: Digest,
}

/// A write on its way to the disk.
#[derive(Clone, Debug)]
pub struct Write {
    /// The request of the member.
    pub persist: Persist,
    /// The entries, with digests.
    pub logged: Vec<Logged>,
    /// The entries up to the base, if the log begins anew: a checkpoint holds them.
    pub base: Option<Vec<Logged>>,
}

/// Term, vote and log.
#[derive(Clone, Debug, Default)]
pub struct LogState {
    /// Term and vote.
    pub hard_state: HardState,
    /// All entries from index 1.
    pub log: Vec<Logged>,
    /// The highest index that is known to be committed.
    pub commit: Index,
}

/// A member's log, in memory and on disk.
#[derive(Clone, Debug, Default)]
pub struct ExpectedLog {
    /// The log that the member works with.
    pub memory: LogState,
    /// The log that would survive a loss of power.
    pub disk: LogState,
    /// Entries up to here are in a checkpoint on the disk, whether the log there has begun anew or not.
    pub checkpoint: Index,
    /// The newest batch, if the disk lied about it and META was not written behind it.
    newest: Option<Newest>,
    /// The entries that were on the disk when the log was damaged, until it is complete again.
    pub before_damage: Vec<Logged>,
}

/// The newest batch of entries on disk.
#[derive(Clone, Debug)]
struct Newest {
    /// The number of entries before it.
    kept: usize,
    /// The entries that it replaced.
    replaced: Vec<Logged>,
}

impl LogState {
    /// Returns the position of the last entry.
    pub fn last(&self) -> Position {
        self.log.last().map_or(Position::ORIGIN, |last| last.entry.at)
    }

    /// Returns the entry at an index, if there is one.
    pub fn get(&self, index: Index) -> Option<&Logged> {
        self.log.get((index.0 as usize).checked_sub(1)?)
    }

    /// Returns the digest of the log up to an index.
    pub fn prefix(&self, index: Index) -> Option<Digest> {
        if index == Index(0) { Some(Digest::default()) } else { Some(self.get(index)?.prefix) }
    }

    /// Returns how many entries `entries` would replace.
    fn replaced_by(&self, entries: &[Entry]) -> usize {
        let first = entries.first().map_or(usize::MAX, |first| first.at.index.0 as usize);
        (self.log.len() + 1).saturating_sub(first)
    }

    /// Returns the latest incarnation of a member that the committed log admits.
    pub fn admitted_incarnation(&self, id: NodeId) -> Option<Incarnation> {
        let committed = self.log.iter().take(self.commit.0 as usize);
        let admissions = committed.filter(|logged| logged.entry.kind == EntryKind::Admission);
        let named = admissions.filter_map(|logged| decode_admission(&logged.entry.payload));
        named.filter_map(|admission| admission.get(&id).copied()).max()
    }

    fn take(&mut self, write: &Write) {
        self.hard_state = write.persist.hard_state.unwrap_or(self.hard_state);
        if let Some(base) = &write.base {
            self.log.clone_from(base);
            self.commit = self.last().index;
        }
        let replaced = self.replaced_by(&write.persist.entries);
        self.log.truncate(self.log.len() - replaced);
        self.log.extend(write.logged.iter().cloned());
        if !write.logged.is_empty() {
            self.commit = self.commit.max(write.persist.commit.min(self.last().index));
        }
    }

    /// Returns whether this is the log that a member found, which may begin later.
    fn is(&self, restored: &Restored) -> bool {
        let base = restored.base.position;
        let held = self.log.get(base.index.0 as usize..).unwrap_or_default();
        self.holds(base)
            && held.len() == restored.positions.len()
            && held.iter().zip(&restored.positions).all(|(own, at)| own.entry.at == *at)
    }

    /// Returns whether the log has this entry, or begins after it.
    pub fn holds(&self, at: Position) -> bool {
        at == Position::ORIGIN || self.get(at.index).is_some_and(|logged| logged.entry.at == at)
    }
}

impl ExpectedLog {
    /// Notes a write that the member asks for. If its log begins anew, the checkpoint before holds the entries
    /// that are `committed` up to there.
    ///
    /// # Panics
    /// If the member breaks a rule: a term that goes back, a second vote, a gap.
    pub fn ask(&mut self, id: NodeId, persist: Persist, committed: &[Logged]) -> Write {
        let base = persist.restart_after.map(|at| {
            let base = committed.get(..at.index.0 as usize).unwrap_or_default().to_vec();
            let is_committed = base.last().is_some_and(|last| last.entry.at == at);
            assert!(is_committed, "n{id} goes on after {at}, which is not committed");
            base
        });
        if let Some(base) = &base {
            self.memory.log.clone_from(base);
            self.checkpoint = self.memory.last().index;
        }
        let LogState { hard_state, log, .. } = &self.memory;
        if let Some(HardState { term, vote }) = persist.hard_state {
            assert!(term >= hard_state.term, "n{id}: the term goes back");
            let kept =
                term > hard_state.term || hard_state.vote.is_none() || hard_state.vote == vote;
            assert!(kept, "n{id} votes twice in term {term}");
        }
        let mut prefix = Digest::default();
        if let Some(first) = persist.entries.first() {
            let index = first.at.index;
            let before = self.memory.prefix(index.prev());
            assert!(before.is_some(), "n{id}: {} after {}", first.at, log.len());
            prefix = before.unwrap_or_default();
        }
        let extend = |entry: &Entry| {
            prefix = extended(prefix, entry);
            Logged { entry: entry.clone(), prefix }
        };
        let logged = persist.entries.iter().map(extend).collect();
        let write = Write { persist, logged, base };
        self.memory.take(&write);
        write
    }

    /// Returns how many entries in memory a write would replace.
    pub fn replaced_by(&self, persist: &Persist) -> usize {
        self.memory.replaced_by(&persist.entries)
    }

    /// Notes that these writes are on disk, or that the disk says so and `lied`.
    pub fn written(&mut self, writes: &[Write], lied: bool) {
        let firsts = writes.iter().filter_map(|write| write.persist.entries.first());
        let first = firsts.map(|entry| entry.at.index.0 as usize - 1).min();
        let newest = first.filter(|_| lied).map(|kept| {
            let replaced = self.disk.log.get(kept..).unwrap_or_default().to_vec();
            Newest { kept, replaced }
        });
        let before = self.disk.hard_state;
        for write in writes {
            self.disk.take(write);
        }
        // META names the batch before the one that it is written with, or alone.
        if first.is_some() || self.disk.hard_state != before {
            self.newest = newest;
        }
    }

    /// Returns whether a member found everything but the newest batch, which the disk lied about,
    /// and nothing was written behind: lost, in part or as a whole, it looks like one that was
    /// never written whole.
    pub fn lacks_newest(&self, restored: &Restored, interrupted: &[Write]) -> bool {
        let Some(left) = self.without_newest() else { return false };
        let base = restored.base.position.index.0 as usize;
        if base > left.clone().count() {
            // A checkpoint has what the log has lost.
            return false;
        }
        let left = left.skip(base);
        let states = interrupted.iter().filter_map(|write| write.persist.hard_state);
        let mut states = states.chain([self.disk.hard_state]);
        left.eq(restored.positions.iter().copied())
            && states.any(|state| state == restored.hard_state)
    }

    /// Returns whether a member that begins its log anew does not know of the newest batch, about which the disk
    /// lied, but of all before it.
    pub fn forgets_newest(&self, restored: &Restored) -> bool {
        let last_left = self.without_newest().map(|left| left.last().unwrap_or_default());
        last_left.is_some_and(|last| (last..self.disk.last()).contains(&restored.lost))
    }

    /// Yields the entries that are left on the disk if the newest batch, about which it lied, is lost.
    fn without_newest(&self) -> Option<impl Iterator<Item = Position> + Clone> {
        let Newest { kept, replaced } = self.newest.as_ref()?;
        Some(self.disk.log[..*kept].iter().chain(replaced).map(|logged| logged.entry.at))
    }

    /// Removes the batch that [`ExpectedLog::lacks_newest`] speaks of.
    pub fn forget_newest(&mut self) {
        if let Some(Newest { kept, replaced }) = self.newest.take() {
            self.disk.log.truncate(kept);
            self.disk.log.extend(replaced);
        }
    }

    /// Lets the log begin anew after the checkpoint from which a member starts, because it was damaged. The
    /// member must know how far it had reached.
    ///
    /// # Panics
    /// If it does not.
    pub fn begin_anew(&mut self, id: NodeId, restored: &Restored, committed: &[Logged]) {
        let (base, lost, held) = (restored.base.position, restored.lost, self.disk.last());
        assert!(lost >= held, "n{id} held {held}, and knows of {lost}");
        self.disk.hard_state = kept_beside(base, self.disk.hard_state);
        let log = committed.get(..base.index.0 as usize).unwrap_or_default().to_vec();
        let before = std::mem::replace(&mut self.disk.log, log);
        if self.before_damage.is_empty() {
            self.before_damage = before;
        }
        self.disk.commit = base.index;
        self.newest = None;
    }

    /// Checks what a member found when it started; `interrupted` are the writes that were under way
    /// when it died. They were one batch: term and vote went first, then all entries or none. A checkpoint
    /// may stand for all entries: then these are the `committed` ones.
    ///
    /// # Panics
    /// If it is not what must be there.
    pub fn found(
        &mut self,
        id: NodeId,
        restored: &Restored,
        interrupted: &[Write],
        committed: &[Logged],
    ) {
        let before = self.disk.clone();
        let mut after = before.clone();
        interrupted.iter().for_each(|write| after.take(write));
        let asked = after.hard_state;
        let half = LogState { hard_state: after.hard_state, ..before.clone() };
        let found = [before, half, after]
            .into_iter()
            .find(|kept| kept.hard_state == restored.hard_state && kept.is(restored))
            .or_else(|| self.begun_anew(restored, asked, committed));
        let HardState { term, vote } = restored.hard_state;
        let last = restored.positions.last().copied().unwrap_or_default();
        let Some(mut found) = found else {
            let disk = &self.disk;
            panic!(
                "n{id} found term {term}, vote {vote:?}, a log of {} up to {last}; on its disk \
                 were term {}, vote {:?}, a log of {} up to {}",
                restored.positions.len(),
                disk.hard_state.term,
                disk.hard_state.vote,
                disk.log.len(),
                disk.last()
            );
        };
        found.commit = restored.commit;
        self.newest = None;
        self.memory = found.clone();
        self.disk = found;
    }

    /// Returns the log of a member that begins anew after a checkpoint, if it may: its own log did not reach
    /// as far, or ended there. Its vote stays, or the one that it `asked` for when it died.
    fn begun_anew(
        &self,
        restored: &Restored,
        asked: HardState,
        committed: &[Logged],
    ) -> Option<LogState> {
        let base = restored.base.position;
        let may = !self.disk.holds(base) || self.disk.last().index <= base.index;
        let log = committed.get(..base.index.0 as usize)?.to_vec();
        let state = LogState { hard_state: restored.hard_state, log, commit: base.index };
        let kept = [self.disk.hard_state, asked].map(|own| kept_beside(base, own));
        (may && kept.contains(&restored.hard_state) && state.is(restored)).then_some(state)
    }

    /// Checks that a member's read of its own log returned the entries that were written there.
    ///
    /// # Panics
    /// If it is something else.
    pub fn read_back(&self, id: NodeId, entries: &[Entry]) {
        for entry in entries {
            let written = self.disk.get(entry.at.index).map(|logged| &logged.entry);
            assert!(written == Some(entry), "n{id} reads {} back as something else", entry.at);
        }
    }
}

/// Returns what is left of a member's term and vote when its log begins anew after this entry: all, unless they
/// are of an earlier term, for no log is newer than that.
fn kept_beside(base: Position, own: HardState) -> HardState {
    if own.term < base.term { HardState { term: base.term, vote: None } } else { own }
}

fn extended(prefix: Digest, entry: &Entry) -> Digest {
    let Position { term: Term(term), index: Index(index) } = entry.at;
    let kind = entry.kind.number();
    prefix.word(term).word(index).word(kind.into()).bytes(&entry.payload)
}

//! The disk of a member, and what it must hold when promises leave.

use raft::*;

/// The content of a disk: what survives a loss of power.
#[derive(Clone, Debug, Default, Hash)]
pub struct DiskImage {
    pub hard_state: HardState,
    /// The base of the log.
    pub base: LogBase,
    /// The last checkpoint, from which the state machine starts.
    pub checkpoint: LogBase,
    /// The entries after the base.
    pub entries: Vec<Entry>,
    pub commit: Index,
    pub incarnation: Incarnation,
    /// The last entry that the log held before it was damaged, until it is complete again.
    pub lost: Position,
}

impl DiskImage {
    /// Names a new incarnation of the log, once the last one was admitted.
    pub fn begin_incarnation(&mut self, id: NodeId, seed: Option<u64>) {
        let Some(seed) = seed else { return };
        let admissions = self.restored().admissions.into_iter().map(|(_, admission)| admission);
        let admissions = admissions.chain([self.base.admitted.clone()]);
        let own = admissions.filter_map(|admission| admission.get(&id).copied());
        let latest = own.max();
        if self.incarnation.start == 0 && self.hard_state != HardState::default() {
            self.incarnation = Incarnation::of_unnamed_log(seed);
        } else if self.incarnation.start == 0 || latest == Some(self.incarnation) {
            self.lost = Position::ORIGIN;
            self.incarnation = Incarnation { start: self.incarnation.start + 1, id: seed };
        }
    }

    /// Returns the last incarnation of a member's log that is committed here.
    pub fn committed_incarnation(&self, id: NodeId) -> Option<Incarnation> {
        let Restored { admissions, commit, .. } = self.restored();
        let committed = admissions.into_iter().filter(|(index, _)| *index <= commit);
        let committed = committed.filter_map(|(_, admission)| admission.get(&id).copied());
        committed.chain(self.base.admitted.get(&id).copied()).max()
    }

    pub fn restored(&self) -> Restored {
        let admission = |entry: &Entry| {
            let is_one = entry.kind == EntryKind::Admission;
            is_one.then(|| (entry.at.index, decode_admission(&entry.payload).expect("it is one")))
        };
        let membership = |entry: &Entry| Some((entry.at.index, super::membership(entry)?));
        Restored {
            incarnation: self.incarnation,
            hard_state: self.hard_state,
            base: self.base.clone(),
            positions: self.entries.iter().map(|entry| entry.at).collect(),
            admissions: self.entries.iter().filter_map(admission).collect(),
            memberships: self.entries.iter().filter_map(membership).collect(),
            lineage: super::lineage(&self.entries),
            applied: self.checkpoint.position.index,
            commit: self.commit,
            lost: self.lost,
        }
    }

    /// Loses all entries behind the checkpoint, and knows it.
    pub fn damage(&mut self, id: u64) {
        self.lost = self.lost.max(self.last_position());
        self.incarnation = Incarnation { start: self.incarnation.start + 1, id };
        self.restart_after(self.checkpoint.position);
    }

    /// Returns whether the log held this entry before it was damaged, and may still lack it.
    pub fn may_lack(&self, entry: &Entry) -> bool {
        entry.at <= self.lost
    }

    pub fn write(&mut self, persist: &Persist) {
        if let Some(hard_state) = persist.hard_state {
            assert!(hard_state.term >= self.hard_state.term, "terms on disk never go back");
            let again = hard_state.term == self.hard_state.term && self.hard_state.vote.is_some();
            assert!(!again || hard_state.vote == self.hard_state.vote, "one vote a term");
            self.hard_state = hard_state;
        }
        if let Some(position) = persist.restart_after {
            assert!(position.index > self.commit, "what is committed is not given up");
            assert!(position.index <= self.checkpoint.position.index, "a checkpoint holds it");
            self.restart_after(position);
        }
        if let Some(first) = persist.entries.first() {
            assert!(first.at.index > self.commit, "what is committed is not replaced");
            self.entries.truncate(self.slot(first.at.index));
            assert_eq!(self.last().next(), first.at.index, "no gaps on disk");
            self.entries.extend(persist.entries.iter().cloned());
        }
        if persist.completes_log {
            self.lost = Position::ORIGIN;
        }
        // The hint is right only as far as the log on disk reaches.
        self.commit = self.commit.max(persist.commit.min(self.last()));
    }

    /// Returns the index of the last entry.
    pub fn last(&self) -> Index {
        Index(self.base.position.index.0 + self.entries.len() as u64)
    }

    /// Returns the position of the last entry.
    pub fn last_position(&self) -> Position {
        self.entries.last().map_or(self.base.position, |entry| entry.at)
    }

    /// Returns the place of an entry after the base in `entries`.
    fn slot(&self, index: Index) -> usize {
        (index.0 - self.base.position.index.0 - 1) as usize
    }

    /// Returns whether the checkpoint or the log holds a committed entry.
    pub fn holds(&self, committed: &Entry) -> bool {
        committed.at.index <= self.checkpoint.position.index
            || self.entries.get(self.slot(committed.at.index)) == Some(committed)
    }

    /// Returns whether the log begins after this position, or holds its entry.
    fn reaches(&self, at: Position) -> bool {
        at == self.base.position || self.entries.iter().any(|entry| entry.at == at)
    }

    /// Purges the log up to a base. There is a checkpoint at that place, or a later one. Does nothing if
    /// the write that lets the log begin anew after the base is still under way.
    pub fn purge(&mut self, base: LogBase) {
        if !self.reaches(base.position) {
            return;
        }
        self.entries.retain(|entry| entry.at.index > base.position.index);
        self.commit = self.commit.max(base.position.index);
        if self.checkpoint.position.index < base.position.index {
            self.checkpoint = base.clone();
        }
        self.base = base;
    }

    /// Replaces the checkpoint by a later one of another member. Returns whether the log had to
    /// begin anew.
    pub fn install(&mut self, checkpoint: LogBase) -> bool {
        if checkpoint.position.index > self.checkpoint.position.index {
            self.checkpoint = checkpoint;
        }
        self.join_checkpoint()
    }

    /// Lets the log begin anew after the checkpoint, if it lacks that position: then its entries
    /// after that place are not committed (section 7). Returns whether it did.
    pub fn join_checkpoint(&mut self) -> bool {
        let at = self.checkpoint.position;
        if self.reaches(at) {
            return false;
        }
        self.restart_after(at);
        true
    }

    /// Gives up all entries. The log begins anew after a position that the checkpoint reaches.
    fn restart_after(&mut self, position: Position) {
        if self.hard_state.term < position.term {
            self.hard_state = HardState { term: position.term, vote: None };
        }
        self.entries.clear();
        self.commit = position.index;
        self.base = LogBase { position, ..self.checkpoint.clone() };
    }
}

/// Checks that the disk holds what a promise claims when it leaves.
pub fn check_promise(message: &Message, disk: &DiskImage) {
    assert!(disk.hard_state.term >= message.term, "{message}: the term is on disk");
    match message.body {
        Body::VoteReply { granted: true, .. } => {
            let vote = HardState { term: message.term, vote: Some(message.to) };
            let kept = disk.hard_state == vote || disk.hard_state.term > message.term;
            assert!(kept, "{message}: the vote is on disk");
        }
        Body::Appended { matched } => {
            assert!(disk.last() >= matched, "{message}: the entries are on disk");
        }
        Body::Vote { last, .. } => {
            assert!(disk.last() >= last.index, "{message}: the log is on disk");
        }
        ref body => panic!("{body} is no promise"),
    }
}

//! The history of the cluster, which no member can see: who won which term, and what was committed.
//! A state of the cluster includes it, and the rules that take more than one member to break are
//! checked on it.

use super::bounds::Bounds;
use super::catalogue::{Known, Numbered};
use super::member::Input;
use crate::cluster::{membership, named_members};
use raft::*;
use std::collections::BTreeMap;

#[derive(Clone, Default, PartialEq, Eq, Hash)]
pub struct History {
    /// The winner of each term, and its log at that moment.
    leaders: BTreeMap<Term, (NodeId, Vec<Entry>)>,
    /// The entries that were applied anywhere, each with the term of the first member that did.
    pub committed: Vec<(Entry, Term)>,
    /// The number of applied entries when each read was asked for.
    pub reads: Vec<Index>,
    pub proposals: usize,
    pub changes: usize,
    pub crashes: usize,
    pub disconnects: usize,
}

/// The description of a broken rule.
pub type Broken = String;

impl History {
    /// Counts an input.
    pub fn count(&mut self, input: Numbered) {
        match input {
            Input::Propose => self.proposals += 1,
            Input::Change(_) => self.changes += 1,
            Input::Read(_) => self.reads.push(Index(self.committed.len() as u64)),
            Input::Disconnect(_) => self.disconnects += 1,
            Input::Crash { .. } => self.crashes += 1,
            _ => {}
        }
    }

    /// Records that a member won its term. Checks election safety (section 5.2), and leader
    /// completeness (section 5.4) for earlier commits.
    pub fn elected(&mut self, member: &Known) -> Result<(), Broken> {
        let Known { id, term, log, .. } = member;
        if let Some((first, _)) = self.leaders.insert(*term, (*id, log.clone())) {
            return Err(format!("a term is won once: n{first} won {term}, and now n{id}"));
        }
        // Late votes can make a leader of a term that a quorum has left, and it need not hold what
        // was committed since: nobody will follow it.
        for (entry, _) in self.committed.iter().filter(|(_, committed_in)| committed_in < term) {
            expect_in(log, entry, *id, *term)?;
        }
        Ok(())
    }

    /// Records that a member applied an entry. Checks state machine safety (section 5.4.3), and
    /// leader completeness for earlier elections.
    pub fn applied(&mut self, member: &Known, entry: &Entry) -> Result<(), Broken> {
        let at = entry.at;
        match self.committed.get(at.index.prev().0 as usize) {
            Some((first, _)) if first == entry => return Ok(()),
            Some((first, _)) => return Err(format!("all apply the same: {}, now {at}", first.at)),
            None => {}
        }
        for (term, (id, log)) in self.leaders.range(member.term.next()..) {
            expect_in(log, entry, *id, *term)?;
        }
        self.committed.push((entry.clone(), member.term));
        Ok(())
    }

    /// Checks that a confirmed read sees all that was applied anywhere before it was asked for.
    pub fn read(&self, read: &ReadReady) -> Result<(), Broken> {
        let before = self.reads[read.id.0 as usize];
        if read.index < before {
            let seen = read.index;
            return Err(format!("a read sees what was applied before it: {before}, not {seen}"));
        }
        Ok(())
    }

    /// Checks the rules for all members together.
    pub fn check(&self, bounds: &Bounds, members: [&Known; 3]) -> Result<(), Broken> {
        for (n, (entry, _)) in self.committed.iter().enumerate() {
            let on_disk =
                |id| members.iter().any(|member| member.id == id && holds(&member.disk, entry));
            if !self.deciding(bounds, members, n).iter().any(|members| members.is_quorum(on_disk)) {
                return Err(format!("a quorum has on disk what is committed: {}", entry.at));
            }
        }
        if let Some((entry, _)) = self.committed.last().filter(|_| bounds.changes.is_empty()) {
            // This finds figure 8 a term before its entry is replaced.
            let last = |member: &Known| member.disk.last().map(|entry| entry.at);
            for lacking in members.iter().filter(|member| !holds(&member.disk, entry)) {
                let would_vote =
                    |id| members.iter().any(|it| it.id == id && last(it) <= last(lacking));
                if bounds.first().is_quorum(would_vote) {
                    return Err(format!("no log without what is committed can win: {}", entry.at));
                }
            }
        }
        for (a, b) in [(0, 1), (0, 2), (1, 2)] {
            // Log matching (section 5.3): logs that have parted never meet again.
            let both = members[a].log.iter().zip(&members[b].log);
            let parted = both.skip_while(|(a, b)| a == b);
            if let Some((entry, _)) = parted.into_iter().find(|(a, b)| a.at == b.at) {
                return Err(format!("logs are equal up to what both hold: {}", entry.at));
            }
        }
        Ok(())
    }

    /// Returns the members that may have committed the n-th entry: those that it found, and those that later
    /// entries name.
    fn deciding(&self, bounds: &Bounds, members: [&Known; 3], n: usize) -> Vec<Membership> {
        if bounds.changes.is_empty() {
            return vec![bounds.first()];
        }
        let found = named_members(self.committed[..=n].iter().map(|(entry, _)| entry));
        let later = members.iter().flat_map(|member| member.log.iter().skip(n + 1));
        let later = later.filter_map(membership);
        [found.unwrap_or_else(|| bounds.first())].into_iter().chain(later).collect()
    }
}

fn expect_in(log: &[Entry], entry: &Entry, id: NodeId, term: Term) -> Result<(), Broken> {
    if !holds(log, entry) {
        return Err(format!("a leader holds what is committed: n{id}@{term} lacks {}", entry.at));
    }
    Ok(())
}

fn holds(log: &[Entry], entry: &Entry) -> bool {
    log.get(entry.at.index.prev().0 as usize) == Some(entry)
}

//! How long a leader may be silent before a follower suspects that its machine is gone.
//!
//! A follower that suspects its leader votes for others, and a little later campaigns. Safety never
//! depends on this. But a leader that only stalls should keep leading, so the limits grow with what
//! this member has seen.

use crate::config::Config;
use crate::entry::{NodeId, Term};
use crate::ready::Ticket;
use std::collections::VecDeque;

/// A silence is remembered for one to two periods of this many election timeouts.
const PERIOD_ELECTIONS: u32 = 600;

/// The delays that a member has seen, in ticks.
#[derive(Clone, Debug, Default)]
pub(crate) struct Silence {
    /// The current period, and the one before.
    periods: [Period; 2],
    period_elapsed: u32,
    /// The leader that is suspected, its term, and for how long it has been silent.
    suspect: Option<(NodeId, Term, u32)>,
    /// The latest round trip to the leader, and the latest write. An election takes two of each.
    round_trip: u32,
    write: u32,
    /// For how long the disk has been writing since it last completed a write.
    writing: u32,
    /// The writes in flight that need a sync, oldest first.
    syncs: VecDeque<Ticket>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Period {
    /// The longest silence of a live leader.
    longest: u32,
    /// Whether a wrong suspicion has cost an election.
    has_erred: bool,
}

impl Silence {
    pub(crate) fn on_tick(&mut self, config: &Config, is_writing: bool) {
        self.writing = if is_writing { self.writing + 1 } else { 0 };
        self.period_elapsed += 1;
        // An idle member writes nothing that could show that its disk has recovered.
        if self.period_elapsed.is_multiple_of(config.election_ticks) {
            self.write = self.write.saturating_sub(1);
        }
        if self.period_elapsed >= PERIOD_ELECTIONS.saturating_mul(config.election_ticks) {
            (self.periods, self.period_elapsed) = ([Period::default(), self.periods[0]], 0);
        }
        // By then the election timeout would have replaced it too.
        let is_open = |(_, _, ticks): &(NodeId, Term, u32)| *ticks < 2 * config.election_ticks;
        self.suspect = self.suspect.map(|(id, term, ticks)| (id, term, ticks + 1)).filter(is_open);
    }

    /// Returns the silences from which on this member suspects its leader, and campaigns. Earlier
    /// silences delay only the latter, because they may have been those of this member's own link.
    pub(crate) fn limits(&self, config: &Config) -> Option<(u32, u32)> {
        let [now, before] = self.periods;
        let least = config.silence_ticks_min.filter(|_| !now.has_erred && !before.has_erred)?;
        let longest = now.longest.max(before.longest);
        // While a write hangs, a campaign would depose the leader and could not replace it.
        let write = self.write.max(self.writing.saturating_sub(1));
        let election =
            write.saturating_add(self.round_trip).saturating_mul(2).min(config.election_ticks);
        Some((least + election, least.max(longest + longest / 2) + election))
    }

    pub(crate) fn suspects(&self, leader: NodeId) -> bool {
        self.suspect.is_some_and(|(id, ..)| id == leader)
    }

    pub(crate) fn round_trip(&self) -> u32 {
        self.round_trip
    }

    /// Notes that the leader was heard after this many ticks.
    pub(crate) fn note_ended(&mut self, ticks: u32) {
        self.periods[0].longest = self.periods[0].longest.max(ticks);
    }

    /// The shortest delay may span one tick, so that one does not count.
    pub(crate) fn note_round_trip(&mut self, ticks: u32) {
        self.round_trip = ticks.saturating_sub(1);
    }

    pub(crate) fn note_sync_started(&mut self, ticket: Ticket) {
        self.syncs.push_back(ticket);
    }

    /// Notes that the writes up to `ticket` are complete. A write that carries only promises is not
    /// timed, because it completes at once on the slowest disk.
    pub(crate) fn note_written(&mut self, ticket: Ticket) {
        let completed = self.syncs.partition_point(|sync| *sync <= ticket);
        if completed > 0 {
            self.syncs.drain(..completed);
            self.write = std::mem::take(&mut self.writing).saturating_sub(1);
        }
    }

    pub(crate) fn suspect(&mut self, leader: NodeId, term: Term, ticks: u32) {
        self.suspect = Some((leader, term, ticks));
    }

    /// Notes a sign of life in the current `term`. If a wrong suspicion has cost an election, none
    /// follows while that is remembered.
    pub(crate) fn note_alive(&mut self, peer: NodeId, term: Term) {
        if let Some((_, led, ticks)) = self.suspect.take_if(|(id, ..)| *id == peer) {
            self.periods[0].has_erred |= led < term;
            self.note_ended(ticks);
        }
    }

    /// Notes that a peer may come back as another process, which proves no suspicion wrong.
    pub(crate) fn note_disconnected(&mut self, peer: NodeId) {
        self.suspect.take_if(|(id, ..)| *id == peer);
    }
}

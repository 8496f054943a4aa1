//! A candidate: asks for pre-votes in no new term, then for votes in a term of its own.

use crate::admissions::Incarnation;
use crate::core_state::Core;
use crate::entry::{NodeId, Position};
use crate::follower::Follower;
use crate::membership::VoteResult;
use crate::message::Body;
use crate::transition::Transition;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

/// The state of a candidate or pre-candidate.
#[derive(Clone, Debug)]
pub(crate) struct Candidate {
    phase: Phase,
    /// The responses to the current requests for pre-votes.
    pre_votes: BTreeMap<NodeId, bool>,
    /// The election of the current term, if this member has begun it. It stays open during the
    /// pre-votes for the next one, because a vote from a slow disk may take several timeouts.
    election: Option<Election>,
    elapsed: u32,
    election_timeout: u32,
    /// The value of `elapsed` at which unanswered pre-vote requests are repeated.
    repeat_at: Option<u32>,
}

#[derive(Clone, Debug, Default, Hash)]
struct Election {
    votes: BTreeMap<NodeId, bool>,
    /// The ticks that this member's own vote took to reach the disk.
    write_ticks: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// Asking for pre-votes, in no new term yet (thesis, section 9.6).
    PreVote,
    /// Letting another pre-candidate go first, until the next timeout.
    Yielded,
    /// Asking for votes in a new term.
    Vote,
}

/// See [`crate::Node`].
impl Hash for Candidate {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Candidate { phase, pre_votes, election, elapsed, election_timeout: _, repeat_at } =
            self;
        (phase, pre_votes, election, elapsed, repeat_at).hash(state);
    }
}

impl Candidate {
    /// Asks all peers for pre-votes, and keeps the election of the `previous` candidate open.
    pub(crate) fn pre_campaign(
        core: &mut Core,
        previous: Option<&Candidate>,
    ) -> (Candidate, Transition) {
        let election = previous.and_then(|it| it.election.clone());
        let mut candidate = Candidate { election, ..Candidate::new(core, Phase::PreVote) };
        candidate.ask_for_pre_votes(core);
        // The own pre-vote needs no disk: it binds nobody.
        let next = if core.is_admitted() {
            candidate.on_pre_vote_reply(core, core.config.id, true)
        } else {
            Transition::Stay
        };
        (candidate, next)
    }

    /// Campaigns in the term just entered, beginning with a vote for itself.
    pub(crate) fn campaign(core: &mut Core, transfer: bool) -> Candidate {
        assert!(core.hard_state.vote.is_none(), "one vote a term");
        core.hard_state.vote = Some(core.config.id);
        let (last, is_in_every_quorum) = (core.log.last(), core.is_in_every_quorum());
        // The request is a promise, too. A candidate that forgot it could ask again in the same
        // term with another log, and votes for the one would count for the other (see
        // scripts/vote_request_waits_for_disk).
        for peer in core.peers() {
            core.promise(peer, Body::Vote { last, transfer, is_in_every_quorum });
        }
        Candidate { election: Some(Election::default()), ..Candidate::new(core, Phase::Vote) }
    }

    pub(crate) fn is_pre_candidate(&self) -> bool {
        self.phase != Phase::Vote
    }

    pub(crate) fn on_tick(&mut self, core: &mut Core) -> Transition {
        if let Some(election) = self.election.as_mut().filter(|_| core.is_writing_vote()) {
            election.write_ticks += 1;
            return Transition::Stay;
        }
        self.elapsed += 1;
        if self.repeat_at.take_if(|at| *at <= self.elapsed).is_some() && core.may_campaign() {
            self.ask_for_pre_votes(core);
        }
        if self.elapsed < core.backed_off(self.election_timeout) || !core.may_campaign() {
            Transition::Stay
        } else {
            core.next_election()
        }
    }

    /// Plans to repeat the pre-vote request, which may not have reached a peer that connects only
    /// now. Otherwise the election would wait for another timeout. Members repeat in turn, by id,
    /// because two that did so at once would split the vote.
    pub(crate) fn on_connected(&mut self, core: &Core, peer: NodeId) {
        if self.phase == Phase::PreVote && !self.pre_votes.contains_key(&peer) {
            let earlier = core.membership().voters().filter(|voter| *voter < core.config.id);
            let ticks = 1 + Follower::turn(&core.config) * earlier.count() as u32;
            self.repeat_at.get_or_insert(self.elapsed + ticks);
        }
    }

    /// Asks a peer again that has refused its pre-vote, and now campaigns with a shorter log. It may
    /// have protected the leader for longer, and neither could win before another timeout.
    pub(crate) fn ask_again(&mut self, core: &mut Core, peer: NodeId) {
        if self.phase == Phase::PreVote && self.pre_votes.get(&peer) == Some(&false) {
            self.pre_votes.remove(&peer);
            self.ask_for_pre_votes(core);
        }
    }

    /// Abandons the pre-votes for a rival that this member has granted one. If both went on, both
    /// could win theirs, and split the vote (see scripts/pre_vote_tie_goes_to_lower_id).
    pub(crate) fn give_way(&mut self) {
        if self.phase == Phase::PreVote {
            (self.phase, self.repeat_at) = (Phase::Yielded, None);
        }
    }

    /// Asks the peers that have not answered for their pre-votes.
    fn ask_for_pre_votes(&self, core: &mut Core) {
        let (last, is_in_every_quorum) = (core.log.last(), core.is_in_every_quorum());
        let term = core.hard_state.term.next();
        for peer in core.peers().into_iter().filter(|peer| !self.pre_votes.contains_key(peer)) {
            core.send_in(term, peer, Body::PreVote { last, is_in_every_quorum });
        }
    }

    pub(crate) fn on_pre_vote_reply(
        &mut self,
        core: &Core,
        from: NodeId,
        granted: bool,
    ) -> Transition {
        if self.phase != Phase::PreVote {
            return Transition::Stay;
        }
        count(core, &mut self.pre_votes, (from, granted), Transition::Campaign { transfer: false })
    }

    /// Counts a vote, if it is for this log. One that was promised to another incarnation of it
    /// says nothing of this one (see scripts/incarnation_vote_for_lost_log_ignored).
    pub(crate) fn on_vote_reply(
        &mut self,
        core: &mut Core,
        from: NodeId,
        granted: bool,
        last: Position,
        candidate: Incarnation,
    ) -> Transition {
        let is_for_us = (last, candidate) == (core.log.last(), core.incarnation);
        if !is_for_us {
            return Transition::Stay;
        }
        if !granted && !core.config.pre_vote {
            core.back_off();
        }
        self.count_vote(core, from, granted)
    }

    /// Counts the own vote when it is on disk, like any other. Else this member could forget it,
    /// and vote for another candidate in a term that it won.
    pub(crate) fn on_persisted(&mut self, core: &mut Core) -> Transition {
        if self.phase != Phase::Vote || !core.has_own_vote_on_disk() || !core.is_admitted() {
            return Transition::Stay;
        }
        self.count_vote(core, core.config.id, true)
    }

    fn new(core: &mut Core, phase: Phase) -> Candidate {
        let range = core.config.election_ticks;
        let election_timeout = range + core.random_ticks(range);
        let (pre_votes, election) = Default::default();
        Candidate { phase, pre_votes, election, elapsed: 0, election_timeout, repeat_at: None }
    }

    fn count_vote(&mut self, core: &Core, from: NodeId, granted: bool) -> Transition {
        let Some(Election { votes, write_ticks }) = &mut self.election else {
            return Transition::Stay;
        };
        count(core, votes, (from, granted), Transition::Lead { write_ticks: *write_ticks })
    }
}

/// Counts the first response of a voter; later ones are copies.
fn count(
    core: &Core,
    votes: &mut BTreeMap<NodeId, bool>,
    (from, granted): (NodeId, bool),
    won: Transition,
) -> Transition {
    votes.entry(from).or_insert(granted);
    match core.membership().vote_result(votes) {
        VoteResult::Pending => Transition::Stay,
        VoteResult::Won => won,
        VoteResult::Lost => Transition::Follow { term: core.hard_state.term, leader: None },
    }
}

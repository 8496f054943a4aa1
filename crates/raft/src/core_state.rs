//! The state that every role shares, and the effects that it gathers for the driver.

use crate::admissions::{Admission, AdmissionStatus, Incarnation};
use crate::config::{Config, LogBase, Restored};
use crate::entry::{Entry, EntryKind, HardState, Index, NodeId, Position, Term};
use crate::lineage::Mark;
use crate::log::{Log, Slice};
use crate::membership::Membership;
use crate::message::{Body, Message};
use crate::reads::{ReadId, ReadReady};
use crate::ready::{Fetch, FetchFor, Notice, Persist, Ready, Ticket};
use crate::silence::Silence;
use crate::transition::Transition;
use bytes::Bytes;
use std::collections::BTreeMap;
use std::hash::{Hash, Hasher};

/// Maximum number of times that the election timeout doubles.
const DOUBLINGS_MAX: u32 = 5;

/// The state that a member has in every role.
#[derive(Clone, Debug)]
pub(crate) struct Core {
    pub(crate) config: Config,
    pub(crate) incarnation: Incarnation,
    pub(crate) hard_state: HardState,
    pub(crate) log: Log,
    /// The last entry that the log may have held before it was damaged, while it may lack some that it had
    /// acknowledged; see [`Core::take_persist`].
    lost: Position,
    /// Term and vote as last handed to the disk, and as known to be on it.
    submitted_hard_state: HardState,
    durable_hard_state: HardState,
    last_ticket: Ticket,
    /// The base after which the next [`Persist`] lets the log on disk begin anew.
    restart_after: Option<Position>,
    /// Entries and promises for the next [`Persist`].
    unwritten: Vec<Entry>,
    promises: Vec<Message>,
    /// The next [`Ready`], without its `persist` and without entries that can still be applied.
    pub(crate) ready: Ready,
    /// Incarnations of peers' logs that were heard of and that this log does not name.
    unadmitted: BTreeMap<NodeId, Incarnation>,
    /// The last incarnation of each peer that was reported as replaced, so that it is reported
    /// once.
    reported_replaced: BTreeMap<NodeId, Incarnation>,
    /// Whether the state machine takes no entries for now.
    pub(crate) is_apply_paused: bool,
    /// Whether entries for the state machine are being read from disk.
    applying_from_disk: bool,
    /// The term in which the election timeout last doubled, and the number of doublings.
    back_off: (Term, u32),
    /// The last term in which this member has yielded to another candidate.
    yielded_in: Option<Term>,
    /// See [`crate::Node::use_fast_paths`].
    pub(crate) has_fast_paths: bool,
    pub(crate) silence: Silence,
    rng: u64,
    pub(crate) dropped: u64,
    /// The latest term whose leader is known, and that leader. Kept across roles: a pre-candidate
    /// still knows who leads its term.
    pub(crate) known_leader: Option<(Term, NodeId)>,
}

impl Core {
    pub(crate) fn new(config: Config, membership: Membership, restored: Restored) -> Core {
        let Restored { incarnation, hard_state, lost, .. } = restored;
        let log = Log::restore(restored, membership, config.tail_bytes_max);
        assert!(log.last().term <= hard_state.term, "a log is no newer than the term");
        Core {
            rng: config.seed,
            config,
            incarnation,
            hard_state,
            log,
            lost,
            submitted_hard_state: hard_state,
            durable_hard_state: hard_state,
            last_ticket: Ticket(0),
            restart_after: None,
            unwritten: Vec::new(),
            promises: Vec::new(),
            ready: Ready::default(),
            unadmitted: BTreeMap::new(),
            reported_replaced: BTreeMap::new(),
            is_apply_paused: false,
            applying_from_disk: false,
            back_off: (Term(0), 0),
            yielded_in: None,
            has_fast_paths: false,
            silence: Silence::default(),
            dropped: 0,
            known_leader: None,
        }
    }

    /// Sends a message that claims nothing about this member's disk.
    pub(crate) fn send(&mut self, to: NodeId, body: Body) {
        self.send_in(self.hard_state.term, to, body);
    }

    /// Sends such a message in another term than the current one, as only pre-votes do.
    pub(crate) fn send_in(&mut self, term: Term, to: NodeId, body: Body) {
        let (from, incarnation) = (self.config.id, self.incarnation);
        self.ready.messages.push(Message { from, to, term, incarnation, body });
    }

    /// Sends a promise: a message that claims that term, vote and log are on disk. It leaves when
    /// they are.
    pub(crate) fn promise(&mut self, to: NodeId, body: Body) {
        let term = self.hard_state.term;
        let (from, incarnation) = (self.config.id, self.incarnation);
        self.promises.push(Message { from, to, term, incarnation, body });
    }

    /// Drops commit indexes that were not sent yet: what the peer is known to hold may not be true
    /// of its next connection.
    pub(crate) fn retract_commits(&mut self, peer: NodeId) {
        let claims = |body: &Body| matches!(body, Body::Heartbeat { .. } | Body::Commit { .. });
        self.ready.messages.retain(|message| message.to != peer || !claims(&message.body));
    }

    /// Counts and drops a message that no correct peer sends.
    pub(crate) fn drop_invalid(&mut self) -> Transition {
        self.dropped += 1;
        Transition::Stay
    }

    /// Drops a message which shows that its sender has committed another entry at `index`, and
    /// reports that.
    pub(crate) fn contradicted(&mut self, index: Index) -> Transition {
        self.ready.notices.push(Notice::Contradicted { index });
        self.drop_invalid()
    }

    /// Accepts `from` as the leader of the current term. Returns false if another one led it: at
    /// most one leader is elected in a term (section 5.2).
    pub(crate) fn check_leader(&mut self, from: NodeId) -> bool {
        let term = self.hard_state.term;
        match self.known_leader {
            Some((of, leader)) if of == term => leader == from,
            _ => {
                self.known_leader = Some((term, from));
                true
            }
        }
    }

    /// Enters a term, without a vote in it.
    pub(crate) fn enter_term(&mut self, term: Term) {
        assert!(term >= self.hard_state.term, "terms never go back");
        if term > self.hard_state.term {
            self.hard_state = HardState { term, vote: None };
        }
    }

    /// Reserves memory for entries that will be appended.
    pub(crate) fn reserve(&mut self, entries: usize) {
        self.unwritten.reserve(entries);
    }

    /// Appends an entry of the current term to the log.
    pub(crate) fn append(&mut self, kind: EntryKind, payload: Bytes) -> Position {
        let at = Position::new(self.hard_state.term, self.log.last().index.next());
        let entry = Entry { at, kind, payload };
        self.unwritten.push(entry.clone());
        self.log.append([entry]);
        at
    }

    /// Makes the log continue with `entries`, which follow an entry that it holds. Returns false if
    /// they contradict committed entries.
    pub(crate) fn splice(&mut self, entries: Vec<Entry>) -> bool {
        let Some(added) = self.log.splice(entries) else { return false };
        if let Some(first) = added.first() {
            // Entries that were not handed out yet are replaced before the disk hears of them.
            let kept = self.unwritten.iter().take_while(|old| old.at.index < first.at.index);
            self.unwritten.truncate(kept.count());
        }
        self.unwritten.extend(added);
        true
    }

    /// Goes on from a checkpoint of the state machine at `base`, which is beyond what is applied here.
    /// Returns whether the log lacked that position, so that it begins anew.
    ///
    /// Then no entry that is given up is or will be committed (section 7). Those up to the base that
    /// are committed are in the checkpoint. One behind the base would follow the committed entry at
    /// the base's index in every log (section 5.3), and here it follows another. So nobody commits it
    /// with the help of this disk either: a leader whose log lacks the base was followed by one that
    /// committed it, and what a quorum had acknowledged before, that one has, too.
    ///
    /// The last position may become an older one, and this member may vote for logs that it would have
    /// refused. That elects nobody who lacks a committed entry. What commits is an entry of its
    /// leader's own term, on the disks of a quorum. If this member is one of these, it still holds the
    /// entry, in the log or in the checkpoint, and its last position is no older.
    pub(crate) fn install(&mut self, base: LogBase) -> bool {
        let at = base.position;
        // What was read from disk for the state machine and not handed out yet comes too late.
        self.ready.committed.clear();
        if self.log.position(at.index) == Some(at) {
            self.log.commit(at.index);
            self.log.apply(at.index);
            return false;
        }
        self.log.restart_after(base);
        self.restart_after = Some(at);
        self.unwritten.clear();
        // Votes stand. Other promises that were not handed out speak of the entries that are gone.
        self.promises.retain(|message| matches!(message.body, Body::VoteReply { .. }));
        true
    }

    /// Records that the write of `ticket` and all before it are on disk.
    pub(crate) fn persisted(&mut self, ticket: Ticket) {
        assert!(ticket <= self.last_ticket, "only what was handed out is persisted");
        self.silence.note_written(ticket);
        if let Some(hard_state) = self.log.write_completed(ticket) {
            self.durable_hard_state = hard_state;
        }
    }

    /// Returns whether this member's vote for itself in the current term is on disk.
    pub(crate) fn has_own_vote_on_disk(&self) -> bool {
        self.durable_hard_state == self.hard_state
            && self.durable_hard_state.vote == Some(self.config.id)
    }

    /// Returns whether this member's vote is on its way to the disk. That time counts for no election
    /// timeout, and no new election is encouraged meanwhile, which would void the vote.
    pub(crate) fn is_writing_vote(&self) -> bool {
        self.hard_state.vote.is_some() && self.durable_hard_state != self.hard_state
    }

    /// Returns the way in which this member begins an election.
    pub(crate) fn next_election(&self) -> Transition {
        if self.config.pre_vote {
            Transition::PreCampaign
        } else {
            Transition::Campaign { transfer: false }
        }
    }

    /// Doubles the election timeout, once a term, until a leader commits. Elections that end each other,
    /// as after a split vote or without pre-votes, thus come to last longer than any slow write.
    pub(crate) fn back_off(&mut self) {
        let (term, doublings) = (self.hard_state.term, self.doublings());
        if self.back_off.0 < term {
            self.back_off = (term, DOUBLINGS_MAX.min(doublings + 1));
        }
    }

    /// Returns whether a rival wins a tie with this member: its log is longer, or equal and its id is lower.
    pub(crate) fn comes_after(&self, rival: NodeId, last: Position) -> bool {
        (last, self.config.id) > (self.log.last(), rival)
    }

    /// Lets another candidate of this term begin the next one, if it wins the tie. Without pre-votes,
    /// nobody sees a campaign before its vote is on disk, so chance alone may split many votes in a row
    /// (see scripts/election_split_vote_yields_to_lower_id).
    pub(crate) fn yield_to(&mut self, rival: NodeId, last: Position) {
        let HardState { term, vote } = self.hard_state;
        if self.comes_after(rival, last) && vote == Some(self.config.id) && !self.config.pre_vote {
            self.yielded_in = Some(term);
        }
    }

    /// Returns an election timeout after those doublings. That of a member which yields exceeds its
    /// rival's by at least the shortest one.
    pub(crate) fn backed_off(&self, ticks: u32) -> u32 {
        let term = self.hard_state.term;
        let yields = self.yielded_in == Some(term)
            && self.known_leader.is_none_or(|(led_term, _)| led_term < term);
        let delay = if yields { self.config.election_ticks.saturating_mul(2) } else { 0 };
        ticks.saturating_add(delay).saturating_mul(1 << self.doublings())
    }

    fn doublings(&self) -> u32 {
        let (since, doublings) = self.back_off;
        let has_ended =
            || self.log.position(self.log.committed()).is_some_and(|at| at.term >= since);
        if doublings == 0 || has_ended() { 0 } else { doublings }
    }

    /// Returns whether this member may campaign: not before its term and vote are on disk. Until
    /// then it could not win, and its new terms would keep others from winning.
    ///
    /// A voter that is being removed may, as long as its removal is not known to be committed: its log may
    /// be the longest of those whose votes are needed. See [`Core::campaign_delay`].
    pub(crate) fn may_campaign(&self) -> bool {
        let admission_status = self.log.admission_status(self.config.id, self.incarnation);
        let is_whole = !matches!(admission_status, AdmissionStatus::Replaced { .. });
        let is_whole = is_whole && !self.lacks_entries();
        self.is_voter_still() && is_whole && self.durable_hard_state == self.hard_state
    }

    /// Returns the ticks by which this member campaigns later than others. Who is being removed would only
    /// have to hand leadership over, and campaigns when none of the others could win.
    pub(crate) fn campaign_delay(&self) -> u32 {
        let is_staying = self.membership().is_incoming(self.config.id);
        if is_staying { 0 } else { 2 * self.config.election_ticks }
    }

    /// Returns whether the log may lack entries that it had acknowledged before it was damaged.
    pub(crate) fn lacks_entries(&self) -> bool {
        self.lost != Position::ORIGIN
    }

    /// Returns whether a candidate's log has all that this member may have helped to commit (section 5.4.1). One
    /// that is in every quorum has all that was ever committed. Only the candidate can tell that: what a damaged log
    /// has lost may have changed the members (see scripts/damage_vote_after_members_changed).
    pub(crate) fn is_up_to_date(&self, last: Position, is_in_every_quorum: bool) -> bool {
        // An empty log may be a wiped one, which knows only the founders.
        if is_in_every_quorum && self.lacks_entries() && last != Position::ORIGIN {
            // This member cannot campaign, so if it refused because of an uncommitted tail, no leader
            // could be elected (see scripts/damage_vote_ignores_uncommitted_tail).
            let committed = self.log.position(self.log.committed());
            return last >= committed.expect("the log holds its commit index");
        }
        last >= self.log.last() && last >= self.lost
    }

    /// Returns whether nothing can have been committed without this member, whether a change in
    /// progress was completed or aborted (see scripts/damage_vote_after_change_aborted).
    pub(crate) fn is_in_every_quorum(&self) -> bool {
        let mut memberships = self.log.memberships().since(self.log.committed());
        memberships.all(|members| members.is_in_every_majority(self.config.id))
    }

    /// Returns whether this member's own vote and disk count.
    pub(crate) fn is_admitted(&self) -> bool {
        let admission_status = self.log.admission_status(self.config.id, self.incarnation);
        admission_status == AdmissionStatus::Admitted
    }

    /// Checks the sender's incarnation. Returns `None` if the message is to be ignored, else
    /// whether the sender counts towards quorums.
    pub(crate) fn check_incarnation(&mut self, message: &Message) -> Option<bool> {
        let Message { from, incarnation: presented, .. } = *message;
        let admissions = self.log.admissions();
        // Nearly always there is nothing to remember.
        if self.unadmitted.is_empty() && admissions.names_only(from, presented) {
            return Some(true);
        }
        match self.log.admission_status(from, presented) {
            AdmissionStatus::Admitted | AdmissionStatus::Unknown
                if !self.incarnation.is_named() =>
            {
                Some(true)
            }
            admission_status @ (AdmissionStatus::Admitted | AdmissionStatus::Unknown) => {
                let is_member = self.log.memberships().latest().contains(from);
                if admissions.latest(from) != Some(presented) && is_member {
                    self.unadmitted.insert(from, presented);
                } else if !self.unadmitted.is_empty() {
                    self.unadmitted.remove(&from);
                }
                Some(admission_status == AdmissionStatus::Admitted)
            }
            AdmissionStatus::Replaced { admitted } => {
                // A lower number may also be that of a late message, from an earlier incarnation of
                // the log that counts.
                let is_another = presented.start == admitted.start;
                if is_another && self.reported_replaced.insert(from, presented) != Some(presented) {
                    self.ready.notices.push(Notice::Replaced { peer: from, admitted, presented });
                }
                // The very first admission may not be committed, and another leader's may replace
                // it: that one must be heard.
                let is_certain = !admissions.committed().is_empty();
                (!is_certain && message.body.is_of_leader()).then_some(false)
            }
        }
    }

    /// Returns whether entries for the state machine are being read from disk.
    pub(crate) fn is_reading_for_apply(&self) -> bool {
        self.applying_from_disk
    }

    /// Returns whether peers were heard of whose incarnations this log does not name.
    pub(crate) fn has_unadmitted(&self) -> bool {
        !self.unadmitted.is_empty()
    }

    /// Takes the incarnations that this member should admit as the leader: its own, and those of
    /// peers that it heard of. None is returned again before it is heard of again.
    pub(crate) fn take_admission_due(&mut self) -> Option<Admission> {
        let (id, incarnation) = (self.config.id, self.incarnation);
        if !incarnation.is_named() {
            return None;
        }
        let (log, admissions) = (&self.log, self.log.admissions());
        let mut due = std::mem::take(&mut self.unadmitted);
        due.insert(id, incarnation);
        if admissions.effective().is_none() {
            // The first admission counts at once, so it may only name those that count without it.
            let counts = |(id, incarnation): &(NodeId, Incarnation)| {
                log.admission_status(*id, *incarnation) == AdmissionStatus::Admitted
            };
            let (first, others) = due.into_iter().partition(counts);
            (due, self.unadmitted) = (first, others);
        }
        due.retain(|id, incarnation| {
            let is_first = admissions.effective().is_none_or(|named| !named.contains_key(id));
            let latest = admissions.latest(*id);
            incarnation.is_named()
                && latest.is_none_or(|latest| {
                    latest != *incarnation && (is_first || incarnation.continues(latest))
                })
        });
        (!due.is_empty()).then_some(due)
    }

    /// Returns the members of the cluster, as the last entry that names them says.
    pub(crate) fn membership(&self) -> &Membership {
        self.log.memberships().latest()
    }

    /// Returns the other members, ascending.
    pub(crate) fn peers(&self) -> Vec<NodeId> {
        self.membership().members().filter(|id| *id != self.config.id).collect()
    }

    /// Returns whether this member is a voter, or was until an entry that is not known to be committed.
    pub(crate) fn is_voter_still(&self) -> bool {
        let mut memberships = self.log.memberships().since(self.log.committed());
        self.is_voter() || memberships.any(|membership| membership.is_voter(self.config.id))
    }

    /// Returns whether this member is a voter.
    pub(crate) fn is_voter(&self) -> bool {
        self.membership().is_voter(self.config.id)
    }

    pub(crate) fn fetch(&mut self, purpose: FetchFor, from: Index, to: Index) {
        let bytes_max = self.config.append_bytes_max;
        self.ready.fetches.push(Fetch { purpose, from, to, bytes_max });
    }

    pub(crate) fn read_ready(&mut self, id: ReadId, index: Index) {
        self.ready.reads.push(ReadReady { id, index });
    }

    pub(crate) fn read_lost(&mut self, id: ReadId) {
        self.ready.reads_lost.push(id);
    }

    /// Returns the next random number of the seed's sequence (splitmix64).
    pub(crate) fn random(&mut self) -> u64 {
        self.rng = self.rng.wrapping_add(0x9e37_79b9_7f4a_7c15);
        mix(self.rng)
    }

    /// Returns the mark with which this process begins the current term. A member that does not
    /// name its log has none.
    pub(crate) fn mark_of_term(&self) -> Option<Mark> {
        let number = mix(mix(self.config.seed) ^ self.hard_state.term.0);
        Mark::of_number(number.max(1)).filter(|_| self.incarnation.is_named())
    }

    /// Returns a random number of ticks below `bound`.
    pub(crate) fn random_ticks(&mut self, bound: u32) -> u32 {
        (self.random() % u64::from(bound.max(1))) as u32
    }

    pub(crate) fn fetched_for_apply(&mut self, from: Index, entries: Vec<Entry>) {
        self.applying_from_disk = false;
        if from != self.log.applied().next() {
            return;
        }
        if let Some(last) = entries.last() {
            self.log.apply(last.at.index);
        }
        self.ready.committed.extend(entries);
    }

    /// Hands committed entries to the state machine, or asks the disk for them. They are on the
    /// disks of a quorum, which need not include this member's: if it loses them, it loses the
    /// state that applied them, too, and gets both again, or a checkpoint holds them.
    fn apply(&mut self) {
        let (from, to) = (self.log.applied().next(), self.log.committed());
        if from > to || self.applying_from_disk || self.is_apply_paused {
            return;
        }
        match self.log.slice(from, to, self.config.append_bytes_max) {
            Slice::Entries(entries) => {
                let last = entries.last().expect("one at least is in the log");
                self.log.apply(last.at.index);
                self.ready.committed.extend(entries);
            }
            Slice::OnDisk(end) => {
                self.applying_from_disk = true;
                self.fetch(FetchFor::Apply, from, end);
            }
        }
    }

    /// Returns the next write, if there is one.
    ///
    /// It may be the one after which a damaged log holds again all that it had acknowledged: when the log
    /// admits the incarnation that began since the damage. The leader that appended this admission had heard of
    /// that incarnation. What it had counted of earlier ones stands before the admission in its log, and what
    /// earlier leaders had committed, too (section 5.4).
    fn take_persist(&mut self) -> Option<Persist> {
        let changed = self.hard_state != self.submitted_hard_state;
        let is_empty = self.unwritten.is_empty() && self.promises.is_empty();
        if !changed && self.restart_after.is_none() && is_empty {
            return None;
        }
        let completes_log = self.lacks_entries()
            && self.log.admissions().latest(self.config.id) == Some(self.incarnation);
        if completes_log {
            self.lost = Position::ORIGIN;
        }
        self.submitted_hard_state = self.hard_state;
        self.last_ticket = Ticket(self.last_ticket.0 + 1);
        self.log.write_started(self.last_ticket, self.hard_state);
        if changed || completes_log || self.restart_after.is_some() || !self.unwritten.is_empty() {
            self.silence.note_sync_started(self.last_ticket);
        }
        Some(Persist {
            ticket: self.last_ticket,
            hard_state: changed.then_some(self.hard_state),
            restart_after: self.restart_after.take(),
            entries: std::mem::take(&mut self.unwritten),
            completes_log,
            commit: self.log.committed(),
            then_send: std::mem::take(&mut self.promises),
        })
    }

    pub(crate) fn take_ready(&mut self) -> Ready {
        self.apply();
        self.ready.persist = self.take_persist();
        std::mem::take(&mut self.ready)
    }
}

/// Scrambles the bits of a number (the output function of splitmix64).
fn mix(mut z: u64) -> u64 {
    z = (z ^ z >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    z = (z ^ z >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    z ^ z >> 31
}

impl Hash for Core {
    fn hash<H: Hasher>(&self, state: &mut H) {
        let Core {
            config,
            incarnation,
            hard_state,
            log,
            lost,
            submitted_hard_state,
            durable_hard_state,
            last_ticket: _,
            restart_after,
            unwritten,
            promises,
            ready,
            unadmitted,
            reported_replaced,
            is_apply_paused,
            applying_from_disk,
            back_off: _,
            yielded_in: _,
            has_fast_paths: _,
            silence: _,
            rng: _,
            dropped: _,
            known_leader,
        } = self;
        let Ready { messages, persist: _, fetches, committed, reads, reads_lost, notices: _ } =
            ready;
        known_leader.filter(|(term, _)| *term == hard_state.term).hash(state);
        (
            config.id,
            incarnation,
            hard_state,
            (log, lost),
            submitted_hard_state,
            durable_hard_state,
            restart_after,
            unwritten,
            promises,
        )
            .hash(state);
        (messages, fetches, committed, reads, reads_lost, applying_from_disk).hash(state);
        (unadmitted, reported_replaced, is_apply_paused).hash(state);
    }
}

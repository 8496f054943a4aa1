//! The one decision of a recovery: a pure function of the directories' facts and the flags.

use super::Options;
use raft::{Index, NodeId, Position};
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// The facts about one directory, with the pieces of the others.
#[derive(Clone, Debug)]
pub(super) struct Prospect {
    pub(super) member: NodeId,
    /// The last entry of its log.
    pub(super) has: Position,
    /// Whether it has all that it has acknowledged, and nothing prevents a start.
    pub(super) is_whole: bool,
    /// Whether later entries are corrupt or missing.
    pub(super) needs_others: bool,
    /// Whether it is corrupt and the others can complete it.
    pub(super) is_completed: bool,
    /// Whether its member would start with all that it has acknowledged, if the other members run.
    pub(super) can_start: bool,
    pub(super) is_excluded: bool,
    pub(super) has_corrupt_values: bool,
    /// The number of values that were found in no directory.
    pub(super) lost_values: usize,
}

/// The facts about all directories.
pub(super) struct Facts {
    pub(super) prospects: Vec<Prospect>,
    /// The place of the most up-to-date one. The other facts are about it.
    pub(super) chosen: usize,
    /// The voters in its member list.
    pub(super) voters: Vec<NodeId>,
    pub(super) readable: Option<ReadableLoss>,
    /// Whether corruption hides if another directory has its timeline.
    pub(super) is_doubted: bool,
    /// Whether its cluster was ever restored or recovered, as every trial is.
    pub(super) is_refounded: bool,
}

/// Entries behind corruption, which are later than all that can be kept.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ReadableLoss {
    /// The place of their directory.
    pub(super) place: usize,
    pub(super) last: Index,
}

/// The decision, with the details that go with it.
pub(super) struct Plan {
    pub(super) action: Action,
    pub(super) losses: Vec<Loss>,
    pub(super) outlook: Outlook,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Reports, and changes nothing.
    Compare,
    /// Fails, because the operator has not accepted the losses.
    Refuse,
    /// Makes the chosen member the only one of a new cluster.
    Force { accepts_loss: bool },
}

/// Data in these directories that a new cluster would lack.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Readable(ReadableLoss),
    /// Corrupt values that no directory has.
    Values,
    /// The writes of the real cluster, if the chosen directory is that of a trial.
    Timeline,
}

/// The writes that the members which are not there may have committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outlook {
    /// None, because a majority of the voters is whole. If it `can_start`, it needs no new cluster.
    Majority {
        can_start: bool,
        is_doubted: bool,
        keeps_all: bool,
    },
    SoleVoterIsCorrupt,
    /// Any, with these voters that are missing or corrupt.
    Minority {
        missing: Vec<NodeId>,
    },
}

impl Prospect {
    /// Returns the place of the directory that a new cluster begins with.
    pub(super) fn most_up_to_date(all: &[Prospect]) -> usize {
        // The order of positions is Raft's: the log that is most up to date has all that the others have
        // committed. Of two that reach as far, a corrupt one may hold an entry that has changed.
        let rank = |it: &Prospect| {
            let is_intact = !it.is_completed && !it.has_corrupt_values;
            (it.has, it.is_whole, is_intact, Reverse(it.lost_values))
        };
        (0..all.len()).rev().max_by_key(|place| rank(&all[*place])).expect("one is required")
    }

    /// Returns whether it counts towards a majority. A member with an empty log may have been wiped.
    fn counts(&self) -> bool {
        !self.is_excluded && self.has.index.0 > 0
    }
}

/// Decides what a recovery does.
pub(super) fn plan(facts: &Facts, options: &Options) -> Plan {
    let losses = [
        facts.readable.map(Loss::Readable),
        (facts.prospects[facts.chosen].lost_values > 0).then_some(Loss::Values),
        (facts.is_doubted && facts.is_refounded).then_some(Loss::Timeline),
    ];
    let losses = Vec::from_iter(losses.into_iter().flatten());
    let action = match !losses.is_empty() {
        _ if !options.new_cluster => Action::Compare,
        true if !options.discard_readable_data => Action::Refuse,
        accepts_loss => Action::Force { accepts_loss },
    };
    Plan { action, outlook: outlook(facts, losses.is_empty()), losses }
}

fn outlook(facts: &Facts, keeps_all: bool) -> Outlook {
    let (all, voters) = (&facts.prospects, &facts.voters);
    let has = |id: NodeId, holds: fn(&Prospect) -> bool| {
        all.iter().any(|it| it.member == id && it.counts() && holds(it))
    };
    let missing = Vec::from_iter(voters.iter().copied().filter(|id| !has(*id, |it| it.is_whole)));
    if 2 * missing.len() >= voters.len() {
        let is_sole = voters.len() == 1 && all[facts.chosen].needs_others;
        return if is_sole { Outlook::SoleVoterIsCorrupt } else { Outlook::Minority { missing } };
    }
    let has_copies = BTreeSet::from_iter(all.iter().map(|it| it.member)).len() < all.len();
    // Only a running member serves values, and one that replaces its files loses its own.
    let can_all_run = !has_copies && all.iter().all(|it| it.can_start && it.counts());
    let can_start = 2 * voters.iter().filter(|id| has(**id, |it| it.can_start)).count()
        > voters.len()
        && (can_all_run || all.iter().all(|it| !it.has_corrupt_values));
    Outlook::Majority { can_start, is_doubted: facts.is_doubted, keeps_all }
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::Term;

    /// Each word is a member's id and its last index, followed by letters for its faults.
    fn facts(voters: u64, directories: &str) -> Facts {
        let prospect = |word: &str| Prospect {
            member: NodeId(word[..1].parse().unwrap()),
            has: Position::new(Term(1), Index(word[1..2].parse().unwrap())),
            is_whole: !word.contains('c'),
            needs_others: word.contains('c'),
            is_completed: word.contains('r'),
            can_start: !word.contains(['c', 'r']),
            is_excluded: word.contains('x'),
            has_corrupt_values: word.contains(['v', 'l']),
            lost_values: word.matches('l').count(),
        };
        let prospects = Vec::from_iter(directories.split(' ').map(prospect));
        let (chosen, voters) =
            (Prospect::most_up_to_date(&prospects), (1..=voters).map(NodeId).collect());
        Facts { prospects, chosen, voters, readable: None, is_doubted: false, is_refounded: false }
    }

    fn options(new_cluster: bool, discard_readable_data: bool) -> Options {
        Options {
            data_dirs: Vec::new(),
            new_cluster,
            discard_readable_data,
            bump_revision: None,
            archive: crate::archive_source::ArchiveFlags::of(String::new()),
        }
    }

    #[test]
    fn longest_log_is_chosen_and_then_the_first_with_the_least_corruption() {
        for (directories, expected) in [
            ("15 26c", 1),
            ("15c 25", 1),
            ("15r 25", 1),
            ("15v 25", 1),
            ("15ll 25l", 1),
            ("15 25", 0),
        ] {
            assert_eq!(facts(3, directories).chosen, expected, "{directories}");
        }
    }

    #[test]
    fn each_loss_needs_the_operators_consent() {
        type Change = fn(&mut Facts);
        let changes: [(Change, bool); 6] = [
            (|_| (), false),
            (|it| it.readable = Some(ReadableLoss { place: 0, last: Index(9) }), true),
            (|it| it.prospects[0].lost_values = 1, true),
            (|it| (it.is_doubted, it.is_refounded) = (true, true), true),
            (|it| it.is_doubted = true, false),
            (|it| it.is_refounded = true, false),
        ];
        for (change, accepts_loss) in changes {
            let mut facts = facts(3, "15");
            change(&mut facts);
            let actions = [(false, false), (true, false), (true, true)]
                .map(|(new, discards)| plan(&facts, &options(new, discards)).action);
            let forced = Action::Force { accepts_loss };
            assert_eq!(
                actions,
                [Action::Compare, if accepts_loss { Action::Refuse } else { forced }, forced]
            );
        }
    }

    #[test]
    fn only_whole_and_distinct_voters_make_a_majority() {
        let majority =
            |can_start, keeps_all| Outlook::Majority { can_start, is_doubted: false, keeps_all };
        let minority =
            |ids: &[u64]| Outlook::Minority { missing: ids.iter().copied().map(NodeId).collect() };
        for (voters, directories, expected) in [
            (3, "15 25", majority(true, true)),
            (3, "15 25r", majority(false, true)),
            (3, "15 25v", majority(true, true)),
            (3, "15 15 25v", majority(false, true)),
            (3, "15 25 35r", majority(true, true)),
            (3, "15 25v 35r", majority(false, true)),
            (3, "15 25v 35x", majority(false, true)),
            (4, "15 25 35r", majority(false, true)),
            (5, "15 25 35", majority(true, true)),
            (3, "15c", minority(&[1, 2, 3])),
            (3, "16l 25", majority(true, false)),
            (3, "15 15", minority(&[2, 3])),
            (3, "15 25c", minority(&[2, 3])),
            (3, "15 25x", minority(&[2, 3])),
            (3, "15 20", minority(&[2, 3])),
            (4, "15 25", minority(&[3, 4])),
            (1, "15c", Outlook::SoleVoterIsCorrupt),
        ] {
            assert_eq!(
                plan(&facts(voters, directories), &options(false, false)).outlook,
                expected,
                "{directories}"
            );
        }
    }
}

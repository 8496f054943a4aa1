//! Small clusters in all their states: three members, few terms and commands, and within these
//! bounds everything that can happen. `schedules` takes samples of a space without end; here a
//! small one is seen whole. Each test is one search, bounded by its [`Bounds`]; it prints these,
//! and how much it visited.
//!
//! Every message that was ever sent may arrive at any later time, any number of times, or never.
//! A write is on disk at any later time, and its promises leave then. An election timeout may end at any
//! time. A member may die at any time; it starts again from what is on its disk. After every step
//! the rules are checked: those of the core itself, those of one member (`member`: promises leave
//! when what they claim is on disk, and what is there never goes back), and those that only an
//! observer of all members can check (`history`: one leader a term, leaders hold what is
//! committed, logs match, all apply the same, a quorum has on disk what is committed, reads see
//! what was applied). What breaks a rule is told as the shortest sequence of inputs.
//!
//! The largest searches only run when asked for: `-- --ignored`. Some others have wider bounds
//! with `RAFT_KV_FULL_SIZE=1`.
//!
//! # Why so few states are enough
//!
//! Each of these leaves out only what can break nothing that the rest cannot break.
//!
//! - **The network forgets nothing.** What is on its way is the set of all messages ever sent; a
//!   lost one is one that never arrives. So a world with more messages can do whatever one with
//!   fewer can, if the members and the history are the same: it *covers* the other, which need not
//!   be looked at. What is counted as a state is the members and the history; worlds of one state
//!   are counted besides, as far as none that was known covered them.
//! - **Answers come at once.** When a message changes nothing at its receiver, but is answered, the
//!   answer is added without a step: by the same argument, that makes nothing impossible.
//! - **What comes late is forgotten:** answers and commit indexes of a term before that on the disk
//!   of their receiver. That such a message does nothing is tried, not believed: at the end each
//!   is given to every state of its receiver for which it comes late.
//! - **Writes that hold nothing** but promises are joined to the write before, as a driver may do;
//!   if there is none, they are done at once. What a crash could take from them is a message.
//! - **Time stands still.** An input uses up the ticks that it takes, so no state is in the middle
//!   of a wait. Random numbers decide how long a wait is and nothing else here; the hash of a node leaves
//!   it out.
//! - **Members are looked up.** What comes of an input to a member does not depend on the others, so
//!   the core runs once for each state of a member (`catalogue`). They are told apart by hashes of
//!   64 bits, and there are some thousands of them; states of the cluster are compared exactly.
//!
//! Members are interchangeable, so little is lost when only some of them campaign.
//!
//! # How it is trusted
//!
//! Bugs were planted in the core, one at a time, and found: votes for shorter logs, votes that a
//! restart forgets or that leave before their write, votes and acknowledgements that count in
//! another term, entries of an earlier term that count (figure 8), a leader that counts itself
//! before its disk, commit indexes beyond what is known to be equal, late writes that count
//! for what replaced their entries, reads that another round confirms, logs that are given up though they
//! hold the checkpoint's entry, or in memory only.

#![allow(
    clippy::disallowed_types,
    reason = "tables whose order nobody sees, and a clock for the log"
)]

mod bounds;
mod catalogue;
mod history;
mod member;
mod path;
mod search;

use bounds::{Bounds, Members};
use search::{Order, Search};
use splitmix64::sized;
use std::time::Instant;

/// Everybody campaigns against everybody: votes are split, lost, doubled and late, and members
/// forget what was not on their disks.
#[test]
#[ignore = "takes ten seconds"]
fn elections_between_all_with_slow_disks_and_a_crash() {
    search(Bounds { writes_max: 2, crashes: 1, ..Bounds::elections(&[&[1, 2], &[1, 2, 3]]) });
}

/// Remains of one term meet the one after the next.
#[test]
fn elections_in_three_terms_with_slow_disks() {
    let terms = sized::<&[&[u64]]>(&[&[1], &[2], &[1]], &[&[1, 2], &[1, 2], &[1, 2]]);
    search(Bounds { writes_max: sized(1, 2), ..Bounds::elections(terms) });
}

#[test]
fn elections_with_pre_vote_and_check_quorum() {
    let terms = sized::<&[&[u64]]>(&[&[1], &[2]], &[&[1, 2], &[1, 2]]);
    search(Bounds { pre_vote: true, heartbeats: true, ..Bounds::elections(terms) });
}

#[test]
fn one_leader_with_a_command_slow_disks_and_a_crash() {
    search(Bounds { proposals: 1, writes_max: 1, crashes: 1, ..Bounds::elections(&[&[1]]) });
}

/// Appends that overtake each other on their way to a disk that has not caught up.
#[test]
#[ignore = "takes minutes"]
fn one_leader_with_two_commands_slow_disks_and_a_crash() {
    let slow = Bounds { fast_paths: false, ..Bounds::elections(&[&[1]]) };
    search(Bounds { proposals: 2, writes_max: 2, crashes: 1, ..slow });
}

/// With the fast paths, that search needs more than 4 GiB. These two have a part of it each.
#[test]
#[ignore = "takes a minute"]
fn one_leader_with_fast_paths_and_slow_disks() {
    search(Bounds { proposals: 1, writes_max: 2, crashes: 1, ..Bounds::elections(&[&[1]]) });
    search(Bounds { proposals: 2, writes_max: 1, ..Bounds::elections(&[&[1]]) });
}

/// The next leader keeps or replaces what the last one left, on disk or not, committed or not.
#[test]
fn a_change_of_leaders_with_slow_disks_and_a_crash() {
    search(Bounds { writes_max: 1, crashes: 1, ..Bounds::elections(&[&[1], &[2]]) });
}

#[test]
#[ignore = "takes ten seconds"]
fn a_change_of_leaders_with_a_command_slow_disks_and_a_crash() {
    search(Bounds { proposals: 1, writes_max: 1, crashes: 1, ..Bounds::elections(&[&[1], &[2]]) });
}

#[test]
#[ignore = "takes ten seconds"]
fn a_change_of_leaders_with_two_commands() {
    search(Bounds { proposals: 2, ..Bounds::elections(&[&[1], &[2]]) });
}

/// A leader that starts again after the last acknowledged entry sends entries twice.
#[test]
fn a_change_of_leaders_with_broken_connections() {
    let single_entries = Bounds { single_entries: true, ..Bounds::elections(&[&[1], &[2]]) };
    search(Bounds { proposals: sized(0, 1), disconnects: 1, ..single_entries });
}

/// Logs begin anywhere up to the commit index.
#[test]
fn a_change_of_leaders_with_purges_and_a_crash() {
    search(Bounds { purges: true, crashes: 1, ..Bounds::elections(&[&[1], &[2]]) });
}

/// Checkpoints overtake appends, and take the place of logs that are on their way to the disk.
#[test]
fn a_change_of_leaders_with_checkpoints_and_slow_disks() {
    let checkpoints = Bounds { purges: true, installs: true, ..Bounds::elections(&[&[1], &[2]]) };
    search(Bounds { writes_max: 1, ..checkpoints });
}

#[test]
fn a_change_of_leaders_with_checkpoints_and_a_crash() {
    search(Bounds { installs: true, crashes: 1, ..Bounds::elections(&[&[1], &[2]]) });
}

/// A checkpoint takes the place of entries, and of promises about them, that the disk never heard of.
#[test]
#[ignore = "takes ten seconds"]
fn a_change_of_leaders_with_checkpoints_and_batches() {
    search(Bounds { installs: true, inputs_max: 2, ..Bounds::elections(&[&[1], &[2]]) });
}

#[test]
#[ignore = "takes a minute"]
fn a_change_of_leaders_with_a_command_purges_and_a_crash() {
    let purges = Bounds { purges: true, ..Bounds::elections(&[&[1], &[2]]) };
    search(Bounds { proposals: 1, crashes: 1, ..purges });
}

/// Entries are replaced and terms end before the driver carries out any effect.
#[test]
fn a_change_of_leaders_with_batches() {
    search(Bounds { inputs_max: 2, ..Bounds::elections(&[&[1], &[2]]) });
}

#[test]
#[ignore = "takes ten seconds"]
fn a_change_of_leaders_with_reads() {
    search(Bounds { reads: 1, heartbeats: true, ..Bounds::elections(&[&[1], &[2]]) });
}

/// Below the feature level of the fast paths, only a leader commits.
#[test]
fn a_change_of_leaders_without_fast_paths() {
    let slow = Bounds { fast_paths: false, ..Bounds::elections(&[&[1], &[2]]) };
    search(Bounds { writes_max: 1, crashes: 1, ..slow });
}

/// A follower may apply the command before its leader does. A read at any member sees it then.
#[test]
#[ignore = "takes ten seconds"]
fn one_leader_with_a_command_slow_disks_and_a_read() {
    search(Bounds { proposals: 1, reads: 1, writes_max: 1, ..Bounds::elections(&[&[1]]) });
}

/// A follower and a deposed leader are a quorum that knows less than the third member.
#[test]
fn a_change_of_leaders_with_a_read_at_any_member() {
    search(Bounds { reads: 1, ..Bounds::elections(&[&[1], &[2]]) });
}

/// A learner and the leader are no quorum, so the other voter is a witness.
#[test]
fn a_change_of_leaders_with_a_read_at_a_learner() {
    search(Bounds { first: (&[1, 2], &[3]), reads: 1, ..Bounds::elections(&[&[1], &[2]]) });
}

#[test]
fn members_replaced_with_a_read() {
    let replacement = Bounds { first: (&[1, 2], &[3]), ..Bounds::elections(&[&[1], &[3]]) };
    search(Bounds { changes: &[(&[2, 3], &[])], reads: 1, ..replacement });
}

/// Figure 8 takes only three members and no commands: the no-ops of two leaders that take turns are
/// replaced.
#[test]
#[ignore = "takes a minute"]
fn figure_8() {
    let terms: &[&[u64]] = &[&[1], &[3], &[1], &[3]];
    search(Bounds { single_entries: true, fast_paths: false, ..Bounds::elections(terms) });
}

/// A fourth term would have too many messages. Its winner is known from the logs of the third.
#[test]
fn figure_8_with_fast_paths() {
    let terms: &[&[u64]] = &[&[1], &[3], &[1]];
    search(Bounds { single_entries: true, ..Bounds::elections(terms) });
}

/// The member that goes has votes to give while the change is not committed.
#[test]
fn members_removed_with_a_crash() {
    let removal = Bounds { changes: &[(&[1, 2], &[])], ..Bounds::elections(&[&[1], &[3]]) };
    search(Bounds { crashes: 1, ..removal });
}

#[test]
fn members_removed_with_purges_and_checkpoints() {
    let removal = Bounds { first: (&[1, 2], &[]), ..Bounds::elections(&[&[1], &[2]]) };
    search(Bounds { changes: &[(&[2], &[])], purges: true, installs: true, ..removal });
}

/// The first leader is the one that goes.
#[test]
fn members_replaced_with_slow_disks() {
    let replacement = Bounds { first: (&[1, 2], &[3]), ..Bounds::elections(&[&[1], &[1, 2, 3]]) };
    search(Bounds { changes: &[(&[2, 3], &[])], writes_max: 1, ..replacement });
}

#[test]
fn members_replaced_with_a_crash() {
    let terms = sized::<&[&[u64]]>(&[&[1], &[3]], &[&[1], &[1, 2, 3]]);
    let replacement = Bounds { first: (&[1, 2], &[3]), ..Bounds::elections(terms) };
    search(Bounds { changes: &[(&[2, 3], &[])], crashes: 1, ..replacement });
}

/// The change is given up when the new voters are not heard, or completed by the leader that goes.
#[test]
fn members_replaced_with_check_quorum() {
    let replacement = Bounds { first: (&[1], &[2]), ..Bounds::elections(&[&[1]]) };
    let heartbeats = Bounds { heartbeats: true, pre_vote: true, ..replacement };
    search(Bounds { changes: &[(&[2], &[])], ..heartbeats });
}

/// One member becomes two, and then the other one alone.
#[test]
fn members_changed_twice_with_a_crash() {
    let one = Bounds { first: (&[1], &[2]), ..Bounds::elections(&[&[1], &[1, 2]]) };
    search(Bounds { changes: &[(&[1, 2], &[]), (&[2], &[])], crashes: 1, ..one });
}

/// Two leaders are asked for different members.
#[test]
fn members_changed_by_two_leaders() {
    let changes: &[Members] = &[(&[1, 2], &[]), (&[2, 3], &[])];
    search(Bounds { changes, ..Bounds::elections(&[&[1], &[2]]) });
}

fn search(bounds: Bounds) {
    let start = Instant::now();
    let report = match Search::run(&bounds, Order::MostMessages) {
        Ok(report) => report,
        Err(first) => {
            let shortest = Search::run(&bounds, Order::FewestInputs).err();
            panic!("{}\n{bounds:?}", shortest.unwrap_or(first));
        }
    };
    eprintln!("{bounds:?}\n    {report}, in {:.1} s", start.elapsed().as_secs_f64());
    let mut committed = report.histories.iter().flat_map(|history| &history.committed);
    assert!(committed.any(|(_, term)| *term == bounds.last_term()), "the last term is reached");
}
